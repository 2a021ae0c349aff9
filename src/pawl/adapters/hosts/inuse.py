"""What hosts have in use, read by two or three remote commands each.

First the places that do not depend on anything (units, their files and their processes, static
pods); then the files that the flags found there name; then files that those name. A process counts
only when systemd says that the component's unit owns it, and no container is looked into: the files
of a static pod's component are read where its manifest mounts them from.
"""

from __future__ import annotations

import asyncio
import base64
import posixpath
import re
from collections.abc import Sequence
from dataclasses import dataclass
from importlib import resources

from pawl.adapters.hosts.answers import answer_of
from pawl.adapters.hosts.connection import Connections
from pawl.adapters.hosts.reader import components_of
from pawl.compat.adapters.manifests.trees import Unparsable, from_yaml
from pawl.compat.inuse import documents as docs
from pawl.compat.inuse import static_pod
from pawl.compat.inuse.facts import ApiReference, Document, FlagUse, HostUse, SELinux, Variable
from pawl.compat.inuse.units import Unit, flags_of, merged
from pawl.compat.lint.node import Node, too_large
from pawl.compat.ports.inuse import Reading
from pawl.model.errors import Unreachable
from pawl.model.facts.cluster import Unread
from pawl.model.settings.layout import COMPONENTS, LayoutConfig
from pawl.model.settings.machines import HostConfig

SCRIPT = resources.files("pawl.adapters.hosts").joinpath("inuse.sh").read_text()
AT_ONCE = 16
"""Hosts read at the same time: each costs this machine two SSH channels and some parsing."""
ROUNDS = 4
"""A flag names a kubelet's configuration, that a directory of static pods, their flags an admission
configuration, and that its plugins' files."""
_ROLES = ("control-plane", "worker")
_MAY_BE_ABSENT = ("bootstrap-kubeconfig",)
STATIC_PODS = "/etc/kubernetes/manifests"
"""Read on every host; another directory where a kubelet names it."""
_DIRECTORIES = {"config-dir": "directory", "pod-manifest-path": "manifests"}
_PLUGIN = re.compile(r"plugins\[\d+\]\.path")
_NOT_READ_HERE = ("etcd", "kubectl")
"""etcd's flags are judged by its own checks (PAWL-E012); kubectl has none."""


class UseReader:
    """Reads what hosts have in use, over SSH connections that the other readers share."""

    def __init__(self, connections: Connections, layout: LayoutConfig, timeout: float) -> None:
        self._connections = connections
        self._layout = layout
        self._timeout = timeout

    async def read(self, hosts: Sequence[HostConfig]) -> tuple[Reading, ...]:
        slots = asyncio.Semaphore(AT_ONCE)

        async def one(host: HostConfig) -> Reading:
            async with slots:
                try:
                    with answer_of(host.name):
                        return await self._host(host)
                except Unreachable as error:
                    unread = Unread(source="configuration", why=str(error))
                    return Reading(use=HostUse(host=host.name, unread=(unread,)))

        wanted = [h for h in hosts if any(r in _ROLES for r in h.roles)]
        return tuple(await asyncio.gather(*(one(h) for h in wanted)))

    async def _host(self, host: HostConfig) -> Reading:
        arguments: list[str] = []
        for component in components_of(host.roles):
            if component not in _NOT_READ_HERE:
                arguments += [
                    component,
                    self._layout.unit_of(component),
                    self._layout.flags_file(component),
                ]
        gathered = Gathered(host.name, self._layout.flags_variable)
        gathered.told(await self._run(host.name, "first", arguments))
        gathered.settle()
        for _ in range(ROUNDS):
            if not (wanted := gathered.wanted()):
                break
            asked = [word for w in wanted for word in (w.mode, w.source)]
            gathered.told(await self._run(host.name, "files", asked), wanted)
        return gathered.reading()

    async def _run(self, host: str, what: str, arguments: Sequence[str]) -> str:
        argv = ["/bin/sh", "-s", "--", what, *arguments]
        ran = await self._connections.run(host, argv, timeout=self._timeout, stdin=SCRIPT)
        if not f"\n{ran.out}".rstrip().endswith("\nend"):
            raise Unreachable(
                f"{host} did not finish telling what it has in use (code {ran.code}): "
                f"{ran.said[-300:]}"
            )
        return ran.out


@dataclass(frozen=True, slots=True)
class Wanted:
    """A file that a flag or another file names: `path` as the component calls it, `source` where it
    lies on the host."""

    component: str
    role: str
    path: str
    mode: str
    source: str
    named_by: str = ""


