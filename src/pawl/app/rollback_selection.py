"""Choose the target of a rollback, and plan it without running it."""

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from pawl.app.check.release_data import release_data_for
from pawl.app.cluster import Cluster
from pawl.app.planning.releases import known_releases
from pawl.app.reporting.report import recent_runs
from pawl.app.rollbacks.history import History, journal_run, read_history
from pawl.app.rollbacks.planning import is_readable, plan_for_target
from pawl.app.rollbacks.restore import (
    Restore,
    follows_canary,
    must_revert_first,
    prepare_restore,
    restorable_snapshots,
)
from pawl.core.engine.run_journal import read_run_outline
from pawl.core.model.actions.action import is_unread
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import ENDED, resume_command
from pawl.core.model.upgrade_record import UpgradeRecord
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.planning import early_emulation
from pawl.core.planning.downgrade import reverts_finalization
from pawl.core.planning.draft import Draft
from pawl.core.planning.hops import hop_of
from pawl.core.planning.node_selection import validate_selected_nodes
from pawl.core.planning.rollback import manual_repair
from pawl.core.planning.rollback.caveats import unknown_history
from pawl.core.planning.rollback.paths import describe_failed_rehearsal
from pawl.core.planning.rollback.target import RollbackRequest, choose_target, previous_etcd
from pawl.core.ports.artifacts import ProgressCallback, ignore_progress
from pawl.core.ports.lock import Locked, check_free
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.rules import etcd
from pawl.core.rules.diagnosis import diagnose
from pawl.core.rules.excluded_workers import workers_of
from pawl.core.rules.health import with_unlisted_members
from pawl.core.rules.outages import has_outage
from pawl.core.rules.rollback_limits import api_server_versions, downgrade_blocker
from pawl.core.rules.root_causes import with_diagnosis
from pawl.core.rules.versions import version_of

LATEST = RollbackRequest()
_ETCD_TOO = "To downgrade etcd too"


class Alternative(Struct, frozen=True):
    """Another rollback. `purpose` starts with "To"."""

    purpose: str
    request: RollbackRequest

    def __str__(self) -> str:
        return f"{self.purpose}:\n    {self.request.command}"


class RollbackSelection(Struct, frozen=True, kw_only=True):
    """A rollback that is ready to run. Without a `plan` or a `restore`, nothing is left to do.

    Attributes:
        run: The run that is reverted, or "" if pawl has no record of the upgrade.
        request: A request that selects this rollback explicitly.
        state: The cluster state from which the rollback was planned.
    """

    run: str
    request: RollbackRequest
    target: Target = Target()
    state: ClusterState
    plan: Plan | None = None
    restore: Restore | None = None
    alternatives: tuple[Alternative, ...] = ()


async def find_rollback(
    cluster: Cluster,
    request: RollbackRequest = LATEST,
    report: ProgressCallback = ignore_progress,
    *,
    is_preview: bool = True,
) -> RollbackSelection:
    """Plan a rollback and save the plan in the journal, without running it.

    Args:
        cluster: The cluster to roll back.
        request: The target and the parts to roll back.
        report: Receives the progress of the readiness checks.
        is_preview: Whether the operator reviews the plan before it runs. If not, the request must
            name its target, except to revert an unfinished upgrade in this journal.

    Raises:
        Refused: A run is in progress, or the rollback is impossible or ambiguous. The error lists
            the alternatives.
    """
    try:
        check_free(cluster.lock)
    except PawlError as error:
        # A preview needs neither a shared database nor a writable disk, and a run takes the lock.
        if isinstance(error, Locked) or not is_preview:
            raise
    _require_no_interrupted_repair(cluster)
    history = await read_history(cluster, request.run)
    selection = await select_rollback(cluster, history, request, report, is_preview=is_preview)
    if selection.plan:
        cluster.journal.save_plan(selection.plan)
    elif not selection.restore and (view := history.unfinished):
        reason = (
            f"{Code.NO_ROLLBACK} There is nothing to roll back, but run {view.run} is unfinished."
        )
        remedy = f"To end it and revert its temporary changes:\n    pawl runs abort {view.run}"
        if view.is_rollback:
            remedy = f"To complete it:\n    {resume_command(view.run)}"
        raise Refused([f"{reason} {remedy}", *map(str, selection.alternatives)])
    elif not selection.restore:
        _require_reached(selection)
    return selection


