"""Collect the state of a host and its components with one remote command per poll."""

import asyncio
import math
import posixpath
import re
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import partial
from importlib import resources
from typing import Any

import msgspec

from pawl.core.adapters.hosts import crash_evidence, etcd_settings, hashing, unit_reader
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.credential_cache import CredentialCache
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.adapters.hosts.runtimes import pods
from pawl.core.adapters.hosts.snapshot import Request, evaluate
from pawl.core.adapters.hosts.startup import inspection
from pawl.core.formats import package_sources
from pawl.core.model.architectures import to_goarch
from pawl.core.model.commands import command
from pawl.core.model.errors import InspectionFailed
from pawl.core.model.facts.cluster import (
    FileChecksums,
    Host,
    Installed,
    ProcessState,
    with_known_evidence,
)
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.packages import upstream_version
from pawl.core.model.settings.layout import (
    CONTAINERD,
    CONTROL_PLANE,
    MANAGED_COMPONENTS,
    WORKER,
    LayoutConfig,
)
from pawl.core.model.settings.machines import HostConfig, Role
from pawl.core.model.text import single_line
from pawl.core.model.version import parse_reported_version, printed_version

SCRIPT = (
    pods.CRICTL_PRELUDE
    + unit_reader.FUNCTIONS
    + resources.files("pawl.core.adapters.hosts").joinpath("facts.sh").read_text()
)
_NODE = (*WORKER, "kubectl")
_BY_ROLE: dict[Role, tuple[str, ...]] = {
    "etcd": ("etcd",),
    "control-plane": (*CONTROL_PLANE, "cloud-controller-manager", *_NODE),
    "worker": _NODE,
    "load-balancer": (),
}
_STATES: dict[str, ProcessState] = {
    "active": "up",
    "reloading": "up",
    "refreshing": "up",
    "activating": "starting",
    "deactivating": "stopping",
    "failed": "failed",
}
"""The process state for each systemd ActiveState. Any other value means "down"."""
_POD_KEYS = ("tasks", "containers", "in-use", "images")
"""The names of the output fields in which the host inspection script (facts.sh) describes
containers and images. The script omits a field that has not changed since the last poll. It always
prints "tasks", the timestamp that it uses to detect container changes."""
MAX_FACTS_BYTES = 4 << 20
"""The size limit in bytes for the output of the host inspection script. The list of container
images on a control plane node is the largest part."""
MAX_NOTE_LENGTH = 2000
DISKS = ("/", "/var/lib/kubelet", "/var/lib/containerd", "/var/lib/containers", "/var/lib/docker")


def components_of(roles: Sequence[Role]) -> tuple[str, ...]:
    """Return the components that can run on a host with the given roles.

    Only these components are inspected, because each file check starts a few processes on the host.
    """
    return tuple(dict.fromkeys(c for role in roles for c in _BY_ROLE[role]))


