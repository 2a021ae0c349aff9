"""Read the flags and configuration files that components use, in two or three commands per host.

The first command reads the systemd units, their files and processes, and the static pod manifests.
Later commands read the files that the flags refer to, and then the files that those files refer to.
A process is considered only if systemd reports that it belongs to the component's unit. Containers
are never inspected: a static pod's files are read from the host paths that its manifest mounts.
"""

from __future__ import annotations

import asyncio
import base64
import posixpath
import re
from collections.abc import Sequence
from dataclasses import dataclass
from importlib import resources

from pawl.core.adapters.documents.trees import Unparsable, from_yaml
from pawl.core.adapters.hosts import unit_reader
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.reader import components_of
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.formats.host_config import documents, static_pod
from pawl.core.formats.host_config.units import Unit, flags_of, merged
from pawl.core.formats.yaml_node import Node, size_limit_error
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import (
    ApiReference,
    Document,
    FlagUse,
    HostUse,
    SELinux,
    Variable,
)
from pawl.core.model.settings.layout import COMPONENTS, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.inuse import HostConfigSnapshot

SCRIPT = (
    unit_reader.FUNCTIONS
    + resources.files("pawl.core.adapters.hosts").joinpath("inuse.sh").read_text()
)
MAX_CONCURRENT_HOSTS = 16
"""The number of hosts to read concurrently. Each needs two SSH channels and some parsing."""
MAX_ROUNDS = 4
"""The maximum number of levels to follow when configuration files on a host refer to other files.

The longest chain is the kubelet's configuration, the static pod directory, the API server's
admission configuration, and the configuration files of its plugins.
"""
_ROLES = ("control-plane", "worker")
_MAY_BE_ABSENT = ("bootstrap-kubeconfig",)
STATIC_PODS = "/etc/kubernetes/manifests"
"""The default static pod directory, which is read on every host in addition to a custom one."""
_DIRECTORIES = {"config-dir": "directory", "pod-manifest-path": "manifests"}
_PLUGIN = re.compile(r"plugins\[\d+\]\.path")
_SKIPPED_COMPONENTS = ("etcd", "kubectl")
"""Components whose flags pawl does not read from hosts here. etcd's flags have a separate check
(PAWL-E012), and kubectl has no flags."""


class UseReader:
    """Reads the flags and configuration files in use on hosts, over shared SSH connections."""

    def __init__(self, connections: Connections, layout: LayoutConfig, timeout: float) -> None:
        self._connections = connections
        self._layout = layout
        self._timeout = timeout

    async def read(self, hosts: Sequence[HostConfig]) -> tuple[HostConfigSnapshot, ...]:
        slots = asyncio.Semaphore(MAX_CONCURRENT_HOSTS)

        async def read_host(host: HostConfig) -> HostConfigSnapshot:
            async with slots:
                try:
                    with parsing_output_of(host.name):
                        return await self._host(host)
                except Unreachable as error:
                    unread = Unread(source="configuration", why=str(error))
                    return HostConfigSnapshot(use=HostUse(host=host.name, unread=(unread,)))

        nodes = [h for h in hosts if any(r in _ROLES for r in h.roles)]
        return tuple(await asyncio.gather(*(read_host(h) for h in nodes)))

    async def _host(self, host: HostConfig) -> HostConfigSnapshot:
        units = {
            component: unit
            for component in components_of(host.roles)
            if component not in _SKIPPED_COMPONENTS and (unit := self._layout.unit_of(component))
        }
        out = await self._run(host.name, "first", [word for pair in units.items() for word in pair])
        collector = UsageCollector(host.name)
        collector.add_output(out)
        collector.merge_units([unit_reader.parse(out, unit, c) for c, unit in units.items()])
        for _ in range(MAX_ROUNDS):
            if not (requests := collector.pending_files()):
                break
            request_arguments = [word for w in requests for word in (w.mode, w.source)]
            collector.add_output(await self._run(host.name, "files", request_arguments), requests)
        return collector.reading()

    async def _run(self, host: str, mode: str, arguments: Sequence[str]) -> str:
        argv = ["/bin/sh", "-s", "--", mode, *arguments]
        result = await self._connections.run(host, argv, timeout=self._timeout, stdin=SCRIPT)
        if not f"\n{result.out}".rstrip().endswith("\nend"):
            raise Unreachable(
                f"reading the component configuration on {host} failed (exit code {result.code}): "
                f"{result.error_line[-300:]}"
            )
        return result.out


