"""Execute a rollback plan, at the request of an operator or after failed metric checks."""

from itertools import takewhile

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.operator_commands import approve
from pawl.app.planning import own_plans
from pawl.app.planning.observe import RETRY_DELAY_SECONDS
from pawl.app.rollback_selection import select_rollback
from pawl.app.rollbacks.history import History, read_history
from pawl.app.rollbacks.planning import failed_repairs, is_readable, plan_for_target
from pawl.app.runs.execution import (
    StopListener,
    abort_upgrade_run,
    execute_run,
    no_stop_listener,
)
from pawl.app.runs.progress import SILENT, Progress, RunResult
from pawl.app.runs.selection import new_run_id
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions import InstallAddOn, RepairComponent, UpgradeAddOns, UpgradeKubeProxy
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.commands import command
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.facts import stacked
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.upgrade_record import Part
from pawl.core.planning import overview, repair
from pawl.core.planning.rollback import manual_repair
from pawl.core.planning.rollback.advice import latest_change
from pawl.core.planning.rollback.progress import PAUSED_BY_FAULT
from pawl.core.planning.rollback.records import records_of
from pawl.core.planning.rollback.target import RollbackRequest, previous_versions
from pawl.core.rules import health, outages
from pawl.core.rules.excluded_workers import workers_of
from pawl.core.rules.root_causes import with_diagnosis

AUTOMATIC_ROLLBACK_ACTOR = "policy.metric_checks.on_fail"
"""The name recorded as the approver of an automatic rollback."""
NOT_READY_SECONDS = 90.0
"""Longer than a controller manager needs to become the leader (15 s) and to mark a silent node as
NotReady (--node-monitor-grace-period, 50 s)."""
MAX_FOLLOW_UPS = 10
"""The number of further plans that one approval covers. Each can replace machines, so faults that
keep returning must not prolong a rollback forever."""


async def run_rollback(
    cluster: Cluster,
    run: str,
    rollback_plan: Plan,
    *,
    by: str,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
    follow_ups: int = MAX_FOLLOW_UPS,
) -> RunResult:
    """Abort an upgrade run, record the user `by` as the approver of its rollback plan, execute that
    plan, and return the result.

    `rollback_plan` must come directly from `find_rollback`, never from the journal: it is not
    verified again. `follow_ups` limits the further plans (see `continue_rollback`).
    """
    result = await _execute(cluster, run, rollback_plan, by, progress, stop_listener, probe)
    return await continue_rollback(
        cluster,
        rollback_plan,
        result,
        progress=progress,
        stop_listener=stop_listener,
        probe=probe,
        follow_ups=follow_ups,
    )


async def _execute(
    cluster: Cluster,
    run: str,
    plan: Plan,
    by: str,
    progress: Progress,
    stop_listener: StopListener,
    probe: bool,
) -> RunResult:
    """Abort the upgrade `run`, and approve and execute one plan of its rollback."""
    abort_upgrade_run(cluster, run, by)
    own_plans.remember(cluster, plan)
    approve(cluster, plan, by=by)
    rollback_run = f"{new_run_id(plan, cluster.clock.now())}-rollback"
    return await execute_run(
        cluster, plan, rollback_run, progress=progress, stop_listener=stop_listener, probe=probe
    )


async def continue_rollback(
    cluster: Cluster,
    plan: Plan,
    result: RunResult,
    *,
    progress: Progress,
    stop_listener: StopListener,
    probe: bool,
    follow_ups: int = MAX_FOLLOW_UPS,
) -> RunResult:
    """Plan a rollback's target again, run what its approval covers, and return the last result.

    The approval covers the rest of the rollback after a repair that has helped, and a repair after
    a fault has stopped the rollback.

    Raises:
        Refused: The repair was unnecessary, the rest of the rollback has a blocker, or it needs
            more than `follow_ups` further plans.
    """
    origin = plan.origin
    if origin is None:
        if result.done and plan.is_repair:  # An upgrade has checks that the repair has skipped.
            command = plan.target.command
            progress.on_message(f"The rest of the upgrade needs a new plan:\n    {command}")
        return result
    while rest := await _next_plan(cluster, plan, origin, result, progress):
        if not follow_ups:
            reason = (
                "Components keep failing during this rollback, so pawl starts no further plan by "
                "itself. Find the cause, and then continue the rollback:"
            )
            command = RollbackRequest.for_target(plan.target).command
            raise Refused([f"{reason}\n    {command} --yes"])
        cluster.journal.save_plan(rest)
        progress.on_message(overview.text(rest))
        by = f"the approval of plan {plan.digest[:12]}"
        result = await _execute(cluster, origin.run, rest, by, progress, stop_listener, probe)
        plan, origin, follow_ups = rest, rest.origin or origin, follow_ups - 1
    return result


async def _next_plan(
    cluster: Cluster, plan: Plan, origin: Origin, result: RunResult, progress: Progress
) -> Plan | None:
    """Return the plan with which a rollback continues after `result`, or None if it ends."""
    if origin.snapshot or result.ended is None or result.aborted:
        return None
    if not plan.is_repair:
        return await _plan_after_fault(cluster, plan, origin, result, progress)
    if result.done:
        return await _plan_after_repair(cluster, plan, origin, progress)
    _offer_other_repairs(cluster, plan, result.run, progress)
    return None