class Gathered:
    """Lines of the script become facts, whatever their order."""

    def __init__(self, host: str, variable: str) -> None:
        self._host, self._variable = host, variable
        self._units: dict[str, Unit] = {}
        self._flags: list[FlagUse] = []
        self._running: dict[int, tuple[FlagUse, ...]] = {}
        self._variables: list[Variable] = []
        self._documents: list[Document] = []
        self._references: list[ApiReference] = []
        self._contents: dict[str, bytes] = {}
        self._unread: list[Unread] = []
        self._runtime = ""
        self._selinux: SELinux = ""
        self._last_id = 0
        self._mounts: dict[str, dict[str, str]] = {}
        self._asked: set[tuple[str, str]] = {("kubelet", STATIC_PODS)}
        self._environments: set[str] = set()

    def told(self, out: str, wanted: Sequence[Wanted] = ()) -> None:
        """Take the script's lines; numbers in them stand for files of `wanted`. Raises
        Unreachable for an answer that makes no sense."""
        with answer_of(self._host):
            for said in out.split("\n"):
                key, *values = said.split("\t")
                self._line(key, values, wanted)

    def _line(self, key: str, values: list[str], wanted: Sequence[Wanted]) -> None:
        match key, values:
            case "file", [kind, component, path, data]:
                self._file(kind, component, path, base64.b64decode(data))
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
            case "selinux", ["disabled" | "permissive" | "enforcing" as state]:
                self._selinux = state
            case "subordinate-ids", [start, count]:
                self._last_id = max(self._last_id, min(int(start) + int(count) - 1, 2**32))
            case "unread", [path, why]:
                self._unread.append(Unread(source=path, why=why))
            case "got", [number, data]:
                ask = wanted[int(number)]
                self._document(ask, ask.path, base64.b64decode(data))
            case "member", [number, path, data]:
                self._document(wanted[int(number)], path, base64.b64decode(data))
            case "hits", [number, data]:
                ask = wanted[int(number)]
                text = base64.b64decode(data).decode("utf-8", "replace")
                self._documents.append(
                    docs.secret_document(text, ask.component, ask.role, ask.path)
                )
            case "missing", [number, why]:
                ask = wanted[int(number)]
                if ask.named_by not in _MAY_BE_ABSENT:
                    source = f"{ask.source} ({ask.role} of {ask.component})"
                    self._unread.append(Unread(source=source, why=why))

    def settle(self) -> None:
        """Every unit is read whole: what its files say counts, and of its process what they do not
        explain."""
        for unit in self._units.values():
            self._flags += unit.flags()
            self._variables += unit.variables()
        self._flags = merged(self._flags, self._running)
        told = {(v.component, v.name, v.value) for v in self._variables if v.line}
        self._variables = [
            v for v in self._variables if v.line or (v.component, v.name, v.value) not in told
        ]

    def _file(self, kind: str, component: str, path: str, data: bytes) -> None:
        text = data.decode("utf-8", "replace")
        if kind == "manifest":
            # The kubelet skips a file that it cannot parse. That matters only for a component.
            essential = posixpath.splitext(posixpath.basename(path))[0] in COMPONENTS
            unread = len(self._unread)
            trees = self._trees(path, data)
            if not essential:
                del self._unread[unread:]
            for node in trees:
                self._references += docs.api_references(node, path)
                for found in static_pod.components(node, path):
                    self._flags += found.flags
                    self._variables += found.variables
                    self._mounts[found.name] = found.mounts
            return
        unit = self._units.setdefault(component, Unit(component))
        if kind == "fragment":
            unit.fragment(text, path)
        elif path not in self._environments:
            # The layout's flags file is mostly one that the unit names too.
            self._environments.add(path)
            if kind == "flags" and not unit.flags():
                # A unit that was not found, or starts the component by another way: the file that
                # pawl itself would write is what counts.
                unit.fragment(f"[Service]\nExecStart={component} ${self._variable}\n", path)
            unit.environment(text, path)

    def wanted(self) -> list[Wanted]:
        """Return the files that flags and configuration name and that were not read yet."""
        out: list[Wanted] = []

        def want(component: str, role: str, path: str, mode: str, named_by: str = "") -> None:
            if (component, path) in self._asked or not path.startswith("/"):
                return
            self._asked.add((component, path))
            mounts = self._mounts.get(component)
            source = path if mounts is None else static_pod.on_the_host(path, mounts)
            if source:
                out.append(Wanted(component, role, path, mode, source, named_by))
            else:
                why = "it lies in the container of a static pod, not on the host"
                self._unread.append(Unread(source=f"{path} ({role} of {component})", why=why))

        for component, role, path, secret, name in docs.files_named(self._flags):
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

    def _document(self, ask: Wanted, path: str, data: bytes) -> None:
        trees = self._trees(path, data)
        if trees:
            self._contents[path] = data
        for node in trees:
            self._documents.append(docs.document(node, ask.component, ask.role, path))

    def _trees(self, path: str, data: bytes) -> list[Node]:
        """Return the documents of a file; [] if it cannot be read completely."""
        try:
            trees = list(from_yaml(data))
        except Unparsable as error:
            self._unread.append(Unread(source=path, why=f"line {error.line}: {error}"))
            return []
        if why := next((w for tree in trees if (w := too_large(tree))), ""):
            self._unread.append(Unread(source=path, why=why))
            return []
        return trees

    def reading(self) -> Reading:
        use = HostUse(
            host=self._host,
            flags=tuple(self._flags),
            documents=tuple(self._documents),
            variables=tuple(self._variables),
            api_references=tuple(self._references),
            runtime=self._runtime,
            selinux=self._selinux,
            last_subordinate_id=self._last_id,
            unread=tuple(dict.fromkeys(self._unread)),
        )
        return Reading(use=use, contents=self._contents)
