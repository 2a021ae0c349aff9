"""Read an etcd member's settings from the manifest, systemd unit and configuration file on its
host."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.adapters.documents.trees import Unparsable, from_yaml
from pawl.core.adapters.hosts import unit_reader
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.formats.host_config import etcd
from pawl.core.formats.yaml_node import Node, size_limit_error
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.etcd_settings import CONFIG_FILE, EtcdSettings
from pawl.core.model.settings.layout import RESTORE_MANIFESTS, LayoutConfig
from pawl.core.model.text import single_line

_FIRST_FILE = 'for path; do [ ! -f "$path" ] || exec head -c 262144 -- "$path"; done\n'
"""A script that prints the first of its arguments that is a file."""


class EtcdSettingsReader:
    """Reads an etcd member's settings from its host with one remote command, or two if the member
    has a configuration file.

    All methods return None if the host has no such member, and raise `Unreachable`.
    """

    def __init__(self, connections: Connections, timeout: float) -> None:
        self._connections = connections
        self._timeout = timeout

    async def read(self, host: str, layout: LayoutConfig) -> EtcdSettings | None:
        """Return the settings of a host's etcd member. `layout` specifies whether it runs as a
        static pod or a systemd unit."""
        if not (file := layout.manifest_of("etcd")):
            return await self.of_unit(host, layout.unit_of("etcd"))
        stopped = f"{layout.epoch_file}.stopped/etcd/pod.yaml"
        return await self.of_pod(host, file, f"{RESTORE_MANIFESTS}/etcd.yaml", stopped)

    async def of_pod(self, host: str, *manifests: str) -> EtcdSettings | None:
        """Return the settings of an etcd static pod, from the first file in `manifests` that
        exists."""
        if document := await self._read_document(host, *manifests):
            return await self._resolve(host, etcd.pod_launch(document, manifests[0]))
        return None

    async def of_unit(self, host: str, name: str) -> EtcdSettings | None:
        """Return the settings of an etcd member that runs as a systemd unit."""
        unit = await unit_reader.read(self._connections, host, name, "etcd", self._timeout)
        return await self._resolve(host, etcd.unit_launch(unit)) if unit.files else None

    async def _resolve(self, host: str, launch: etcd.Launch) -> EtcdSettings:
        settings = etcd.resolve(launch)
        if not (name := settings.value(CONFIG_FILE)):
            return settings
        path = settings.files.get(CONFIG_FILE)
        if path and (document := await self._read_document(host, path)):
            return etcd.resolve(launch, etcd.file_settings(document, path))
        problem = "is missing or is not valid YAML" if path else "is not in a hostPath volume"
        unknown = EtcdSettings(given=settings.given, files=settings.files)
        return replace(unknown, error=single_line(f"{path or name} {problem}"))

    async def _read_document(self, host: str, *paths: str) -> Node | None:
        argv = ["/bin/sh", "-s", "--", *paths]
        result = await self._connections.query(host, argv, timeout=self._timeout, stdin=_FIRST_FILE)
        if result.code != 0:
            raise Unreachable(
                f"Reading etcd's settings on {host} failed with exit code {result.code}: "
                f"{result.error_line[-300:]}"
            )
        try:
            document = next(from_yaml(result.out.encode()), None)
        except Unparsable:
            return None
        return document if document and not size_limit_error(document) else None
