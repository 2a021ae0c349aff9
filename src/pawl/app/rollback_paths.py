"""Compute the rollback paths of a run for `pawl rollback` and the web UI."""

from __future__ import annotations

from pathlib import Path

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.etcd_data import served_revision
from pawl.app.observe import observe_with_retry
from pawl.app.restart_checks import with_restart_checks
from pawl.app.rollback_readiness import with_readiness
from pawl.app.template_preview import require_publishable
from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains
from pawl.core.engine import plan_records, upgrade_records
from pawl.core.engine.checksums import with_rollback_checksums
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.events import BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target, digest_of
from pawl.core.model.run_state import RunState
from pawl.core.model.similar_findings import merge_unread
from pawl.core.planning.rollback import manual_restore, restore
from pawl.core.planning.rollback.paths import RollbackOption, available_rollbacks, recommended
from pawl.core.planning.rollback.steps import RestoredVersions, plan_before_restore, plan_rollback
from pawl.core.ports.artifacts import ProgressCallback, ignore_progress
from pawl.core.preflight import interrupted
from pawl.core.preflight.excluded_workers import exclude
from pawl.core.preflight.rollback_checks import rollback_preflight


class RollbackOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The available ways to roll back an upgrade run, starting with the one that reverts the fewest
    steps.

    `snapshots` holds the run's etcd snapshots whose files still exist, keyed by the step that took
    them. `missing_snapshots` holds a message for each snapshot that a path needs but whose file is
    missing.
    """

    plan: Plan
    view: RunState
    state: ClusterState
    paths: tuple[RollbackOption, ...]
    snapshots: dict[str, BackupRecord]
    missing_snapshots: tuple[str, ...] = ()


class RollbackProcedure(msgspec.Struct, frozen=True, kw_only=True):
    """The procedure for a rollback path: either a plan or the restore of an etcd snapshot.

    If `restore_follows` is true, the plan only prepares a restore. Requesting the same path after
    the plan has run returns `snapshot`, with either the `versions` to select or, without SSH
    access, the `manual_steps`.
    """

    option: RollbackOption
    plan: Plan | None = None
    restore_follows: bool = False
    snapshot: BackupRecord | None = None
    versions: RestoredVersions = {}
    manual_steps: tuple[str, ...] = ()


async def find_rollback_options(session: ClusterPorts, run: str) -> RollbackOptions:
    """Observe the cluster and return the available rollback paths of a run.

    If `run` is "" or not in the journal, the cluster's record of its last minor upgrade is used.

    Raises:
        Refused: Part of the cluster is unavailable, other than components that the run itself
            stopped, or the hosts have no record of the run's plan.
    """
    state = await observe_with_retry(session.observer, session.clock)
    plan, view = await _find_upgrade(session, run, state)
    run = view.run
    if not await plan_records.read(session, plan):  # a rollback copies values from this plan
        raise Refused(
            [
                f"PAWL-P006 run {run}: the cluster has no record that pawl "
                f"started plan {digest_of(plan)}. Either the plan is forged, or the record was "
                "lost, for example with replaced hosts. Only if your own copy of the approved plan "
                f"has this digest, run {plan_records.manual_record_command(session, plan)}, and "
                "then run `pawl rollback` again."
            ]
        )
    # A rollback can leave out only those unavailable workers that still have their old version.
    original = Target(kubernetes=next(reversed(plan.source.versions.get("kubelet", ())), ""))
    state = exclude(state, original, session.config.policy.limits).apply(state)
    unavailable = [u for u in state.unread if not interrupted.explained(u, state, plan.target)]
    if unavailable:
        reasons = [
            f"{source} could not be read: {why}" for source, why in merge_unread(unavailable)
        ]
        reasons.append(
            "pawl needs the full cluster state to determine the available rollback paths. "
            "Restore the unavailable components first. Remove a worker that is permanently lost "
            "with `kubectl delete node NAME`."
        )
        raise Refused(reasons)
    state = await upgrade_records.with_compatibility_floor(session.kube, state)
    snapshots: dict[str, BackupRecord] = {}
    for snapshot in session.journal.find(BackupRecord):
        exists = await session.etcd.snapshot_exists(
            Path(snapshot.backup.path), snapshot.backup.size
        )
        if snapshot.run == run and exists:
            snapshots[snapshot.backup.step] = snapshot
    candidates = available_rollbacks(plan, view, state)
    missing = tuple(
        f"the snapshot of {w.to_step}, which a rollback needs, is no longer where it was saved."
        for w in candidates
        if w.restores and w.to_step not in snapshots
    )
    paths = tuple(w for w in candidates if not w.restores or w.to_step in snapshots)
    return RollbackOptions(
        plan=plan,
        view=view,
        state=state,
        paths=paths,
        snapshots=snapshots,
        missing_snapshots=missing,
    )


async def _find_upgrade(
    session: ClusterPorts, run: str, state: ClusterState
) -> tuple[Plan, RunState]:
    if run in session.journal.runs():
        view = read_run_state(session.journal, run)
        return session.journal.plan(view.plan), view
    recorded = await upgrade_records.read(session.kube, state)
    if recorded is None or run not in ("", recorded[1].run):
        raise PawlError(
            f"no run {run!r}; `pawl runs` lists them"
            if run
            else "there is no run yet, and the cluster has no record of an upgrade to its version"
        )
    return recorded


async def _forecast_drains(session: ClusterPorts, plan: Plan, state: ClusterState) -> DrainForecast:
    """Predict a rollback's drains, because the workloads may have changed since the upgrade."""
    nodes = tuple(s.action.node for s in plan.steps if s.action.node)
    facts = await with_restart_checks(session.kube, await session.workloads.read(), nodes)
    target, timeout = Target(kubernetes=plan.target.kubernetes), session.config.policy.timeouts
    return forecast_drains(facts, state, target, pace=plan.pace, eviction_timeout=timeout.eviction)


