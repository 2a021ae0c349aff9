"""Chooses the target of a rollback from the operator's request and the records of earlier runs.

The choice does not depend on how far a rollback has come, so repeating a request never goes
further back.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain

from msgspec import UNSET, Struct

from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import KEEP, Target
from pawl.core.model.upgrade_record import Part, PreviousVersions, UpgradeRecord, VersionChange
from pawl.core.model.version import Minor, Version, release_prefix
from pawl.core.planning.etcd import needs_downgrade
from pawl.core.rules import etcd
from pawl.core.rules.down_components import with_unlisted_members
from pawl.core.rules.rollback_limits import api_server_versions
from pawl.core.rules.versions import running, version_of


class RollbackRequest(Struct, frozen=True, kw_only=True):
    """The options of `pawl rollback`. Without any, it refers to the latest upgrade.

    Attributes:
        run: The run whose previous versions are the target.
        kubernetes: A release or a minor version.
        etcd: A release, a minor version or "keep".
        snapshot: The ID of the step that took the etcd snapshot to restore.
        emulate: See `Target.emulate`.
    """

    run: str = ""
    kubernetes: str = ""
    etcd: str = ""
    only: tuple[Part, ...] = ()
    pool: str = ""
    nodes: tuple[str, ...] = ()
    snapshot: str = ""
    emulate: bool = False

    @classmethod
    def for_target(cls, target: Target, run: str = "") -> RollbackRequest:
        """Return the request that selects the target of an existing plan again."""
        return cls(
            run=run,
            kubernetes=target.kubernetes,
            etcd=target.etcd or KEEP,
            only=target.only,
            pool=target.pool,
            nodes=target.nodes or (),
            emulate=bool(target.emulate),
        )

    @property
    def names_version(self) -> bool:
        return bool(self.kubernetes) or self.etcd not in ("", KEEP)

    @property
    def command(self) -> str:
        """Return the command that previews this rollback."""
        options = Target(
            kubernetes=self.kubernetes,
            etcd=self.etcd,
            only=self.only,
            pool=self.pool,
            nodes=self.nodes,
            emulate=self.emulate,
        ).options
        restore = self.snapshot and f"--restore {self.snapshot}"
        return " ".join(filter(None, ("pawl rollback", self.run, options, restore)))


def choose_target(
    request: RollbackRequest,
    history: Sequence[UpgradeRecord],
    state: ClusterState,
    newest: Mapping[Minor, Version],
) -> tuple[Target, list[UpgradeRecord]]:
    """Return the target of a rollback, and the records that it reverts, newest first.

    Args:
        request: The operator's request. Its run, if any, must be in `history`.
        history: The records of earlier runs, newest first.
        state: The observed cluster state.
        newest: The newest known release of each minor version.

    Raises:
        Refused: A requested version is unknown or ambiguous, or would upgrade etcd.
    """
    record, state = None, with_unlisted_members(state)
    if request.run or not request.names_version:
        record = next((r for r in history if request.run in ("", r.run)), None)
    release = request.kubernetes
    if not (request.run or request.names_version):
        release = _before_unrecorded_upgrade(history, state)
        record = None if release else record
    if not release and record and record.kubernetes:
        release = record.kubernetes.previous
    release = _resolve(release, "kube-apiserver", history, state, newest)

    only, pool, nodes = request.only, request.pool, request.nodes
    if record and not request.kubernetes:  # Other options must not widen the run's selection.
        if not only and record.only:
            adds_etcd = request.names_version and "etcd" not in record.only
            only = (*record.only, "etcd") if adds_etcd else record.only
        if "nodes" in only and not (pool or nodes):
            pool, nodes = record.pool, record.nodes
    reverted = [record] if record else []
    if release and not (record and record.only):
        since = _since(Version.parse(release), history)
        reverted = [r for r in history if r in since or r is record]
    if release and only and "control-plane" not in only:  # Otherwise, the planner has the limit.
        _require_one_minor(Version.parse(release), history, state)
    if request.emulate:
        unchanged = PreviousVersions()
        return Target(
            kubernetes=release, only=("control-plane",), emulate=True, previous=unchanged
        ), reverted

    etcd_release = ""
    if request.etcd != KEEP and (not only or "etcd" in only):
        etcd_release = _resolve(request.etcd, "etcd", history, state, newest) or previous_etcd(
            reverted, state, may_downgrade=not release or "etcd" in request.only
        )
        require_no_etcd_upgrade(etcd_release, history, state)
    target = Target(
        kubernetes="" if only == ("etcd",) else release,
        etcd=etcd_release,
        two_step=all(r.two_step for r in reverted),
        only=only,
        pool=pool,
        nodes=nodes or UNSET,
        reboot="never",
        previous=previous_versions(reverted, release),
    )
    return target, reverted


def _require_one_minor(
    release: Version, history: Sequence[UpgradeRecord], state: ClusterState
) -> None:
    """Refuse to return nodes by several minor versions, unless an upgrade skipped those."""
    newest = max(api_server_versions(state), default=release).minor_line
    has_run = any(
        str(release) in record.kubelets for record in history if record.minor == str(newest)
    )
    if newest > release.minor_line + 1 and not has_run:
        reason = (
            f"{Code.NO_ROLLBACK} The API servers run {newest}, and pawl rolls back only one minor "
            f"version. Pass --to {newest + -1}."
        )
        raise Refused([reason])


def _control_plane_changes(history: Sequence[UpgradeRecord]) -> list[VersionChange]:
    whole = (r for r in history if not r.only or "control-plane" in r.only)
    return [record.kubernetes for record in whole if record.kubernetes]


def _before_unrecorded_upgrade(history: Sequence[UpgradeRecord], state: ClusterState) -> str:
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
    if not any(server.ready for server in state.api_servers):
        # The records are unreadable, but an upgrade leaves the previous release on the hosts.
        for version in map(Version.parse, _staged_releases("kube-apiserver", state)):
            if version < newest and version.minor_line == newest.minor_line:
                return str(version)
    return str(newest.minor_line + -1)


def _staged_releases(component: str, state: ClusterState) -> list[str]:
    """Return the releases that are staged on each host other than a worker, newest first."""
    found: list[str] = []
    for host in (h for h in state.hosts if h.roles != ("worker",)):
        staged = (v for v, files in host.component(component).staged.items() if files)
        found += sorted(filter(None, map(release_prefix, staged)), key=Version.parse)[::-1]
    return found


def _require_one_release(
    minor: Minor, component: str, history: Sequence[UpgradeRecord], state: ClusterState
) -> None:
    """Refuse a minor version as the target during a patch upgrade, because it could select the new
    release and complete that upgrade."""
    is_etcd = component == "etcd"
    releases = set(_etcd_versions(state) if is_etcd else api_server_versions(state))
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


def _resolve(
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


def _since(release: Version, history: Sequence[UpgradeRecord]) -> list[UpgradeRecord]:
    """Return the records of the Kubernetes upgrades since the cluster last ran `release`."""
    found = []
    for record in history:
        if record.kubernetes is None:
            # The latest upgrade may have stopped after only etcd or an add-on had changed.
            is_newer = record.goal and Minor.parse(record.goal) > release.minor_line
            if record is history[0] and is_newer and record.minor == str(release.minor_line):
                return [record]
            continue
        if Version.parse(record.kubernetes.installed) <= release:
            break
        previous = Version.parse(record.kubernetes.previous)
        if previous.minor_line < release.minor_line and not record.is_continuation:
            break  # The cluster keeps this minor version, and so the add-ons that came with it.
        found.append(record)
        if previous <= release and not record.is_continuation:
            break
    return found


def previous_versions(reverted: Sequence[UpgradeRecord], release: str) -> PreviousVersions:
    """Merge records, given newest first, for a rollback to the Kubernetes `release`."""
    kubelets = set(reverted[-1].kubelets if reverted and release else ())
    kubelets -= {release, *(r.kubernetes.installed for r in reverted if r.kubernetes)}
    return PreviousVersions(
        kubelets=tuple(sorted(v for v in kubelets if Minor.parse(v) <= Minor.parse(release))),
        add_ons=tuple(change for r in reverted for change in reversed(r.add_ons)),
        coredns=next((r.coredns for r in reversed(reverted) if r.coredns), None),
        containerd={host: change for r in reverted for host, change in r.containerd.items()},
        templates={name: change for r in reverted for name, change in r.templates.items()},
    )


def _etcd_versions(state: ClusterState) -> list[Version]:
    return [v for m in state.members if (v := version_of("etcd", m, state))]


def previous_etcd(
    reverted: Sequence[UpgradeRecord], state: ClusterState, *, may_downgrade: bool
) -> str:
    """Return the release to which etcd returns by default, or "" if it keeps its version.

    The old Kubernetes version has run on the new etcd, so its rollback needs no online downgrade.
    """
    current = _etcd_versions(state)
    path = [Version.parse(v) for r in reversed(reverted) for v in r.etcd]
    if not current:
        return ""
    if not path or max(current) > max(path):  # Another tool or a later run has upgraded etcd.
        old = max(v for v in current if v.minor_line == min(current).minor_line)
        return str(old) if old < max(current) and not needs_downgrade(state, old) else ""
    earlier = [v for v in path if v != path[-1] and v.minor_line + 1 >= path[-1].minor_line]
    for version in earlier:
        is_supported = not etcd.downgrade_blocker(path[-1].minor_line, version)
        if not needs_downgrade(state, version) or (may_downgrade and is_supported):
            return str(version)
    # The planner refuses an unsupported downgrade, and names the alternative.
    return str(earlier[-1]) if earlier and may_downgrade else ""


def require_no_etcd_upgrade(
    release: str, history: Sequence[UpgradeRecord], state: ClusterState
) -> None:
    """Refuse to raise etcd's version without an upgrade's checks and approval, except to cancel
    an unfinished downgrade."""
    current = _etcd_versions(state)
    if not (release and current):
        return
    target = Version.parse(release)
    was_downgraded = any(r.etcd[:1] == (release,) for r in history)
    raises_minor = target.minor_line > min(current).minor_line
    if target > max(current) or (raises_minor and not was_downgraded):
        reason = (
            f"{Code.NO_ROLLBACK} etcd runs {min(current)}, so the change to {target} is an "
            f"upgrade. Run `pawl upgrade --etcd {target}`."
        )
        raise Refused([reason])