def _require_no_interrupted_repair(cluster: Cluster) -> None:
    """Refuse to plan again while only an interrupted plan knows which machine it has deleted."""
    for run, plan in islice(recent_runs(cluster.journal), 1):
        outcome = read_run_outline(cluster.journal, run).outcome
        if plan.replaces_without_api and outcome not in (*ENDED, "failed"):
            reason = (
                f"{Code.NO_ROLLBACK} The repair of a machine group is unfinished. To continue it:"
            )
            raise Refused([f"{reason}\n    {resume_command(run)}"])


async def select_rollback(
    cluster: Cluster,
    history: History,
    request: RollbackRequest,
    report: ProgressCallback = ignore_progress,
    *,
    is_preview: bool = True,
) -> RollbackSelection:
    """Return the result of `find_rollback` for a known history, without storing anything."""
    state = history.state
    _validate(cluster, history, request)
    newest = latest_patches_by_minor(known_releases(release_data_for(cluster.config))[0])
    target, reverted = choose_target(request, history.upgrades, state, newest)
    record = next((r for r in reverted if request.run in ("", r.run)), None)
    run = record.run if record else ""
    explicit = request
    if not (request.run or request.names_version):
        by_version = replace(request, kubernetes=target.kubernetes)
        is_same = (
            target.kubernetes
            and not request.snapshot
            and (choose_target(by_version, history.upgrades, state, newest)[0] == target)
        )
        explicit = by_version if is_same or not run else replace(request, run=run)
        if not (explicit.run or explicit.names_version):
            explicit = replace(explicit, etcd=target.etcd)
        if not (is_preview or _is_unambiguous(cluster, state, target, record)):
            reason = (
                f"{Code.NO_ROLLBACK} This journal has no unfinished upgrade that explains the "
                "cluster's versions, so --yes needs --to or a run ID. To preview the likely "
                "target:\n    "
            )
            raise Refused([reason + explicit.command])
    origin = Origin(run=run, plan=record.plan if record else "", snapshot=request.snapshot)
    if history.unfinished:
        origin = replace(origin, plan=history.unfinished.plan)
    alternatives = await _alternatives(cluster, state, explicit, target, reverted)
    selection = RollbackSelection(
        run=run, request=explicit, target=target, state=state, alternatives=alternatives
    )
    try:
        if request.snapshot:
            found = await prepare_restore(cluster, state, origin)
            if isinstance(found, Restore):
                return replace(selection, restore=found)
            return replace(selection, plan=found)
        if not request.kubernetes and (failure := rehearsal_blocker(cluster, state, target, run)):
            remedy = f"To attempt it regardless:\n    pawl rollback --to {target.kubernetes}"
            raise Refused([f"{Code.NO_ROLLBACK} {failure} {remedy}"])
        target = _without_reached_parts(target, history, run)
        warnings = [*_history_warnings(cluster, history, target, reverted)]
        plan = await plan_for_target(
            cluster, state, target, origin, report, is_preview=is_preview, warnings=warnings
        )
    except Refused as refused:
        explained = with_diagnosis(refused, state, manual_repair.instructions(state, target))
        others = _after_refusal(alternatives, state, refused)
        raise Refused([*explained.reasons, *map(str, others)], refused.blockers) from None
    return replace(selection, plan=plan)


def _after_refusal(
    alternatives: Sequence[Alternative], state: ClusterState, refused: Refused
) -> list[Alternative]:
    """Return the alternatives that may avoid a refusal. A downgrade of etcd only adds steps, and no
    change of the control plane helps while it is down for another reason than its version."""
    has_other_cause = any(c.is_outage and c.version == "is-not" for c in diagnose(state))
    found = [each for each in alternatives if each.purpose != _ETCD_TOO]
    if any(blocker.code == Code.PACKAGE_UNVERIFIED for blocker in refused.blockers):
        found = [each for each in found if each.request.only != ("nodes",)]  # They need these too.
    return [each for each in found if each.request.only == ("nodes",) or not has_other_cause]