def _repairs(plan: Plan) -> list[RepairComponent]:
    return [step.action for step in plan.steps if isinstance(step.action, RepairComponent)]


async def _plan_again(
    cluster: Cluster, history: History, target: Target, origin: Origin
) -> Plan | None:
    if origin.run:
        state = history.state
        try:
            return await plan_for_target(cluster, state, target, origin, is_preview=False)
        except Refused as refused:
            remedies = manual_repair.instructions(state, target)
            raise with_diagnosis(refused, state, remedies) from None
    # The record of the upgrade may have been unreadable until now.
    request = RollbackRequest.for_target(target)
    return (await select_rollback(cluster, history, request, is_preview=False)).plan


async def _plan_after_repair(
    cluster: Cluster, plan: Plan, origin: Origin, progress: Progress
) -> Plan | None:
    """Return the rest of a rollback, or None if nothing is left. See `continue_rollback`."""
    suggested = f"{RollbackRequest.for_target(plan.target).command} --yes"
    progress.on_message(f"Planning the rest. If pawl stops now, run `{suggested}`.")
    history = await _history_after_repair(cluster, plan, progress)
    if unneeded := repair.recovered(_repairs(plan), history.state):
        name, version = unneeded[0].component, unneeded[0].source
        reason = (
            f"{name} {version} works again on {abbreviate([it.host for it in unneeded])}, so the "
            "version is probably not the cause, and the rollback has stopped."
        )
        keep = f"To keep {version}, only check the cluster:\n    pawl status"
        if any(it.runs(history.state) == it.target != it.source for it in _repairs(plan)):
            upgrade = command(t"pawl upgrade {'--etcd' if name == 'etcd' else '--to'} {version}")
            keep = f"To return to {version} everywhere, once it is stable:\n    {upgrade}"
        raise Refused([reason, keep, f"To roll back regardless:\n    {suggested}"])
    repeat = f"Once this is fixed, continue the rollback:\n    {suggested}"
    try:
        rest = await _plan_again(cluster, history, plan.target, origin)
    except Refused as refused:
        raise Refused([*refused.reasons, repeat], refused.blockers) from None
    if rest and rest.is_repair and [s.id for s in rest.steps] == [s.id for s in plan.steps]:
        raise Refused([f"The same components are down again after their repair. {repeat}"])
    return rest


async def _plan_after_fault(
    cluster: Cluster, plan: Plan, origin: Origin, result: RunResult, progress: Progress
) -> Plan | None:
    """Return the repair with which a failed or paused rollback can continue, if there is one."""
    view = read_run_state(cluster.journal, result.run)
    is_paused = view.outcome == "paused" and view.paused_by in PAUSED_BY_FAULT
    if not (is_paused or (view.outcome == "failed" and not view.paused)):
        return None
    try:
        history = await read_history(cluster)
        if not repair.can_repair(history.state, plan.target):
            return None
        rest = await _plan_again(cluster, history, plan.target, origin)
    except PawlError as error:  # The result of the run remains the one to report.
        progress.on_message(f"cannot start a repair: {error}")
        return None
    return rest if rest and rest.is_repair else None


def _offer_other_repairs(cluster: Cluster, plan: Plan, run: str, progress: Progress) -> None:
    """Print the command for the hosts that a failed repair has not reached."""
    view, tried = read_run_state(cluster.journal, run), failed_repairs(cluster, plan.target)
    pending = (s.action for s in plan.steps if not view.step(s.id).done)
    hosts = sorted({it.host for it in pending if isinstance(it, RepairComponent)} - tried)
    if tried and hosts:
        command = RollbackRequest.for_target(plan.target).command
        purpose = f"To try the repair on {abbreviate(hosts)} regardless"
        progress.on_message(f"{purpose}:\n    {command} --yes")


async def _history_after_repair(cluster: Cluster, plan: Plan, progress: Progress) -> History:
    """Read the cluster once it has settled after a repair, or has had the time for that."""
    deadline, reported = cluster.clock.now() + NOT_READY_SECONDS, None
    while True:
        history = await read_history(cluster)
        reason = _unsettled_reason(cluster, plan, history.state)
        if not reason or cluster.clock.now() >= deadline:
            return history
        if reason != reported:
            progress.on_message(f"waiting: {reason}")
            reported = reason
        await cluster.clock.sleep(RETRY_DELAY_SECONDS)


def _unsettled_reason(cluster: Cluster, plan: Plan, state: ClusterState) -> str | None:
    """Return why a plan that is made now would be outdated within seconds, or None."""
    for host in (it.host for it in _repairs(plan) if it.component == "kubelet"):
        for name in (*stacked.static_pods_of(host, state), "kubelet"):
            found = health.assess(state, host, name)
            has_own_fault = found.is_crashing and not outages.lacks_dependency(state, host, name)
            if not (found.works or has_own_fault):  # The new kubelet is still starting it.
                return f"{found}."
    # A worker that failed during the outage is still Ready, and only NotReady ones are skipped.
    names = [w.node for w in workers_of(state) if w.problem and not w.is_dead]
    if names and not is_readable(cluster, state, plan.target):
        return f"node {abbreviate(names)} is Ready, but SSH fails."
    return None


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
