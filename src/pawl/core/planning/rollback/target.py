"""Chooses the target of a rollback from the operator's request and the records of earlier runs.

The choice does not depend on how far a rollback has come, so repeating a request never goes
further back.

    Request             Kubernetes release                     Selection       Reverted records
    ------------------  -------------------------------------  --------------  --------------------
    nothing             the one before the latest record       that record's   since that release
    nothing, after      inferred from the cluster              the request's   since that release
      another tool
    RUN                 the one before that run                that record's   since that release
    --to                the requested one                      the request's   since that release
    RUN --to            the requested one                      the request's   RUN's, and since
    --etcd              unchanged                              the request's   none

A record of a partial upgrade is reverted alone. Unless the request names etcd's version, etcd
returns to the oldest release of the reverted records that needs no online downgrade.
"""

from collections.abc import Mapping, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import KEEP, Target
from pawl.core.model.upgrade_record import Part, PreviousVersions, UpgradeRecord
from pawl.core.model.version import Minor, Version
from pawl.core.planning.etcd import needs_downgrade
from pawl.core.planning.rollback.releases import (
    before_unrecorded_upgrade,
    etcd_versions,
    resolve_release,
)
from pawl.core.rules import etcd
from pawl.core.rules.health import with_unlisted_members
from pawl.core.rules.rollback_limits import api_server_versions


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
    state = with_unlisted_members(state)
    record, version = _starting_point(request, history, state)
    release = resolve_release(version, "kube-apiserver", history, state, newest)
    scope = _narrowed(request, record)
    reverted = _reverted_records(record, release, history)
    if release and scope.only and "control-plane" not in scope.only:
        # The planner enforces this limit only for the control plane.
        _require_one_minor(Version.parse(release), history, state)
    if request.emulate:
        unchanged = PreviousVersions()
        stage = Target(
            kubernetes=release, only=("control-plane",), emulate=True, previous=unchanged
        )
        return stage, reverted

    etcd_release = ""
    if request.etcd != KEEP and (not scope.only or "etcd" in scope.only):
        is_about_etcd = not release or "etcd" in request.only
        etcd_release = resolve_release(request.etcd, "etcd", history, state, newest)
        etcd_release = etcd_release or previous_etcd(reverted, state, may_downgrade=is_about_etcd)
        require_no_etcd_upgrade(etcd_release, history, state)
    target = Target(
        kubernetes="" if scope.only == ("etcd",) else release,
        etcd=etcd_release,
        two_step=all(r.two_step for r in reverted),
        only=scope.only,
        pool=scope.pool,
        nodes=scope.nodes or UNSET,
        reboot="never",
        previous=previous_versions(reverted, release),
    )
    return target, reverted


def _starting_point(
    request: RollbackRequest, history: Sequence[UpgradeRecord], state: ClusterState
) -> tuple[UpgradeRecord | None, str]:
    """Return the record that a request refers to, and its Kubernetes release or minor version."""
    if not request.run:
        if request.names_version:
            return None, request.kubernetes
        if inferred := before_unrecorded_upgrade(history, state):
            return None, inferred
    record = next((r for r in history if request.run in ("", r.run)), None)
    previous = record.kubernetes.previous if record and record.kubernetes else ""
    return record, request.kubernetes or previous


def _narrowed(request: RollbackRequest, record: UpgradeRecord | None) -> RollbackRequest:
    """Limit a request to the parts and nodes that its run changed. Only `--to` ignores them."""
    if record is None or request.kubernetes:
        return request
    if not request.only and record.only:
        adds_etcd = request.names_version and "etcd" not in record.only
        request = replace(request, only=(*record.only, "etcd") if adds_etcd else record.only)
    if "nodes" in request.only and not (request.pool or request.nodes):
        request = replace(request, pool=record.pool, nodes=record.nodes)
    return request


def _reverted_records(
    record: UpgradeRecord | None, release: str, history: Sequence[UpgradeRecord]
) -> list[UpgradeRecord]:
    is_partial = record is not None and bool(record.only)
    since = _since(Version.parse(release), history) if release and not is_partial else []
    return [r for r in history if r in since or r is record]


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
        coredns=next(filter(None, map(_previous_coredns, reversed(reverted))), None),
        containerd={host: change for r in reverted for host, change in r.containerd.items()},
        templates={name: change for r in reverted for name, change in r.templates.items()},
    )


def _previous_coredns(record: UpgradeRecord) -> str | None:
    """Return the CoreDNS version from before a record's hop, or None if it is unknown.

    Each record has the CoreDNS and the kubelets from before its whole plan. If those kubelets are
    older than the hop's previous version, an earlier hop has installed another CoreDNS.
    """
    newest = max(map(Minor.parse, record.kubelets), default=None)
    if record.kubernetes and newest and newest < Minor.parse(record.kubernetes.previous):
        return None
    return record.coredns


def previous_etcd(
    reverted: Sequence[UpgradeRecord], state: ClusterState, *, may_downgrade: bool
) -> str:
    """Return the release to which etcd returns by default, or "" if it keeps its version.

    The old Kubernetes version has run on the new etcd, so its rollback needs no online downgrade.
    """
    current = etcd_versions(state)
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
    current = etcd_versions(state)
    if not (release and current):
        return
    target = Version.parse(release)
    was_downgraded = any(r.etcd[:1] == (release,) for r in history)
    raises_minor = target.minor_line > min(current).minor_line
    if target > max(current) or (raises_minor and not was_downgraded):
        reason = suggestion(
            t"{Code.NO_ROLLBACK} etcd runs {min(current)}, so the change to {target} is an "
            t"upgrade. Run `pawl upgrade --etcd {target}`."
        )
        raise Refused([reason])