def _history_warnings(
    cluster: Cluster, history: History, target: Target, reverted: list[UpgradeRecord]
) -> Iterator[Finding]:
    """Yield the warnings that depend on the records and the journal, which the planner lacks."""
    for key in history.stored.damaged:
        message = "is not a valid record, so pawl ignores it."
        yield finding(Code.NO_UPGRADE_RECORD, key, message)
    has_minor_upgrade = any(r.kubernetes and r.kubernetes.is_minor_upgrade for r in reverted)
    if reverted and not has_minor_upgrade and reverts_finalization(history.state, target):
        yield unknown_history(Version.parse(target.kubernetes))
    for run in dict.fromkeys(record.run for record in reverted):
        if failure := rehearsal_blocker(cluster, history.state, target, run):
            remedy = "If the old version fails, upgrade again or restore an etcd snapshot."
            yield finding(Code.BEST_EFFORT_ROLLBACK, "rehearsal", failure, remedy)


def _require_reached(selection: RollbackSelection) -> None:
    """Raise `Refused` if there is no plan only because pawl has no target, cannot repair a
    component, or skips a node."""
    target, state = selection.target, selection.state
    if not (selection.run or target.kubernetes or target.etcd):
        reason = (
            f"{Code.NO_ROLLBACK} pawl has no record of a previous version. Pass --to or --etcd."
        )
        raise Refused([reason])
    if (target.includes("control-plane") or target.includes("controllers")) and has_outage(state):
        reason = (
            f"{Code.NO_ROLLBACK} There is nothing to roll back, but the control plane is not "
            "healthy."
        )
        refused = Refused([reason, *manual_repair.instructions(state, target)])
        raise with_diagnosis(refused, state, ())
    if not (target.kubernetes and target.includes("nodes")):
        return
    unavailable = {worker.node for worker in workers_of(state) if worker.problem}
    skipped = [
        node.name
        for node in state.nodes
        if node.name in unavailable and target.selects_node(node, state)
        if (version := version_of("kubelet", node, state)) and target.reverts_node(version)
    ]
    if skipped:
        reason = (
            f"{Code.NO_ROLLBACK} Only unavailable nodes are left to roll back to "
            f"{target.kubernetes}: {abbreviate(skipped)}. Restore them, or remove them with "
            "`kubectl delete node`. Then repeat this command."
        )
        raise Refused([reason])


def _validate(cluster: Cluster, history: History, request: RollbackRequest) -> None:
    """Raise an error for a run, a pool or a node that the rollback would otherwise ignore."""
    state, run = history.state, request.run
    if run and all(record.run != run for record in history.upgrades):
        if journal_run(cluster, run):
            raise Refused(
                [f"{Code.NO_ROLLBACK} Run {run} is a rollback. To undo it, run `pawl upgrade`."]
            )
        raise PawlError(f"no run {run!r}; `pawl runs` lists them")
    if is_unread(state, "nodes"):
        return  # Only a repair can be planned, and it changes no node.
    selected = Target(pool=request.pool, nodes=request.nodes)
    draft = Draft(state=state, target=selected, config=cluster.config, releases={})
    validate_selected_nodes(draft)
    pools = sorted({*map(state.pool_of, state.nodes), *(group.name for group in state.groups)})
    if request.pool and request.pool not in pools:
        draft.refuse(f"Pool {request.pool} does not exist. Pass one of these: {', '.join(pools)}.")
    if draft.problems:
        raise Refused([problem.sentence() for problem in draft.problems])


def _is_unambiguous(
    cluster: Cluster, state: ClusterState, target: Target, record: UpgradeRecord | None
) -> bool:
    """Return whether the target reverts only an upgrade that this journal left incomplete."""
    if record is None or not (found := journal_run(cluster, record.run)):
        return False
    plan, view = found
    if view.outcome == "done":
        return False
    # Someone else may have completed the upgrade, or gone further.
    known = {*plan.source.versions.get("kube-apiserver", ())}
    if record.kubernetes:
        known |= {record.kubernetes.previous, record.kubernetes.installed}
    if not {*api_server_versions(state)} <= {*map(Version.parse, known)}:
        return False
    if not reverts_finalization(state, target):
        return True
    has_finalized = all(
        view.step(step.id).done
        for step in plan.steps
        if step.is_finalization and step.phase == "control-plane"
        if str(minor_of(hop_of(plan, step.id).release)) == record.minor
    )
    return has_finalized and view.outcome not in ENDED


