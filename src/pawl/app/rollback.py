"""Execute a rollback plan, at the request of an operator or after failed metric checks."""

from __future__ import annotations

from itertools import takewhile

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.operator_commands import approve
from pawl.app.planning import own_plans
from pawl.app.planning.observe import RETRY_DELAY_SECONDS
from pawl.app.rollback_selection import select_rollback
from pawl.app.rollbacks.history import History, read_history
from pawl.app.rollbacks.planning import is_readable, plan_for_target
from pawl.app.runs.execution import (
    StopListener,
    abort_upgrade_run,
    execute_run,
    no_stop_listener,
)
from pawl.app.runs.progress import SILENT, Progress, RunResult
from pawl.app.runs.selection import new_run_id
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions import InstallAddOn, UpgradeAddOns, UpgradeKubeProxy
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Code
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.upgrade_record import Part
from pawl.core.planning import overview
from pawl.core.planning.rollback.advice import latest_change
from pawl.core.planning.rollback.records import records_of
from pawl.core.planning.rollback.target import RollbackRequest, previous_versions
from pawl.core.rules.excluded_workers import workers_of

AUTOMATIC_ROLLBACK_ACTOR = "policy.metric_checks.on_fail"
"""The name recorded as the approver of an automatic rollback."""
NOT_READY_SECONDS = 90.0
"""Longer than a controller manager needs to become the leader (15 s) and to mark a silent node as
NotReady (--node-monitor-grace-period, 50 s)."""


async def run_rollback(
    cluster: Cluster,
    run: str,
    rollback_plan: Plan,
    *,
    by: str,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
) -> RunResult:
    """Abort an upgrade run, record the user `by` as the approver of its rollback plan, execute that
    plan, and return the result.

    `rollback_plan` must come directly from `find_rollback`, never from the journal: it is not
    verified again.
    """
    abort_upgrade_run(cluster, run, by)
    own_plans.remember(cluster, rollback_plan)
    approve(cluster, rollback_plan, by=by)
    rollback_run = f"{new_run_id(rollback_plan, cluster.clock.now())}-rollback"
    result = await execute_run(
        cluster,
        rollback_plan,
        rollback_run,
        progress=progress,
        stop_listener=stop_listener,
        probe=probe,
    )
    return await continue_after_repair(
        cluster, rollback_plan, result, progress=progress, stop_listener=stop_listener, probe=probe
    )


async def continue_after_repair(
    cluster: Cluster,
    plan: Plan,
    result: RunResult,
    *,
    progress: Progress,
    stop_listener: StopListener,
    probe: bool,
) -> RunResult:
    """Plan and run the rest of a rollback whose repair is done, and return the last result. The
    approval of the repair covers it, because the target is the same.

    Raises:
        Refused: The rest of the rollback has a blocker.
    """
    origin, target = plan.origin, plan.target
    if not (result.done and plan.is_repair) or (origin and origin.snapshot):
        return result
    if origin is None:  # An upgrade has checks that the repair has skipped.
        progress.on_message(f"The rest of the upgrade needs a new plan:\n    {target.command}")
        return result
    request = RollbackRequest.for_target(target)
    repeat = f"To continue the rollback:\n    {request.command} --yes"
    progress.on_message(f"Planning the rest. If pawl stops now, run `{request.command} --yes`.")
    history = await _history_after_repair(cluster, target, progress)
    try:
        if origin.run:
            rest = await plan_for_target(cluster, history.state, target, origin, is_preview=False)
        else:  # The record of the upgrade may have been unreadable until now.
            rest = (await select_rollback(cluster, history, request, is_preview=False)).plan
    except Refused as refused:
        raise Refused([*refused.reasons, repeat], refused.blockers) from None
    if rest is None:
        return result
    if rest.is_repair and [s.id for s in rest.steps] == [s.id for s in plan.steps]:
        raise Refused([f"The same components are down again after their repair. {repeat}"])
    cluster.journal.save_plan(rest)
    progress.on_message(overview.text(rest))
    by = f"the approval of plan {plan.digest[:12]}"
    return await run_rollback(
        cluster,
        origin.run,
        rest,
        by=by,
        progress=progress,
        stop_listener=stop_listener,
        probe=probe,
    )


