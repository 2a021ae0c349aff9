"""Writes what kubeadm renders to a real cluster. Implements the `Kubeadm` interface."""

import posixpath
from collections.abc import Sequence
from contextlib import suppress

from pawl.core.adapters.hosts import operations
from pawl.core.adapters.hosts.runtimes import images
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.adapters.kubeadm import (
    cluster,
    commands,
    kubelet_files,
    leftovers,
    objects,
    rendering,
)
from pawl.core.adapters.kubeadm.preview import Preview
from pawl.core.formats import package_sources
from pawl.core.formats.diffs import Json
from pawl.core.model.actions import StageImages, SyncKubeadmConfig
from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.plan import Plan, Step
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_INSTANCE_CONFIG_SINCE, KUBEADM_LOCAL_KUBELET_SINCE
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.hosts import HostRelease, KubeadmPart


class LiveKubeadm:
    """kubeadm only makes dry runs. pawl writes each object and file once, and only if it still has
    the content from which the new one was computed."""

    def __init__(
        self,
        hosts: SshHosts,
        client: KubeClient,
        artifacts: Artifacts,
        layout: LayoutConfig,
        timeouts: TimeoutConfig,
    ) -> None:
        self._hosts, self._client, self._layout, self._timeouts = hosts, client, layout, timeouts
        self._artifacts = artifacts
        self._saved = objects.SavedObjects(hosts, operations.saved_objects(layout))

    async def preview(
        self, plan: Plan, steps: Sequence[Step], hosts: Sequence[str]
    ) -> list[ObjectUpdate]:
        preview = self._preview(plan, hosts)
        return [update for step in steps for update in await preview.updates(step)]

    async def overwritten(self, plan: Plan, host: str, version: str) -> ObjectUpdate | None:
        return await self._preview(plan, [host]).overwritten(host, version)

    async def upgrade(
        self,
        host: str,
        part: KubeadmPart,
        release: HostRelease,
        epoch: int,
        update: ObjectUpdate | None = None,
    ) -> None:
        if part in ("node", "apply"):
            await self.restore_kubelet_files(host, epoch)
        if part == "node":
            await self._upgrade_node(host, release, epoch)
        elif update:
            await self._saved.save(host, part, update, epoch)
            await self.write(update)
            if part == "kube-proxy":
                with suppress(KubeRefused):  # the rolling update replaces these pods anyway
                    await cluster.replace_control_plane_proxies(self._client)

    async def write(self, update: ObjectUpdate) -> None:
        await objects.write(self._client, update.before, update.after)

    async def differences(self, update: ObjectUpdate) -> list[UnannouncedChange]:
        # The API server's defaults are not known for an object that the update has created.
        existing = {name: each for name, each in update.after.items() if update.before.get(name)}
        return await objects.differences(self._client, existing)

    async def restore_kubelet_files(self, host: str, epoch: int) -> bool:
        paths = f"{self._layout.epoch_file}.kubeadm.log", KUBELET_CONFIG, kubeadm_flags.FILE
        argv = ["/bin/sh", "-c", leftovers.SCRIPT, "sh", *paths, self._layout.unit_of("kubelet")]
        if not (found := leftovers.parse(await self._hosts.query(host, argv))):
            return False
        live = {path: await self._hosts.read_file(host, path) for path in kubelet_files.PATHS}
        backup = await self._hosts.read_file(host, found.backup)
        before, after = live[KUBELET_CONFIG], leftovers.original_config(found, live, backup)
        if after and after != before:
            await self._hosts.write_file(host, KUBELET_CONFIG, before, after, epoch)
        if loss := leftovers.possible_loss(found, live | {KUBELET_CONFIG: after}, backup):
            raise StepFailed(
                f"On {host}, an interrupted run of pawl 0.6 may have removed {loss}. Do that "
                "before this kubelet restarts."
            )
        return after != before

    async def restore_cri_socket(self, host: str, node: str, epoch: int) -> None:
        instance = await self._hosts.read_file(host, kubeadm_flags.INSTANCE_CONFIG) or ""
        if socket := kubeadm_flags.cri_socket(instance):
            before = await self._hosts.read_file(host, kubeadm_flags.FILE) or ""
            if (after := kubeadm_flags.with_cri_socket(before, socket)) != before:
                await self._hosts.write_file(host, kubeadm_flags.FILE, before, after, epoch)
            await cluster.annotate_cri_socket(self._client, node, socket)

    async def list_images(self, host: str, version: str, config: str) -> list[str]:
        kubeadm = posixpath.join(self._directory(version), "kubeadm")
        config = kubeadm_config.for_listing_images(config, version)
        return await images.list_with_kubeadm(self._hosts, host, kubeadm, config)

    async def pull_image(self, host: str, image: str) -> None:
        await images.pull(self._hosts, host, image, self._timeouts.stage)

    async def set_package_minor(self, host: str, path: str, old: str, new: str, epoch: int) -> None:
        before = await self._hosts.read_file(host, path) or ""
        if (after := package_sources.with_minor(before, old, new)) != before:
            await self._hosts.write_file(host, path, before, after, epoch)

    def _preview(self, plan: Plan, hosts: Sequence[str]) -> Preview:
        listers = [s.action.host for s in plan.steps if isinstance(s.action, StageImages)]
        searched = list(dict.fromkeys([*listers, *hosts]))
        directory = self._directory("")
        hops = (s.action.target for s in plan.steps if isinstance(s.action, SyncKubeadmConfig))
        previous = {*plan.source.versions.get("kube-apiserver", ()), *filter(None, hops)}
        renderer = rendering.Renderer(
            self._hosts, self._artifacts, directory, plan.binaries, searched, previous
        )
        return Preview(self._client, renderer, self._saved, plan, hosts)

    async def _upgrade_node(self, host: str, release: HostRelease, epoch: int) -> None:
        """Migrate the kubelet's files. The node works after each write, and the next attempt makes
        the remaining ones."""
        minor, read = Minor.parse(release.version), self._hosts.read_file
        live = {path: await read(host, path) for path in kubelet_files.PATHS}
        # The Node's annotation is no source for the socket, because it is often outdated.
        socket = kubelet_files.cri_socket(live) if minor >= KUBEADM_INSTANCE_CONFIG_SINCE else ""
        endpoint = None
        if minor >= KUBEADM_LOCAL_KUBELET_SINCE:
            manifest = await read(host, self._layout.manifest_of("kube-apiserver"))
            if endpoint := kubelet_files.local_endpoint(manifest):
                live[kubeadm_flags.KUBECONFIG] = await read(host, kubeadm_flags.KUBECONFIG)
        rendered = await self._render_node(host, release, socket, endpoint)

        files = kubelet_files.upgraded(live, rendered, release.version)
        for path, after in files.items():
            if after and after != live[path]:
                await self._hosts.write_file(host, path, live[path], after, epoch)
        if "instance-config.yaml" in rendered and kubelet_files.has_instance_socket(files):
            node = (await self._hosts.connections.inventory.find(host)).node_name
            await cluster.annotate_cri_socket(self._client, node, None)

    async def _render_node(
        self, host: str, release: HostRelease, socket: str, endpoint: Json | None
    ) -> dict[str, str]:
        """Return the files that kubeadm would give a new node with this CRI socket, and with this
        API server. `kubeadm upgrade node --dry-run` does not read or show them."""
        phases = ["kubelet-start"] if socket else []
        phases += ["certs ca", "kubeconfig admin", "kubeconfig kubelet"] if endpoint else []
        if not phases:
            return {}
        version, text = release.version, await ApiKube(self._client).kubeadm_config()
        config = commands.node_config(text, version, socket, endpoint)
        kubeadm = rendering.Program(version, host, f"{self._directory(version)}/kubeadm")
        return await rendering.node_files(self._hosts, kubeadm, release, phases, config)

    def _directory(self, version: str) -> str:
        return posixpath.join(self._layout.root, "kubelet", version)
