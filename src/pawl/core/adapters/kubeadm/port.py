"""Runs kubeadm commands on the hosts of a real cluster. Implements the `Kubeadm` interface."""

import base64
import posixpath
from collections.abc import Sequence
from contextlib import suppress

from pawl.core.adapters.hosts import hashing
from pawl.core.adapters.hosts.runtimes import images
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.hosts.ssh import SshHosts, changed_files
from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kubeadm import cluster, commands, kubelet_files, objects
from pawl.core.adapters.kubeadm.preview import Preview
from pawl.core.adapters.kubeadm.rendering import Renderer
from pawl.core.formats import package_sources
from pawl.core.model.actions import StageImages, SyncKubeadmConfig
from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts import flags, kubeadm_flags
from pawl.core.model.plan import Plan, Step
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.hosts import HostRelease, KubeadmPart

KUBEADM_SECONDS = 900.0
"""The timeout in seconds for a kubeadm command. `kubeadm upgrade` waits up to 5 minutes for each
component that it changes (`timeouts`, v1beta4)."""


class LiveKubeadm:
    """Runs kubeadm on a host through pawl's fencing script (guard.sh), with configuration that it
    reads from the Kubernetes API."""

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
        self._saved = objects.SavedObjects(hosts, f"{layout.epoch_file}.objects")

    async def preview(
        self, plan: Plan, steps: Sequence[Step], hosts: Sequence[str]
    ) -> list[ObjectUpdate]:
        listers = [s.action.host for s in plan.steps if isinstance(s.action, StageImages)]
        searched = list(dict.fromkeys([*listers, *hosts]))
        directory = self._directory("")
        hops = (s.action.target for s in plan.steps if isinstance(s.action, SyncKubeadmConfig))
        previous = {*plan.source.versions.get("kube-apiserver", ()), *filter(None, hops)}
        renderer = Renderer(
            self._hosts, self._artifacts, directory, plan.binaries, searched, previous
        )
        preview = Preview(self._client, renderer, self._saved, plan, hosts)
        return [update for step in steps for update in await preview.updates(step)]

    async def upgrade(
        self,
        host: str,
        part: KubeadmPart,
        release: HostRelease,
        epoch: int,
        update: ObjectUpdate | None = None,
    ) -> list[UnannouncedChange]:
        if part == "apply" and update:
            return await self._apply(host, release, update, epoch)
        if part in ("apply", "node"):
            return await self._run(host, part, release, epoch)
        if update:
            # kubeadm's own update would start pods without the operator's settings.
            await self._saved.save(host, part, objects.SavedUpdate(update), epoch)
            await self.write(update)
            if part == "kube-proxy":
                with suppress(KubeRefused):  # the rolling update replaces these pods anyway
                    await cluster.replace_control_plane_proxies(self._client)
        return []

    async def write(self, update: ObjectUpdate) -> None:
        await objects.write(self._client, update.before, update.after)

    async def differences(self, update: ObjectUpdate) -> list[UnannouncedChange]:
        return await objects.differences(self._client, update.after)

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

    async def _apply(
        self, host: str, release: HostRelease, update: ObjectUpdate, epoch: int
    ) -> list[UnannouncedChange]:
        """Run `kubeadm upgrade apply`, and restore what it has overwritten.

        The saved objects are marked until then, so that a run that fails or is interrupted in
        between does not mistake kubeadm's defaults for the operator's settings.
        """
        await self._saved.save(host, "apply", objects.SavedUpdate(update, overwritten=True), epoch)
        live = await objects.read(self._client, update.before)
        try:
            restored = await self._run(host, "apply", release, epoch)
        except StepFailed as error:
            # The operator may abort or roll back instead of resuming. The old version in
            # kubeadm-config also makes a new plan include this step again.
            if not isinstance(error, Temporary):  # Otherwise, an earlier kubeadm may still run.
                with suppress(StepFailed, Unreachable):
                    await objects.restore(self._client, live)
            raise
        restored += await objects.restore(self._client, update.after)
        await self._saved.save(host, "apply", objects.SavedUpdate(update), epoch)
        return restored

    async def _run(
        self, host: str, part: KubeadmPart, release: HostRelease, epoch: int
    ) -> list[UnannouncedChange]:
        """Run kubeadm, and return its unannounced changes to the host's files."""
        version, before = release.version, await self._kubelet_files(host)
        text = before[kubeadm_flags.FILE]
        if (edited := kubeadm_flags.without_removed_flags(text, version)) != text:
            await self._hosts.write_file(host, kubeadm_flags.FILE, text, edited, epoch)
            before[kubeadm_flags.FILE] = edited
        config = before[KUBELET_CONFIG]
        files = commands.kubelet_patch(config) if commands.takes_patches(version) else {}
        if commands.needs_config_file(part, version):
            files[commands.CONFIG_FILE] = await self._config_file(host, version)
        lines = (f"{n} {base64.b64encode(text.encode()).decode()}\n" for n, text in files.items())
        stdin = f"{''.join(lines)}\n{hashing.format_checksums(release.files)}"
        changes = []
        try:
            for arguments in commands.arguments(part, version):
                argv = ("kubeadm", self._directory(version), *arguments)
                output = await self._hosts.guarded(
                    host, epoch, *argv, stdin=stdin, timeout=KUBEADM_SECONDS
                )
                changes += changed_files(host, output)
        except StepFailed as error:
            # The next attempt would mistake kubeadm's files for the operator's.
            if not isinstance(error, Temporary):  # Otherwise, an earlier kubeadm may still run.
                await self._restore_kubelet_files(host, before, epoch)
            raise
        return changes + await self._restore_kubelet_files(host, before, epoch)

    async def _kubelet_files(self, host: str) -> dict[str, str]:
        return {path: await self._hosts.read_file(host, path) or "" for path in kubelet_files.PATHS}

    async def _restore_kubelet_files(
        self, host: str, before: dict[str, str], epoch: int
    ) -> list[UnannouncedChange]:
        after, changes = await self._kubelet_files(host), []
        for path, (text, diff) in kubelet_files.expected_files(before, after).items():
            if before[path] and after[path] != text:
                await self._hosts.write_file(host, path, after[path], text, epoch)
                subject = f"{host}:{path}"
                if diff:  # Otherwise, kubeadm has only removed the comments and the formatting.
                    changes.append(UnannouncedChange(subject=subject, diff=diff, is_restored=True))
        return changes

    async def _config_file(self, host: str, version: str) -> str:
        node = (await self._hosts.connections.inventory.find(host)).node_name
        manifest = await self._hosts.read_file(host, self._layout.manifest_of("kube-apiserver"))
        in_use = Manifest(manifest, "kube-apiserver").flags if manifest else ()
        port = flags.value_of(in_use, "--secure-port") or ""
        endpoint = {  # kubeadm replaces an empty value with its default
            "advertiseAddress": flags.value_of(in_use, "--advertise-address") or "",
            "bindPort": int(port) if port.isdecimal() else 0,
        }
        return await cluster.config_file(self._client, version, node, endpoint)

    def _directory(self, version: str) -> str:
        return posixpath.join(self._layout.root, "kubelet", version)