async def prepare_rollback(
    options: RollbackOptions,
    session: Cluster,
    to_step: str = "",
    report: ProgressCallback = ignore_progress,
) -> RollbackProcedure:
    """Return the procedure for rolling an upgrade back to the step `to_step`, by default to the
    most recent point that can be restored. `report` receives the progress of readiness checks.

    Raises:
        Refused: The requested path is unavailable, there is none, or the cluster is not ready.
        ArtifactError: An old release that a new machine needs cannot be downloaded.
    """
    config, state = session.config, options.state
    selected = next((w for w in options.paths if w.to_step == to_step), None)
    if not to_step and options.paths:
        selected = recommended(options.paths, options.plan, options.view)
    if selected is None or not selected.restores:
        target_step = selected.to_step if selected else to_step
        plan = plan_rollback(options.plan, options.view, state, config, target_step)
        if plan.origin and plan.origin.from_minor:
            moves = await _forecast_drains(session, plan, state)
            plan = plan_rollback(options.plan, options.view, state, config, target_step, moves)
        await require_publishable(state, plan, session.templates)
        plan = await with_rollback_checksums(plan, state, session.artifacts, session.runtime)
        if plan.origin and plan.origin.from_minor:
            plan = await with_readiness(session, plan, state, report)
        elif found := tuple(rollback_preflight(plan, state, config)):
            plan = msgspec.structs.replace(plan, findings=(*plan.findings, *found)).with_digest()
        return RollbackProcedure(
            option=selected or RollbackOption(path=plan.steps[0].rollback, to_step=to_step),
            plan=plan,
        )
    snapshot = options.snapshots[selected.to_step]
    versions = restore.versions_after_restore(options.plan, state, snapshot)
    preparation = plan_before_restore(
        options.plan, options.view, state, config, selected.to_step, versions
    )
    if preparation is not None:
        preparation = await with_rollback_checksums(
            preparation, state, session.artifacts, session.runtime
        )
        return RollbackProcedure(option=selected, plan=preparation, restore_follows=True)
    if not manual_restore.is_required(state):
        return RollbackProcedure(option=selected, snapshot=snapshot, versions=versions)
    hosts = [m.host for m in state.members]
    revision = await served_revision(session.etcd, hosts) if hosts else None
    steps = manual_restore.procedure(state, snapshot.backup, revision)
    return RollbackProcedure(option=selected, snapshot=snapshot, manual_steps=tuple(steps))


async def plan_node_rollback(options: RollbackOptions, session: Cluster) -> Plan:
    """Return a plan that rolls back only the nodes or the most recently changed add-on.

    Raises `Refused` if the run's latest change was to something else.
    """
    if not options.paths or options.plan.after(options.paths[0].to_step).phase not in (
        "nodes",
        "add-ons",
    ):
        raise Refused(
            [
                "PAWL-P008 No node has been changed yet, so no node can be rolled back. Run "
                "`pawl rollback` to list the rollback paths."
            ]
        )
    procedure = await prepare_rollback(options, session)
    assert procedure.plan is not None  # rolling back only nodes never needs a snapshot restore
    return procedure.plan