@dataclass(frozen=True, slots=True)
class FileRequest:
    """A configuration file to read, which a flag or another file refers to.

    `path` is the path that the component sees, and `source` is the corresponding path on the host.
    """

    component: str
    role: str
    path: str
    mode: str
    source: str
    named_by: str = ""


class UsageCollector:
    """Collects the flags and configuration files of a host's components from the output lines of
    the script inuse.sh, which may arrive in any order."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._flags: list[FlagUse] = []
        self._running: dict[int, tuple[FlagUse, ...]] = {}
        self._variables: list[Variable] = []
        self._documents: list[Document] = []
        self._references: list[ApiReference] = []
        self._contents: dict[str, bytes] = {}
        self._unread: list[Unread] = []
        self._runtime = self._pause_tag = ""
        self._selinux: SELinux = ""
        self._last_id = 0
        self._mounts: dict[str, dict[str, str]] = {}
        self._requested: set[tuple[str, str]] = {("kubelet", STATIC_PODS)}

    def add_output(self, out: str, requests: Sequence[FileRequest] = ()) -> None:
        """Parse the output of inuse.sh, and raise Unreachable if it is malformed.

        File numbers in the output are indexes into `requests`.
        """
        with parsing_output_of(self._host):
            for row in out.split("\n"):
                key, *values = row.split("\t")
                self._line(key, values, requests)

    def _line(self, key: str, values: list[str], requests: Sequence[FileRequest]) -> None:
        match key, values:
            case "manifest", [path, data]:
                self._manifest(path, base64.b64decode(data))
            case "process", [component, pid, data]:
                words = base64.b64decode(data).decode("utf-8", "replace").split("\0")
                self._running[int(pid)] = flags_of(
                    component, [((w, 0), f"process {pid}") for w in words if w]
                )
            case "variable", [component, pid, data]:
                name, _, value = base64.b64decode(data).decode("utf-8", "replace").partition("=")
                self._variables.append(
                    Variable(component=component, name=name, value=value, path=f"process {pid}")
                )
            case "runtime", [name, words_]:
                if found := re.search(r"\bv?(\d+\.\d+\.\d+\S*)", words_):
                    self._runtime = f"{name} {found[1]}"
            case "pause", [tag]:
                self._pause_tag = tag
            case "selinux", ["disabled" | "permissive" | "enforcing" as state]:
                self._selinux = state
            case "subordinate-ids", [start, count]:
                self._last_id = max(self._last_id, min(int(start) + int(count) - 1, 2**32))
            case "unread", [path, reason]:
                self._unread.append(Unread(source=path, why=reason))
            case "got", [number, data]:
                request = requests[int(number)]
                self._document(request, request.path, base64.b64decode(data))
            case "member", [number, path, data]:
                self._document(requests[int(number)], path, base64.b64decode(data))
            case "hits", [number, data]:
                request = requests[int(number)]
                text = base64.b64decode(data).decode("utf-8", "replace")
                self._documents.append(
                    documents.secret_document(text, request.component, request.role, request.path)
                )
            case "missing", [number, reason]:
                request = requests[int(number)]
                if request.named_by not in _MAY_BE_ABSENT:
                    source = f"{request.source} ({request.role} of {request.component})"
                    self._unread.append(Unread(source=source, why=reason))

    def merge_units(self, units: Sequence[Unit]) -> None:
        """Merge the flags and environment variables from systemd unit files with those of the
        running processes.

        The unit files take precedence. A process contributes only values that the files do not
        explain.
        """
        for unit in units:
            self._unread += [
                Unread(source=p, why="it cannot be read") for p in unit.unreadable_files
            ]
            self._flags += unit.flags()
            self._variables += unit.variables()
        self._flags = merged(self._flags, self._running)
        defined = {(v.component, v.name, v.value) for v in self._variables if v.line}
        self._variables = [
            v for v in self._variables if v.line or (v.component, v.name, v.value) not in defined
        ]

    def _manifest(self, path: str, data: bytes) -> None:
        # The kubelet skips a file that it cannot parse. That matters only for a component.
        essential = posixpath.splitext(posixpath.basename(path))[0] in COMPONENTS
        unread = len(self._unread)
        trees = self._trees(path, data)
        if not essential:
            del self._unread[unread:]
        for node in trees:
            self._references += documents.api_references(node, path)
            for found in static_pod.components(node, path):
                self._flags += found.flags
                self._variables += found.variables
                self._mounts[found.name] = found.mounts

    def pending_files(self) -> list[FileRequest]:
        """Return the files that a host's flags and configuration files refer to, and that have not
        been read yet."""
        out: list[FileRequest] = []

        def want(component: str, role: str, path: str, mode: str, named_by: str = "") -> None:
            if (component, path) in self._requested or not path.startswith("/"):
                return
            self._requested.add((component, path))
            mounts = self._mounts.get(component)
            source = path if mounts is None else static_pod.to_host_path(path, mounts)
            if source:
                out.append(FileRequest(component, role, path, mode, source, named_by))
            else:
                why = "it is inside the container of a static pod, not on the host"
                self._unread.append(
                    Unread(source=f"{path} ({role} of {component})", why=why, path=path)
                )

        for component, role, path, secret, name in documents.referenced_files(self._flags):
            want(component, role, path, "secret" if secret else "plain", name)
        for flag in self._flags:
            if flag.component == "kubelet" and flag.name in _DIRECTORIES:
                want("kubelet", "config", flag.value, _DIRECTORIES[flag.name])
        for document in self._documents:
            for setting in document.settings:
                if document.role == "admission" and _PLUGIN.fullmatch(setting.key):
                    path = posixpath.join(posixpath.dirname(document.path), setting.value)
                    want(document.component, "admission plugin", path, "plain")
                elif document.component == "kubelet" and setting.key == "staticPodPath":
                    want("kubelet", "static pods", setting.value.rstrip("/"), "manifests")
        return out

    def _document(self, request: FileRequest, path: str, data: bytes) -> None:
        trees = self._trees(path, data)
        if trees:
            self._contents[path] = data
        for node in trees:
            self._documents.append(documents.document(node, request.component, request.role, path))

    def _trees(self, path: str, data: bytes) -> list[Node]:
        """Return the parsed YAML documents of a configuration file, or [] if it cannot be parsed
        completely."""
        try:
            trees = list(from_yaml(data))
        except Unparsable as error:
            self._unread.append(Unread(source=path, why=f"line {error.line}: {error}"))
            return []
        if why := next((w for tree in trees if (w := size_limit_error(tree))), ""):
            self._unread.append(Unread(source=path, why=why))
            return []
        return trees

    def reading(self) -> HostConfigSnapshot:
        use = HostUse(
            host=self._host,
            flags=tuple(self._flags),
            documents=tuple(self._documents),
            variables=tuple(self._variables),
            api_references=tuple(self._references),
            runtime=self._runtime,
            pause_tag=self._pause_tag,
            selinux=self._selinux,
            last_subordinate_id=self._last_id,
            unread=tuple(dict.fromkeys(self._unread)),
        )
        return HostConfigSnapshot(use=use, contents=self._contents)