class HostReader:
    """Reads the state of hosts and their components over SSH. `clock` returns the local Unix
    time."""

    def __init__(
        self,
        connections: Connections,
        layout: LayoutConfig,
        etcd_data: str,
        timeout: float,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._connections = connections
        self._layout = layout
        self._etcd_data = etcd_data
        self._timeout = timeout
        self._clock = clock
        self._pods: dict[str, dict[str, str]] = {}
        """The container and image data (`_POD_KEYS`) that each host last reported, which is reused
        when a poll omits it as unchanged."""
        self._binaries: dict[str, dict[str, str]] = {}
        """The result of `_binary_lines` for the last poll of each host."""
        self._requests = defaultdict[str, list[Request]](list)
        """The names of the startup files of each host."""
        self._credentials = defaultdict[str, CredentialCache](CredentialCache)

    async def read(self, host: HostConfig, known: Host | None = None) -> Host:
        """Read the current state of a host and its components.

        Args:
            known: The result of an earlier poll. Until the host reboots, its slowly changing facts
                (disk space, certificates and other startup inputs) are reused, because they are the
                most expensive to collect. If a file was missing, everything is read again, because
                a new machine receives its files one by one.

        Raises:
            Unreachable: The host did not respond.
        """
        complete = known is not None and not known.missing and all(known.api_server_urls.values())
        brief = known is not None and known.reachable and complete
        settings = known.component("etcd").settings if known and brief else None
        if "etcd" in host.roles and not brief:
            inspect = partial(etcd_settings.of_layout, self._layout)
            settings = await evaluate(self._connections, host.name, inspect, self._timeout)
        binaries = self._binaries.get(host.name, {})
        result, before, responded_at = await self._connections.query_timed(
            host.name,
            ["/bin/sh", "-s", "--", *self._arguments(host, brief, settings), " ".join(binaries)],
            timeout=self._timeout,
            stdin=SCRIPT,
            clock=self._clock,
            max_bytes=MAX_FACTS_BYTES,
        )
        if not result.out.rstrip().endswith("\nend"):
            raise InspectionFailed(
                f"{host.name} accepted the SSH connection, but the inspection script failed "
                f"(exit status {result.code}): {result.error_line[-300:]}"
            )
        binaries = self._binaries[host.name] = _binary_lines(result.out, binaries)
        out = "\n".join([*binaries.values(), self._with_pods(host.name, result.out)])
        # Parse in a thread, so that Lease renewal is never blocked.
        current = await asyncio.to_thread(parse, host, out, self._layout, before, responded_at)
        current = _with_etcd_settings(current, settings)
        if known is None or not brief:
            connections, layout = self._connections, self._layout
            requests, cache = self._requests[host.name], self._credentials[host.name]
            current, needed = await inspection.read(
                connections, current, layout, self._timeout, requests, cache
            )
            return await crash_evidence.read(connections, current, host.node_name, layout, needed)
        polled = with_known_evidence(current, known)
        installed = _with_known_containerd(polled, known) if polled else None
        if current.boot_id != known.boot_id or _etcd_changed(known, current) or installed is None:
            return await self.read(host)
        return msgspec.structs.replace(
            current,
            installed=installed,
            architecture=known.architecture,
            certificates=known.certificates,
            api_server_urls=known.api_server_urls,
            manifests=known.manifests,
            startup_problems=known.startup_problems,
            awaits_reboot=known.awaits_reboot,
            reboots_itself=known.reboots_itself,
            boot_problems=known.boot_problems,
            has_v2_data=known.has_v2_data,
            package_sources=known.package_sources,
            kubelet_identity=known.kubelet_identity,
            api_server_trust=known.api_server_trust,
            audit_log=known.audit_log,
            disk_free=known.disk_free,
            noexec=known.noexec,
        )

    def _with_pods(self, host: str, out: str) -> str:
        """Return the output of the host inspection script, after filling in from earlier polls the
        container and image lines that the script omitted as unchanged."""
        single = dict(line.split("\t", 1) for line in out.splitlines() if line.count("\t") == 1)
        if "tasks" not in single:
            return out
        known = self._pods.get(host, {}) | {k: single[k] for k in _POD_KEYS if k in single}
        self._pods[host] = known
        return "".join(f"{k}\t{v}\n" for k, v in known.items() if k not in single) + out

    def _arguments(self, host: HostConfig, brief: bool, settings: EtcdSettings | None) -> list[str]:
        etcd = settings or EtcdSettings()
        member = etcd.member_dir or f"{self._etcd_data}/member"
        paths = (*DISKS, *etcd.directories(self._etcd_data))
        arguments = [self._layout.root, self._layout.epoch_file]
        arguments += [":".join(paths) if not brief else "", "no" if brief else "yes"]
        known = self._pods.get(host.name, {}) if brief else {}
        arguments += [member, known.get("tasks", ""), known.get("in-use", "")]
        components = components_of(host.roles)
        for component in (*components, CONTAINERD) if "kubelet" in components else components:
            is_package = component == "kubelet" and self._layout.kubelet == "packages"
            arguments += [
                component,
                self._layout.unit_of(component),
                self._layout.manifest_of(component),
                "package" if is_package else self._layout.binary_path(component),
            ]
        return arguments


def _binary_lines(out: str, known: Mapping[str, str]) -> dict[str, str]:
    """Return the line with each binary's version, by the binary's inode, size and ctime. facts.sh
    omits the lines that are `known`. A binary that printed no version is queried again."""
    pairs = re.findall(r"^binary-stamp\t\S+\t([\w.-]{1,99})\n(binary\t.*\S$)?", out, re.MULTILINE)
    return {stamp: line or known[stamp] for stamp, line in pairs if line or stamp in known}


def _with_etcd_settings(host: Host, settings: EtcdSettings | None) -> Host:
    installed = tuple(
        msgspec.structs.replace(each, settings=settings) if each.component == "etcd" else each
        for each in host.installed
    )
    return msgspec.structs.replace(host, installed=installed)


def _with_known_containerd(host: Host, known: Host) -> tuple[Installed, ...] | None:
    """Return the host's components, with containerd's version from the previous poll if this poll
    omitted it. Return None if containerd has restarted since, so that its version must be read."""
    now, before = host.component(CONTAINERD), known.component(CONTAINERD)
    if now.selected_version or not now.up:
        return host.installed
    if (now.since, now.state, before.running_version) != (
        before.since,
        before.state,
        before.selected_version,
    ):
        return None
    now = msgspec.structs.replace(before, staged=now.staged, restarts=now.restarts)
    return tuple(now if each.component == CONTAINERD else each for each in host.installed)


def _etcd_changed(before: Host, after: Host) -> bool:
    """Return whether etcd's settings must be read again because its flags were edited."""
    return before.component("etcd").flags != after.component("etcd").flags


def parse(host: HostConfig, out: str, layout: LayoutConfig, before: float, after: float) -> Host:
    """Parse the output of the host inspection script (facts.sh) into a `Host` object.

    `before` and `after` are the local Unix times between which the host's clock was read. Raises
    `Unreachable` if the output is malformed.
    """
    with parsing_output_of(host.name):
        return _parse_lines(host, out, layout, before, after)


def _parse_lines(
    host: HostConfig, out: str, layout: LayoutConfig, before: float, after: float
) -> Host:
    fields: dict[str, dict[str, Any]] = defaultdict(dict)
    recorded: dict[tuple[str, str], list[str]] = {}
    stamps: dict[str, str] = {}
    files: dict[str, list[str]] = {}
    disk_free: dict[str, int] = {}
    single: dict[str, str] = {}
    notes: dict[str, str] = {}
    missing_tools: list[str] = []
    noexec: list[str] = []
    sources: dict[str, tuple[str, ...]] = {}
    stopped: set[str] = set()
    placed: dict[str, float] = {}
    executables: dict[str, str] = {}
    binaries: dict[str, tuple[str, str]] = {}
    component_of = {unit: c for c in MANAGED_COMPONENTS if (unit := layout.unit_of(c))}
    for line in out.splitlines():
        key, *values = line.split("\t")
        match key, values:
            case "current", [directory, version]:
                fields[posixpath.basename(directory)]["selected_version"] = version
            case "staged", [component, version]:
                recorded[component, version] = []
            case "checksums", [component, version, *text]:
                recorded.setdefault((component, version), []).append("\t".join(text))
            case "stamp", [path, stamp]:
                stamps[path] = stamp
            case "flags", [component, *text]:
                files.setdefault(component, []).append("\t".join(text))
            case "disk", [path, free] if (size := _parse_int(free)) is not None:
                disk_free[path] = size
            case "placed", [component, changed]:
                placed[component] = float(_parse_int(changed) or 0)
            case "binary", [component, path, version_output] if (
                component == CONTAINERD or layout.binary_path(component)
            ):
                binaries[component] = (path, printed_version(component, version_output))
            case "package-source", text:
                # Only the version is kept, because the URL can contain credentials.
                path, _, source = " ".join(text).partition(":")
                minors = package_sources.minors_in(source)
                if minors and package_sources.PATH.fullmatch(path):
                    sources[path] = tuple(dict.fromkeys((*sources.get(path, ()), *minors)))
            case "noexec", [path]:
                noexec.append(single_line(path))
            case "missing-tool", [tool]:
                missing_tools.append(single_line(tool))
            case "note", [("served" | "run") as note, *text]:
                notes[note] = single_line(" ".join(text))[:MAX_NOTE_LENGTH]
            case "stopped", [component]:
                stopped.add(component)
            case "unit", [unit, active, restarts, since, executable] if unit in component_of:
                component = component_of[unit]
                executables[component] = executable
                fields[component] |= {
                    "running_version": running_version(layout, component, executable),
                    "state": _STATES.get(active, "down"),
                    "restarts": _parse_int(restarts) or 0,
                    "since": _parse_timestamp(since),
                    "stopped_by_pawl": component in stopped and active != "active",
                    "logs": command(t"journalctl -u {unit}"),
                }
            case _, [value]:
                single[key] = value
    for (component, version), record in sorted(recorded.items()):
        directory = posixpath.join(layout.root, component, version)
        ready = fields[component].setdefault("staged", {})
        ready[version] = checksums_if_unchanged(directory, record, stamps)
    seen = pods.RuntimeState(
        single.get("containers", ""),
        single.get("images", ""),
        queried="crictl" not in missing_tools,
    )
    for component, lines in files.items():
        content = "\n".join(lines)
        if layout.is_pod(component):
            fields[component] |= pods.facts_of(component, host.node_name, content, placed, seen)
            fields[component]["stopped_by_pawl"] = component in stopped and component not in placed
    for name, component in component_of.items():
        if (definition := unit_reader.parse(out, name, component)).flags_file:
            fields[component] |= {
                "flags": definition.managed_flags(),
                "flags_file": single_line(definition.flags_file),
                "by_environment": definition.by_environment,
                "read_only_flags": not definition.is_editable,
            }
    for component, (path, version) in binaries.items():
        runs = version if executables.get(component) == path else ""
        fields[component] |= {"selected_version": version, "running_version": runs}
        if component == CONTAINERD:
            fields[component]["packaged"] = path.startswith("/usr/bin/")
    if "kubelet-package" in single and "kubelet" in fields and "kubelet" not in binaries:
        version = parse_reported_version(upstream_version(single["kubelet-package"])) or ""
        running_binary = executables.get("kubelet", "")
        same = running_binary != "" and not running_binary.endswith(" (deleted)")
        fields["kubelet"] |= {
            "selected_version": version,
            "running_version": version if same else "",
        }
    clock = single.get("clock", "")
    return Host(
        name=host.name,
        address=host.address,
        roles=host.roles,
        pool=host.pool,
        reachable=True,
        machine_id=single.get("machine-id", ""),
        boot_id=single.get("boot-id", ""),
        hostname=single_line(single.get("hostname", "")),
        epoch=_parse_int(single.get("epoch", "")) or 0,
        notes=notes,
        package_sources=sources,
        installed=tuple(
            Installed(component=c, **fields[c])
            for c in (*MANAGED_COMPONENTS, "kubectl")
            if c in fields
        ),
        disk_free=disk_free,
        etcd_data=single.get("etcd-data"),
        can_run_watchdog=single.get("watchdog") != "no",
        missing_tools=tuple(missing_tools),
        noexec=tuple(noexec),
        clock_offset=_offset(clock, before, after),
        cgroup_version=_parse_int(single.get("cgroup", "")),
        kernel=single.get("kernel", ""),
        architecture=to_goarch(single_line(single.get("architecture", ""))),
    )


def _parse_int(text: str) -> int | None:
    """Parse a non-negative integer from a host; return None if it is invalid or exceeds 64 bits."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else None


def _parse_timestamp(text: str) -> float:
    """Convert a systemd timestamp ("Thu 1970-01-01 00:00:07 UTC") to Unix time; 0 if invalid.

    systemd before version 251 (Ubuntu 22.04, RHEL 8) cannot print timestamps as numbers.
    """
    try:
        return datetime.fromisoformat(text[4:].replace(" UTC", "+00:00")).timestamp()
    except ValueError:
        return 0.0


def checksums_if_unchanged(
    directory: str, record: Sequence[str], stamps: Mapping[str, str]
) -> FileChecksums:
    """Return the file checksums that were stored on a host when a release was uploaded, or {} if
    any of the files has changed since it was verified.

    Args:
        record: The lines of the directory's .checksums file, which guard.sh writes.
        stamps: The current size and ctime of each file, by path.
    """
    checksums = hashing.parse_checksums("\n".join(record))
    recorded_stamps = dict(line.split("\t", 1) for line in record if "\t" in line)
    same = all(
        name in recorded_stamps and stamps.get(f"{directory}/{name}") == recorded_stamps[name]
        for name in checksums
    )
    return checksums if same else {}


def running_version(layout: LayoutConfig, component: str, executable: str) -> str:
    """Return the version of a running process, based on the directory of its executable.

    This can differ from the version that the `current` link points to. Returns "" if the process is
    not running or was started from another directory.
    """
    executable = executable.removesuffix(" (deleted)")
    prefix = posixpath.join(layout.root, component) + "/"
    if not component or not executable.startswith(prefix):
        return ""
    return parse_reported_version(executable[len(prefix) :].split("/")[0]) or ""


def _offset(clock: str, before: float, after: float) -> float | None:
    """Return the host's clock minus the local clock, in seconds; None if the value is invalid.

    The host read its clock at some time between `before` and `after`. The result is the smallest
    offset that explains the value, so that the delay of a slow host or link never counts as skew.
    """
    try:
        remote = float(clock)
    except ValueError:
        return None
    if not math.isfinite(remote):
        return None
    return round(remote - min(max(remote, before), after), 3)
