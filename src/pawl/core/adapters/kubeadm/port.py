"""Runs kubeadm commands on the hosts of a real cluster. Implements the `Kubeadm` interface."""

from __future__ import annotations

import base64
import posixpath
import re
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from pawl.core.adapters.hosts import hashing
from pawl.core.adapters.hosts.runtimes import images
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kubeadm import cluster, commands
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts import flags, kubeadm_flags
from pawl.core.model.facts.add_ons import KubeadmName
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.version import Minor, parse_reported_version
from pawl.core.model.version_table import KUBEADM_CLUSTER_ADMINS_MIGRATION
from pawl.core.ports.hosts import HostRelease, KubeadmPart

KUBEADM_SECONDS = 900.0
"""The timeout in seconds for a kubeadm command. `kubeadm upgrade` waits up to 5 minutes for each
component that it changes (`timeouts`, v1beta4)."""
RENEW_SECONDS = 60.0
"""The timeout in seconds for `kubeadm certs renew all`, which normally takes a few seconds,
including its requests to the API."""
_SKIPPED = re.compile(r"^\[upgrade.addon\] Skipping.*(because|Not a).*", re.MULTILINE)
"""Matches kubeadm's message about a skipped add-on. kubeadm skips add-ons, and still succeeds, if
the API servers' images have different names."""
_INSTALLED_VERSION = "PATH=$PATH:/usr/local/bin:/opt/bin kubeadm version -o short || true"


class LiveKubeadm:
    """Runs kubeadm on a host through pawl's fencing script (guard.sh), with configuration that it
    reads from the Kubernetes API."""

    def __init__(
        self, hosts: SshHosts, client: KubeClient, layout: LayoutConfig, timeouts: TimeoutConfig
    ) -> None:
        self._hosts, self._client, self._layout, self._timeouts = hosts, client, layout, timeouts

    async def upgrade(self, host: str, part: KubeadmPart, release: HostRelease, epoch: int) -> None:
        if part == "kube-proxy" or part == "coredns":
            await self._upgrade_add_on(host, part, release, epoch)
            return
        before = await self._hosts.read_file(host, kubeadm_flags.FILE) or ""
        if (after := kubeadm_flags.without_removed_flags(before, release.version)) != before:
            await self._hosts.write_file(host, kubeadm_flags.FILE, before, after, epoch)
        config = await self._hosts.read_file(host, KUBELET_CONFIG) or ""
        await self._run(host, part, release, commands.kubelet_patch(config), epoch)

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

    async def renew(self, host: str, epoch: int) -> None:
        # The installed kubeadm can be newer than the cluster, for example after a manual attempt.
        output = await self._hosts.query(host, ["/bin/sh", "-c", _INSTALLED_VERSION])
        installed = parse_reported_version(output.strip())
        if installed and Minor.parse(installed) == KUBEADM_CLUSTER_ADMINS_MIGRATION:
            await cluster.bind_cluster_admins(self._client)
        await self._hosts.guarded(host, epoch, "renew", timeout=RENEW_SECONDS)

    async def _upgrade_add_on(
        self, host: str, add_on: KubeadmName, release: HostRelease, epoch: int
    ) -> None:
        """Upgrade an add-on with kubeadm, and preserve the add-on's settings.

        The settings are saved on the host until they are restored, so that a run that is
        interrupted in between does not mistake kubeadm's defaults for them.
        """
        record = f"{self._layout.epoch_file}.add-ons/pawl-{add_on}-{release.version}.json"
        if not (text := await self._hosts.read_file(host, record)):
            current = msgspec.json.encode(await cluster.read_settings(self._client, add_on))
            await self._hosts.write_file(host, record, text, current.decode(), epoch)
            text = current.decode()
        try:
            settings = decode_json(text, cluster.AddOnSettings)
        except msgspec.DecodeError as error:
            raise StepFailed(
                f"{record} on {host} is damaged: {error}. Delete it, then run `pawl run`."
            ) from error

        async def restore() -> None:
            await cluster.restore_settings(self._client, add_on, settings)
            await self._hosts.guarded(host, epoch, "remove", record)

        try:
            await self._run(
                host, add_on, release, commands.add_on_patch(add_on, settings.pod), epoch
            )
        except StepFailed as error:
            if not isinstance(error, Temporary):  # otherwise an earlier kubeadm may still run
                await restore()
            raise
        await restore()
        if add_on == "kube-proxy":
            with suppress(KubeRefused):  # the rolling update replaces these pods anyway
                await cluster.replace_control_plane_proxies(self._client)

    async def _run(
        self,
        host: str,
        part: KubeadmPart,
        release: HostRelease,
        patches: Mapping[str, str],
        epoch: int,
    ) -> None:
        version = release.version
        files = dict(patches) if commands.takes_patches(part, version) else {}
        if commands.needs_config_file(part, version):
            files[commands.CONFIG_FILE] = await self._config_file(host, part, version)
        lines = (f"{n} {base64.b64encode(text.encode()).decode()}\n" for n, text in files.items())
        stdin = f"{''.join(lines)}\n{hashing.format_checksums(release.files)}"
        for arguments in commands.arguments(part, version):
            argv = ("kubeadm", self._directory(version), *arguments)
            output = await self._hosts.guarded(
                host, epoch, *argv, stdin=stdin, timeout=KUBEADM_SECONDS
            )
            if skipped := _SKIPPED.search(output):
                raise StepFailed(
                    f"kubeadm on {host} did not upgrade {part}: {skipped[0]}. Fix that, then run "
                    "`pawl run`."
                )

    async def _config_file(self, host: str, part: KubeadmPart, version: str) -> str:
        node = (await self._hosts.connections.inventory.find(host)).node_name
        manifest = await self._hosts.read_file(host, self._layout.manifest_of("kube-apiserver"))
        in_use = Manifest(manifest, "kube-apiserver").flags if manifest else ()
        port = flags.value_of(in_use, "--secure-port") or ""
        endpoint = {  # kubeadm replaces an empty value with its default
            "advertiseAddress": flags.value_of(in_use, "--advertise-address") or "",
            "bindPort": int(port) if port.isdecimal() else 0,
        }
        return await cluster.config_file(self._client, part, version, node, endpoint)

    def _directory(self, version: str) -> str:
        return posixpath.join(self._layout.root, "kubelet", version)
