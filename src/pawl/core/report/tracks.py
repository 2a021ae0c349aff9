"""Build the version history of each component on each host, for the report's timeline."""

from collections.abc import Iterable, Iterator

import msgspec

from pawl.core.model.actions import (
    ReplaceMachine,
    UpgradeControlPlaneNode,
)
from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.layout import CONTROL_PLANE

GONE = "gone"
ComponentVersion = tuple[str, str, str | None]
"""The version of a component on a host, as (component, host, version)."""


class VersionChange(msgspec.Struct, frozen=True, kw_only=True):
    """The version that a component ran from Unix time `at` onward."""

    at: float
    version: str


class Track(msgspec.Struct, frozen=True, kw_only=True):
    """The version history of one component on one host."""

    component: str
    host: str
    changes: tuple[VersionChange, ...]


def tracks_from_actions(
    before: ClusterState | None, start: float, completed: Iterable[tuple[float, Action]]
) -> tuple[Track, ...]:
    """Return the version history of each component, based on the steps that a run completed.

    Args:
        before: The cluster state at `start`, or None if it was not recorded.
        start: Unix time when the run started.
        completed: The completed actions, each with its end time.
    """
    running = [(start, entry) for entry in _running_versions(before)] if before is not None else []
    proxies = {host for _, (name, host, version) in running if name == "kube-proxy" and version}
    for at, action in completed:
        running += [(at, entry) for entry in versions_after(action)]
        if isinstance(action, ReplaceMachine) and action.host in proxies:
            running.append((at, ("kube-proxy", action.host, GONE)))
    return _build_tracks(running)


def _build_tracks(entries: Iterable[tuple[float, ComponentVersion]]) -> tuple[Track, ...]:
    history: dict[tuple[str, str], list[VersionChange]] = {}
    for at, (component, host, version) in entries:
        changes = history.setdefault((component, host), [])
        if version == GONE and not changes:
            continue
        if version and (not changes or changes[-1].version != version):
            changes.append(VersionChange(at=at, version=version))
    return tuple(
        Track(component=component, host=host, changes=tuple(changes))
        for (component, host), changes in history.items()
        if changes
    )


def _running_versions(state: ClusterState) -> Iterator[ComponentVersion]:
    for m in state.members:
        yield "etcd", m.host, m.version
    for s in state.api_servers:
        yield (
            "kube-apiserver",
            s.host,
            s.version and _version_label(s.version, s.emulation_version or ""),
        )
    for c in state.controllers:
        yield c.component, c.host, c.version
    for n in state.nodes:
        yield "kubelet", n.host or n.name, n.kubelet
        yield "kube-proxy", n.host or n.name, n.kube_proxy


def versions_after(action: Action) -> Iterator[ComponentVersion]:
    """Yield the new version of each component that a step's action changes."""
    match action:
        case UpgradeControlPlaneNode():
            yield action.component, action.location, action.target
            for change in action.changes:
                yield from versions_after(change)
        case ComponentAction():
            for change in action.changes if isinstance(action, ApiServerAction) else ():
                yield from versions_after(change)
            yield action.component, action.location, _version_label(action.target, action.emulate)
        case ReplaceMachine():  # The successor continues the track of the old machine.
            components = CONTROL_PLANE if action.role == "control-plane" else ()
            for component in ("etcd",) if action.role == "etcd" else components:
                yield component, action.host, action.target
            if action.member:
                yield from versions_after(action.member)
            if action.node:
                yield "kubelet", action.host, action.target


def _version_label(version: str, emulates: str) -> str:
    """Return a component's version for display, such as "1.37.0 as 1.36" if it emulates an older
    version, and otherwise the plain version."""
    is_native = not emulates or version.startswith(f"{emulates}.")
    return version if is_native else f"{version} as {emulates}"
