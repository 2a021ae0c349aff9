"""Read the flags and configuration files that the components on a host use.

A process is considered only if systemd reports that it belongs to the component's unit. Containers
are never inspected: a static pod's files are read from the host paths that its manifest mounts.
"""

import asyncio
import posixpath
import re
from collections.abc import Sequence
from functools import partial

import msgspec

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.reader import components_of
from pawl.core.adapters.hosts.snapshot import (
    DEFAULT_MANIFESTS,
    File,
    HostSnapshot,
    Mode,
    decode,
    evaluate,
)
from pawl.core.formats.host_config import documents, static_pod
from pawl.core.formats.host_config.units import flags_of, merged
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
from pawl.core.model.text import single_line
from pawl.core.ports.inuse import HostConfigSnapshot

MAX_CONCURRENT_HOSTS = 16
"""The number of hosts to read concurrently."""
_UNREADABLE = "it cannot be read"
_ROLES = ("control-plane", "worker")
_MAY_BE_ABSENT = ("bootstrap-kubeconfig",)
_MANIFESTS = frozenset(f"{name}.yaml" for name in COMPONENTS)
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
                    collect = partial(inspect, host, self._layout)
                    return await evaluate(self._connections, host.name, collect, self._timeout)
                except Unreachable as error:
                    unread = Unread(source="configuration", why=str(error))
                    return HostConfigSnapshot(use=HostUse(host=host.name, unread=(unread,)))

        nodes = [h for h in hosts if any(r in _ROLES for r in h.roles)]
        return tuple(await asyncio.gather(*(read_host(h) for h in nodes)))


def inspect(host: HostConfig, layout: LayoutConfig, files: HostSnapshot) -> HostConfigSnapshot:
    """Return the flags, variables and configuration files in a snapshot of a host."""
    found = _Collector(files)
    found.add_manifests(DEFAULT_MANIFESTS)
    for component in components_of(host.roles):
        if component not in _SKIPPED_COMPONENTS and (name := layout.unit_of(component)):
            found.add_unit(name, component)
    system = found.read("system", "/", "system information").rows
    single = {row[0]: row[-1] for row in system}
    runtime, last_id = "", 0
    for row in system:
        match row:
            case ["runtime", name, text] if version := re.search(r"\bv?(\d+\.\d+\.\d+\S*)", text):
                runtime = f"{name} {version[1]}"
            case ["subordinate-ids", start, count]:
                last_id = max(last_id, min(int(start) + int(count) - 1, 2**32))
            case ["unread", path, reason]:
                found.unread.append(Unread(source=path, why=reason))
    use = HostUse(
        host=host.name,
        flags=tuple(found.flags),
        documents=tuple(found.documents),
        variables=tuple(found.variables),
        api_references=tuple(found.references),
        runtime=runtime,
        runtime_deprecations=None
        if "deprecations" in single
        else tuple(single_line(row[-1]) for row in system if row[0] == "deprecation"),
        pause_tag=single.get("pause", ""),
        selinux=msgspec.convert(single.get("selinux", ""), SELinux),
        last_subordinate_id=last_id,
        unread=tuple(dict.fromkeys(found.unread)),
    )
    return HostConfigSnapshot(use=use, contents=found.contents)