async def _history_after_repair(cluster: Cluster, target: Target, progress: Progress) -> History:
    """Read the cluster once its unreachable workers are NotReady, or have had the time for that.

    A worker that failed during the outage is still Ready, and a rollback skips only NotReady ones.
    """
    deadline, reported = cluster.clock.now() + NOT_READY_SECONDS, list[str]()
    while True:
        history = await read_history(cluster)
        names = [w.node for w in workers_of(history.state) if w.problem and not w.is_dead]
        is_blocked = names and not is_readable(cluster, history.state, target)
        if not is_blocked or cluster.clock.now() >= deadline:
            return history
        if names != reported:
            progress.on_message(f"waiting: node {abbreviate(names)} is Ready, but SSH fails.")
            reported = names
        await cluster.clock.sleep(RETRY_DELAY_SECONDS)


async def roll_back_if_checks_failed(
    cluster: Cluster,
    result: RunResult,
    *,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
) -> RunResult:
    """Roll back the nodes automatically if failed metric checks paused the run.

    This requires `policy.metric_checks.on_fail: roll-back-nodes`. Returns the run's result,
    with the result of the rollback attached if there was one.
    """
    view = read_run_state(cluster.journal, result.run)
    is_enabled = cluster.config.policy.metric_checks.on_fail == "roll-back-nodes"
    if (
        not is_enabled
        or view.paused_by != "metric-checks"
        or view.metric_checks is None
        or not view.metric_checks.failed
    ):
        return result  # inconclusive or unavailable metrics do not trigger a rollback
    try:
        rollback_plan = await plan_node_rollback(cluster, result.run)
    except Refused as refused:
        progress.on_message(f"cannot roll back the nodes automatically: {refused}")
        return result
    cluster.journal.save_plan(rollback_plan)
    progress.on_message(
        f"rolling back the nodes automatically, as configured in {AUTOMATIC_ROLLBACK_ACTOR}"
    )
    rollback_result = await run_rollback(
        cluster,
        result.run,
        rollback_plan,
        by=AUTOMATIC_ROLLBACK_ACTOR,
        progress=progress,
        stop_listener=stop_listener,
        probe=probe,
    )
    return msgspec.structs.replace(result, rollback=rollback_result)


async def plan_node_rollback(cluster: Cluster, run: str) -> Plan:
    """Return a plan that rolls back only a run's nodes, or the add-on that it changed last.

    Raises `Refused` if the run's latest change was to something else.
    """
    view = read_run_state(cluster.journal, run)
    upgrade, state = cluster.journal.plan(view.plan), (await read_history(cluster)).state
    last, plan = latest_change(upgrade, view, state), None
    if last and last.phase in ("nodes", "add-ons"):
        steps = [last]
        if not isinstance(last.action, InstallAddOn):
            started = reversed([s for s in upgrade.steps if view.step(s.id).attempts])
            steps = [*takewhile(lambda s: s.phase not in ("control-plane", "etcd"), started)][::-1]
            steps = [s for s in steps if not isinstance(s.action, InstallAddOn)]
        record = records_of(msgspec.structs.replace(upgrade, steps=tuple(steps)), run)[-1]
        release = record.kubernetes.previous if record.kubernetes else ""
        names = {
            s.action.group if isinstance(s.action, GroupAction) else s.action.node for s in steps
        }
        names |= {s.action.host for s in steps if isinstance(s.action, UpgradeKubeProxy)}
        nodes = tuple(sorted(names - {""}))
        only: tuple[Part, ...] = ("nodes",) if nodes else ()
        if any(isinstance(s.action, InstallAddOn | UpgradeAddOns) for s in steps):
            only += ("add-ons",)
        previous = previous_versions([record], release)
        target = Target(
            kubernetes=release, only=only, nodes=nodes, reboot="never", previous=previous
        )
        if only:
            plan = await plan_for_target(cluster, state, target, Origin(run=run, plan=view.plan))
    if plan is None:
        reason = (
            f"{Code.NO_ROLLBACK} No node has been changed yet, so no node can be rolled back. Run "
            "`pawl rollback` to preview a complete rollback."
        )
        raise Refused([reason])
    return plan
