"""Read an etcd member's settings from the manifest, systemd unit and configuration file on its
host."""

from __future__ import annotations

import base64
import re
from importlib import resources

from msgspec.structs import replace

from pawl.core.adapters.documents.trees import Unparsable, from_yaml
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.adapters.hosts.runtimes import flagsfile
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.etcd_settings import CONFIG_FILE, EtcdSettings
from pawl.core.model.facts.flags import split
from pawl.core.model.settings.layout import RESTORE_MANIFESTS, LayoutConfig
from pawl.core.model.text import single_line
from pawl.core.model.yaml_node import Node, size_limit_error
from pawl.core.preflight.host_config import etcd

SCRIPT = resources.files("pawl.core.adapters.hosts").joinpath("etcd_settings.sh").read_text()
_COMMAND = re.compile(r"argv\[\]=(.*?) ; ")

_Record = tuple[str, str, str]
"""One output line of the script that reads etcd's settings from a host. It consists of a key, a
file path or systemd unit name, and the decoded content."""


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
        file = layout.flags_file("etcd")
        if not layout.is_pod("etcd"):
            return await self.of_unit(
                host, layout.unit_of("etcd"), file, layout.variable_of("etcd")
            )
        stopped = f"{layout.epoch_file}.stopped/etcd/pod.yaml"
        return await self.of_pod(host, file, f"{RESTORE_MANIFESTS}/etcd.yaml", stopped)

    async def of_pod(self, host: str, *manifests: str) -> EtcdSettings | None:
        """Return the settings of an etcd static pod, from the first file in `manifests` that
        exists."""
        for _, _, text in await self._run(host, "files", *manifests):
            if document := _document(text):
                return await self._resolve(host, etcd.pod_launch(document, manifests[0]))
        return None

    async def of_unit(
        self, host: str, unit: str, file: str = "", variable: str = ""
    ) -> EtcdSettings | None:
        """Return the settings of an etcd member that runs as a systemd unit. If the unit is not
        found, read them from the flags file `file`."""
        records = await self._run(host, "unit", unit, file)
        with parsing_output_of(host):
            launch = _unit_launch(unit, records, variable)
        return await self._resolve(host, launch) if launch else None

    async def _resolve(self, host: str, launch: etcd.Launch) -> EtcdSettings:
        settings = etcd.resolve(launch)
        if not (name := settings.value(CONFIG_FILE)):
            return settings
        path = settings.files.get(CONFIG_FILE)
        for _, _, text in await self._run(host, "files", path) if path else ():
            if path and (document := _document(text)):
                return etcd.resolve(launch, etcd.file_settings(document, path))
        problem = "is missing or is not valid YAML" if path else "is not in a hostPath volume"
        unknown = EtcdSettings(given=settings.given, files=settings.files)
        return replace(unknown, error=single_line(f"{path or name} {problem}"))

    async def _run(self, host: str, *arguments: str) -> list[_Record]:
        argv = ["/bin/sh", "-s", "--", *arguments]
        result = await self._connections.query(host, argv, timeout=self._timeout, stdin=SCRIPT)
        *lines, last = result.out.rstrip().split("\n")
        if last != "end":
            raise Unreachable(
                f"Reading etcd's settings on {host} failed with exit code {result.code}: "
                f"{result.error_line[-300:]}"
            )
        rows = [fields for each in lines if len(fields := each.split("\t")) == 3]
        with parsing_output_of(host):
            return [
                (key, single_line(name), base64.b64decode(data).decode("utf-8", "replace"))
                for key, name, data in rows
            ]


def _unit_launch(unit: str, records: list[_Record], variable: str) -> etcd.Launch | None:
    texts = {key: text for key, _, text in records}
    properties = dict(row.partition("=")[::2] for row in texts.get("unit", "").splitlines())
    command = _COMMAND.search(properties.get("ExecStart", ""))
    if command is None and "flags" not in texts:
        return None
    # The running process is only a fallback: its environment may predate an edit of the unit.
    inline = properties.get("Environment")
    assignments = texts.get("process", "").splitlines() if inline is None else split(inline)
    environment = {
        name: (value, unit) for name, _, value in (a.partition("=") for a in assignments)
    }
    for key, path, text in records:
        if key == ("environment" if command else "flags"):
            environment |= {n: (value, path) for n, value in flagsfile.variables(text).items()}
    if command is None:
        return etcd.unit_launch(unit, ["etcd", f"${variable}"], environment, "")
    directory = properties.get("WorkingDirectory", "").lstrip("!-") or "/"
    return etcd.unit_launch(unit, command[1].split(), environment, directory)


def _document(text: str) -> Node | None:
    try:
        document = next(from_yaml(text.encode()), None)
    except Unparsable:
        return None
    return document if document and not size_limit_error(document) else None