class _Collector:
    """Follows the references from units and static pods to their configuration files."""

    def __init__(self, files: HostSnapshot) -> None:
        self.flags: list[FlagUse] = []
        self.variables: list[Variable] = []
        self.documents: list[Document] = []
        self.references: list[ApiReference] = []
        self.contents: dict[str, bytes] = {}
        self.unread: list[Unread] = []
        self._files = files
        self._mounts: dict[str, dict[str, str]] = {}
        self._visited: set[tuple[str, str]] = set()

    def read(self, mode: Mode, path: str, source: str = "", optional: bool = False) -> File:
        """Return a file, and record a failure as `source`. An `optional` file may be missing."""
        file = self._files.get(mode, path)
        if not file.ok and not (optional and file.status == "missing"):
            self.unread.append(Unread(source=source or path, why=file.error or _UNREADABLE))
        return file

    def add_unit(self, name: str, component: str) -> None:
        """Add a systemd unit. Its process contributes only values that its files do not explain."""
        if (unit := self._files.unit(name, component)) is None:
            self.unread.append(Unread(source=name, why=_UNREADABLE))
            return
        self.unread += [Unread(source=path, why=_UNREADABLE) for path in unit.unreadable_files]
        self.variables += unit.variables()
        defined = {f"{variable.name}={variable.value}" for variable in unit.variables()}
        running = {}
        main, cgroup = (
            unit.properties.get("MainPID") or "0",
            unit.properties.get("ControlGroup", ""),
        )
        request = f"{component}:{main}:{cgroup}"
        for row in self.read("process", request, name).rows if main != "0" else ():
            match row:
                case ["arguments", pid, data]:
                    words = [((word, 0), "") for word in decode(data).split("\0") if word]
                    running[int(pid)] = flags_of(component, words)
                case ["variable", pid, text, *_] if text not in defined:
                    key, _, value = text.partition("=")
                    self.variables.append(
                        Variable(component=component, name=key, value=value, path=f"process {pid}")
                    )
        self._add_flags(merged(unit.flags(), running))

    def add_manifests(self, directory: str) -> None:
        """Add the static pods in a directory."""
        if not self._is_new("kubelet", directory := directory.rstrip("/")):
            return
        paths = self.read("manifests", directory, optional=True).text.splitlines()
        # A copy of a manifest is a finding of its own. Only the file that pawl edits counts here.
        for path in sorted(paths, key=lambda path: posixpath.basename(path) not in _MANIFESTS):
            trees, error = self.read("text", path).documents
            # The kubelet skips a file that it cannot parse. That matters only for a component.
            if error and posixpath.splitext(posixpath.basename(path))[0] in COMPONENTS:
                self.unread.append(Unread(source=path, why=error))
            for node in trees:
                self.references += documents.api_references(node, path)
                for found in static_pod.components(node, path):
                    if found.name in self._mounts:
                        continue
                    self.variables += found.variables
                    self._mounts[found.name] = found.mounts
                    self._add_flags(found.flags)

    def _add_flags(self, flags: Sequence[FlagUse]) -> None:
        self.flags += flags
        for component, role, path, secret, name in documents.referenced_files(flags):
            self._add_file(component, role, path, secret, name in _MAY_BE_ABSENT)
        for flag in (f for f in flags if f.component == "kubelet"):
            if flag.name == "pod-manifest-path":
                self.add_manifests(flag.value)
            elif flag.name == "config-dir" and self._is_new("kubelet", flag.value):
                source = f"{flag.value} (config of kubelet)"
                for path in self.read("drop-ins", flag.value.rstrip("/"), source).text.splitlines():
                    self._add_file("kubelet", "config", path)

    def _add_file(
        self, component: str, role: str, path: str, secret: bool = False, optional: bool = False
    ) -> None:
        """Add a configuration file, given the path at which the component sees it."""
        if not self._is_new(component, path):
            return
        mounts, purpose = self._mounts.get(component), f"({role} of {component})"
        if not (source := path if mounts is None else static_pod.to_host_path(path, mounts)):
            why = "it is inside the container of a static pod, not on the host"
            self.unread.append(Unread(source=f"{path} {purpose}", why=why, path=path))
            return
        file = self.read("kinds" if secret else "text", source, f"{source} {purpose}", optional)
        if secret and file.ok:
            self.documents.append(documents.secret_document(file.text, component, role, path))
            return
        trees, error = file.documents
        if error:
            self.unread.append(Unread(source=path, why=error))
        for node in trees:
            self.contents[path] = file.data
            self.documents.append(document := documents.document(node, component, role, path))
            for setting in document.settings:
                if role == "admission" and _PLUGIN.fullmatch(setting.key):
                    plugin = posixpath.join(posixpath.dirname(path), setting.value)
                    self._add_file(component, "admission plugin", plugin)
                elif component == "kubelet" and setting.key == "staticPodPath":
                    self.add_manifests(setting.value)

    def _is_new(self, component: str, path: str) -> bool:
        """Mark a component's path as visited, and return whether it is absolute and was not yet."""
        is_new = path.startswith("/") and (component, path) not in self._visited
        self._visited.add((component, path))
        return is_new