def rehearsal_blocker(
    cluster: Cluster, state: ClusterState, target: Target, run: str
) -> str | None:
    """Return a message if the target reverts API servers whose rollback failed in a rehearsal."""
    if target.emulate or not (target.kubernetes and target.includes("control-plane")):
        return None
    found = journal_run(cluster, run)
    failed = found[1].failed_rollbacks(found[1].plan) if found else ()
    for version in api_server_versions(state):
        if str(version) in failed and version > Version.parse(target.kubernetes):
            return describe_failed_rehearsal(str(version))
    return None


def _without_reached_parts(target: Target, history: History, run: str) -> Target:
    """Omit the templates and the etcd release that are known to need no rollback."""
    state, templates = with_unlisted_members(history.state), {}
    assert target.previous
    for group in state.groups:
        change = target.previous.templates.get(group.name)
        if change is None or (run, group.name, group.revision) in history.stored.restored:
            continue
        if (
            not group.revision
            or group.revision != change.revision
            or group.identity != change.identity
        ):
            templates[group.name] = change
    has_etcd = any(g.role == "etcd" and g.name in templates for g in state.groups) or any(
        m.version != target.etcd or m.downgrade_target for m in state.members
    )
    previous = replace(target.previous, templates=templates)
    return replace(target, etcd=target.etcd if has_etcd else "", previous=previous)


async def _alternatives(
    cluster: Cluster,
    state: ClusterState,
    request: RollbackRequest,
    target: Target,
    reverted: list[UpgradeRecord],
) -> tuple[Alternative, ...]:
    """Return the rollbacks that revert less or more than the request, the safest one first."""
    found = []
    is_whole = target.kubernetes and not (target.only or request.snapshot)
    kubelets = {Version.parse(node.kubelet) for node in state.nodes if node.kubelet}
    if is_whole and downgrade_blocker(state, minor := Minor.parse(target.kubernetes)):
        nearest = max(api_server_versions(state)).minor_line + -1
        if not downgrade_blocker(state, nearest):
            one_minor = RollbackRequest(kubernetes=str(nearest))
            found.append(Alternative("To roll back by one minor version", one_minor))
        if all(Minor.parse(v) != minor for record in reverted for v in record.kubelets):
            kubelets = set()  # Do not suggest a version that the nodes may never have run.
    if is_whole and any(map(target.reverts_node, kubelets)):
        emulation = replace(target, only=("control-plane",), emulate=True, etcd="")
        if early_emulation.is_available(state, target) and is_readable(cluster, state, emulation):
            purpose = early_emulation.PURPOSE
            found.append(Alternative(purpose, replace(request, emulate=True, etcd="")))
        if is_readable(cluster, state, replace(target, only=("nodes",), etcd="")):
            nodes = replace(request, only=("nodes",), etcd="")
            found.append(Alternative("To roll back only the nodes", nodes))
    older = previous_etcd(reverted, state, may_downgrade=True)
    minors = [Version.parse(m.version).minor_line for m in state.members if m.version]
    keeps_etcd = is_whole and older and minors and not (target.etcd or request.etcd)
    can_downgrade = keeps_etcd and all(member.healthy for member in state.members)
    can_downgrade = can_downgrade and not machines.has_stacked_etcd(state)
    if can_downgrade and not etcd.downgrade_blocker(max(minors), Version.parse(older)):
        found.append(Alternative(_ETCD_TOO, replace(request, etcd=older)))
    for run in dict.fromkeys(record.run for record in reverted):
        snapshots = await restorable_snapshots(cluster, run)
        for step in snapshots:
            if step != request.snapshot and not must_revert_first(cluster, state, run, step):
                purpose = "To restore an etcd snapshot as a last resort, and lose all later writes"
                if follows_canary(cluster, run, step, snapshots):
                    purpose += " (it has the canary's writes, which the old binary may reject)"
                found.append(Alternative(purpose, RollbackRequest(run=run, snapshot=step)))
    return tuple(found)
