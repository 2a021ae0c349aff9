"""Finds the release that a cluster ran before, from its records, its hosts and its components."""

from collections.abc import Mapping, Sequence
from itertools import chain

from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.upgrade_record import UpgradeRecord, VersionChange
from pawl.core.model.version import Minor, Version, release_prefix
from pawl.core.rules.rollback_history import highest_served
from pawl.core.rules.rollback_limits import api_server_versions
from pawl.core.rules.versions import running, version_of


def resolve_release(
    text: str,
    component: str,
    history: Sequence[UpgradeRecord],
    state: ClusterState,
    newest: Mapping[Minor, Version],
) -> str:
    """Return the release for a requested version. For a minor version, prefer the release that
    `component` still runs, and then the one that the cluster ran last."""
    if text.count(".") != 1:
        return text and str(Version.parse(text))
    minor, versions = Minor.parse(text), running(state)
    _require_one_release(minor, component, history, state)
    candidates = [*reversed(versions.get(component, ()))]
    for change in _control_plane_changes(history):
        if Version.parse(change.installed) not in api_server_versions(state):
            candidates.append(change.installed)  # Another tool may have replaced it since.
        candidates.append(change.previous)
    for record in history:
        candidates += [record.kubernetes.previous] if record.kubernetes else []
        candidates += record.etcd
    candidates += _staged_releases(component, state)  # The API may be down.
    candidates += chain.from_iterable(map(reversed, versions.values()))
    for version in (*map(Version.parse, candidates), *newest.values()):
        if version.minor_line == minor:
            return str(version)
    raise Refused(
        [f"{Code.NO_ROLLBACK} No release of {minor} is known. Specify one, such as {minor}.0."]
    )


def _require_one_release(
    minor: Minor, component: str, history: Sequence[UpgradeRecord], state: ClusterState
) -> None:
    """Refuse a minor version as the target during a patch upgrade, because it could select the new
    release and complete that upgrade."""
    is_etcd = component == "etcd"
    releases = set(etcd_versions(state) if is_etcd else api_server_versions(state))
    change = next((r.kubernetes for r in history if r.kubernetes), None)
    if change and not (is_etcd or change.is_minor_upgrade):
        kubelets = {version_of("kubelet", node, state) for node in state.nodes}
        if (previous := Version.parse(change.previous)) in kubelets:
            releases.add(previous)
    if len(releases) > 1 and {v.minor_line for v in releases} == {minor}:
        reason = (
            f"{Code.NO_ROLLBACK} The cluster runs both {min(releases)} and {max(releases)}, so the "
            f"target {minor} is ambiguous. To preview the return to the older release:\n"
            f"    pawl rollback {'--etcd' if is_etcd else '--to'} {min(releases)}"
        )
        raise Refused([reason])


def before_unrecorded_upgrade(history: Sequence[UpgradeRecord], state: ClusterState) -> str:
    """Return the likely previous version if another tool made the latest upgrade, or else ""."""
    if not (servers := api_server_versions(state)):
        return ""
    newest = max(servers)
    latest = [record for record in history if record.run == history[0].run]
    # A repair reverts the API servers first, so newer nodes mean that its rollback is unfinished.
    upgraded = max([newest.minor_line, *(Minor.parse(n.kubelet) for n in state.nodes if n.kubelet)])
    if any(not r.minor or Minor.parse(r.minor) >= upgraded for r in latest):
        changes = _control_plane_changes(latest)
        known = [Version.parse(v) for c in changes for v in (c.previous, c.installed)]
        return changes[0].installed if known and min(servers) > max(known) else ""
    if min(servers) < newest or upgraded > newest.minor_line:
        return str(min(servers))
    if not state.has_api:
        # The records are unreadable, but an upgrade leaves the previous release on the hosts.
        for version in map(Version.parse, _staged_releases("kube-apiserver", state)):
            if version < newest and version.minor_line == newest.minor_line:
                return str(version)
    if (highest_served(state) or upgraded) > newest.minor_line:
        return str(newest)  # The cluster has been rolled back, and cannot go further.
    return str(newest.minor_line + -1)


def _control_plane_changes(history: Sequence[UpgradeRecord]) -> list[VersionChange]:
    whole = (r for r in history if not r.only or "control-plane" in r.only)
    return [record.kubernetes for record in whole if record.kubernetes]


def _staged_releases(component: str, state: ClusterState) -> list[str]:
    """Return the releases that are staged on each host other than a worker, newest first."""
    found: list[str] = []
    for host in (h for h in state.hosts if h.roles != ("worker",)):
        staged = (v for v, files in host.component(component).staged.items() if files)
        found += sorted(filter(None, map(release_prefix, staged)), key=Version.parse)[::-1]
    return found


def etcd_versions(state: ClusterState) -> list[Version]:
    return [v for m in state.members if (v := version_of("etcd", m, state))]
