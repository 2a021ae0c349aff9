"""Decides whether an upgrade run starts a step, waits, halts or is complete.

The function is pure and total. For any plan, history and cluster state it returns Start, Wait, Halt
or Done, with a message that an operator can act on. The CLI, the log and the tests all use that
message.

A step is done when all of its dependencies are done and the cluster is in the step's end state
(`action.reached`). The journal is used only for results that the cluster cannot show, such as a
backup, a soak or an approval, and for transient states, such as a completed leadership transfer.

Before a step starts, the safety invariants are checked again, with the step's most disruptive
moment and its end state projected onto the live state. A problem that may resolve itself results in
Wait. A problem that needs an operator, or an unexpected state, results in Halt.
"""

from __future__ import annotations

from msgspec import Struct

from pawl.core.decision import approvals, gate_condition
from pawl.core.decision.rollout import RolloutProgress
from pawl.core.model.actions import (
    AddNode,
    BackupEtcd,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
    PointOfNoReturn,
    RetireNode,
    UpgradeNode,
)
from pawl.core.model.actions.action import Action
from pawl.core.model.actions.checkpoints import Gate
from pawl.core.model.actions.etcd_member import SwapMember
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step, Target
from pawl.core.model.plural import counted
from pawl.core.model.run_state import WAITING, RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.preflight import drift, interrupted, invariants, quorum
from pawl.core.scheduling import scheduling

SNAPSHOT_MAX_AGE_SECONDS = 600.0
"""The maximum age in seconds of the etcd snapshot that is taken before a point of no return. If a
run resumes with an older snapshot and no later step has started, it repeats the point of no
return."""
POLL_SECONDS = 1.0
"""Seconds between polls while a run waits for the cluster."""


class Start(Struct, frozen=True, kw_only=True, tag="start"):
    """The decision to start a step, or to restart it after an interruption."""

    step: Step
    why: str


class Wait(Struct, frozen=True, kw_only=True, tag="wait"):
    """The decision to wait, because no step can start yet.

    `until` is the latest Unix time for the next poll, or None if only an operator or a running step
    can end the wait.
    """

    why: str
    until: float | None = None
    step: str = ""
    unhealthy: bool = False
    """Whether the run is waiting because the cluster is unhealthy."""


class Halt(Struct, frozen=True, kw_only=True, tag="halt"):
    """The decision to stop the run at a safe point. `outcome` is recorded in the journal."""

    why: str
    outcome: str = "paused"


class Done(Struct, frozen=True, kw_only=True, tag="done"):
    why: str


Decision = Start | Wait | Halt | Done


def completed_steps(plan: Plan, view: RunState, state: ClusterState) -> frozenset[str]:
    """Return the IDs of a plan's completed steps. A step is complete if its result is in effect and
    all the steps that it depends on are complete.

    A result that appears early, such as a leader election or a manual member upgrade, does not
    count until the step's dependencies are done. Otherwise the following steps would start too
    early.
    """
    done: set[str] = set()
    expired = _expired_points_of_no_return(plan, view, state.taken_at)
    last_change: dict[str, int] = {}  # Step ID -> latest lasting change up to that step.
    for step in plan.steps:  # `after` refers only to earlier steps.
        before = max((last_change.get(earlier, 0) for earlier in step.after), default=0)
        lasts = step.action.MUST_PERSIST
        last_change[step.id] = max(before, view.step(step.id).number) if lasts else before
        if step.id in expired or not done.issuperset(step.after):
            continue
        if _is_satisfied(step, view, state, before):
            done.add(step.id)
    return frozenset(done)


def _expired_points_of_no_return(plan: Plan, view: RunState, now: float) -> set[str]:
    """Return the IDs of the point-of-no-return steps that must be repeated because the etcd
    snapshot that was taken for them is too old.

    This applies if an earlier runner process passed the point and no later step has started.
    """
    passed = set()
    for step in plan.steps:
        if not isinstance(step.action, PointOfNoReturn):
            continue
        history = view.step(step.id)
        earlier = history.done and history.number <= view.resumed
        # A timestamp at or after this process's start came from a clock that was ahead.
        latest = min(now, view.resumed_at or 0.0)
        fresh = (
            history.ended_at is not None
            and now - SNAPSHOT_MAX_AGE_SECONDS <= history.ended_at < latest
        )
        if earlier and not fresh:
            passed.add(step.id)
    if not passed:
        return passed
    started = (s.after for s in plan.steps if view.step(s.id).attempts or view.step(s.id).done)
    return passed.difference(*started)


def _is_satisfied(step: Step, view: RunState, state: ClusterState, changed: int) -> bool:
    """Return whether a step has achieved its result. The cluster state decides this, and the
    journal is used for results that the cluster state cannot show.

    A soak or approval step must be repeated if it completed before the last change that it guards.
    """
    action, history = step.action, view.step(step.id)
    if action.node in view.quarantined:
        return True
    if isinstance(action, Gate):
        obsolete = action.condition is not None and gate_condition.is_obsolete(
            action.condition, state
        )
        return obsolete or (history.done and history.number > changed)
    reached = action.is_complete(state)
    if not history.done:
        must_run = isinstance(action, ConvergeEtcd)  # Its check has not run yet.
        return reached is True and not must_run and not history.running
    if isinstance(action, ConvergeEtcd):
        return reached is not False
    return not action.MUST_PERSIST or drift.is_still_applied(action, state)


def decide(
    plan: Plan, view: RunState, state: ClusterState, now: float, policy: PolicyConfig
) -> Decision:
    """Return the run's next action, with the reason for it.

    Args:
        plan: The plan that is running.
        view: The run's state, from the journal.
        state: The latest observation of the cluster.
        now: The current Unix time.
        policy: The policy from pawl.yaml.
    """
    if view.aborted:
        return Halt(why=f"Aborted by {view.aborted_by}: {view.aborted}", outcome="aborted")
    done = completed_steps(plan, view, state)
    pending = [s for s in plan.steps if s.id not in done]
    if not pending:
        return Done(why=f"All {len(plan.steps)} steps are done.{_quarantine_summary(view)}")
    if unapproved := approvals.plan_blocker(plan, view, policy):
        return Wait(why=unapproved)
    if view.paused:
        return Halt(why=f"Paused by {view.paused_by}: {view.paused}")
    drifted = drift.detect_drift(plan, pending, state)
    if drifted:
        return Halt(why=drifted)
    startable = [
        s
        for s in pending
        if not view.step(s.id).running and (done.issuperset(s.after) or _half_done(s, view, state))
    ]
    running = [s for s in pending if view.step(s.id).running]
    rollout = None
    if slot := next((s.slot for s in startable if s.slot), None):
        rollout = RolloutProgress(plan, slot.rollout, view, done)
        startable = rollout.admit(startable) or ([] if running else startable[:1])
    if not startable:
        if running:
            return Wait(why=f"{running[0].id} is running.", step=running[0].id)
        return Halt(
            why=f"No step can start: {pending[0].id} depends on a step that is not in the plan."
        )
    projected = state
    for step in running:
        projected = step.action.during(projected)

    def answer(step: Step) -> Start | Wait | Halt:
        if not _half_done(step, view, state):  # A half-done step ignores maintenance windows.
            held = scheduling.step_delay(plan, step, pending, view, now, policy.schedule)
            if held:
                return Halt(why=held.why, outcome=WAITING)
        return _may_start(plan, step, view, state, projected, now, policy, running, rollout)

    decisions = [answer(s) for s in startable]
    starts = [a for a in decisions if isinstance(a, Start)]
    if starts:
        return starts[0]
    halts = [a for a in decisions if isinstance(a, Halt)]
    if halts and not running:
        return halts[0]
    waits = [a for a in decisions if isinstance(a, Wait)]
    if waits:
        return waits[0]
    return Wait(why=f"{halts[0].why} Waiting for {running[0].id} to finish.", step=running[0].id)


def _half_done(step: Step, view: RunState, state: ClusterState) -> bool:
    """Return whether the step was started and left its host out of service.

    Such a step is completed first, even if an earlier step has been reverted since, because nothing
    else may be taken down in the meantime.
    """
    if not view.step(step.id).attempts:
        return False
    return step.action.place in {*_outages(state), *(n.name for n in state.nodes if not n.ready)}


def _quarantine_summary(view: RunState) -> str:
    if not view.quarantined:
        return ""
    reasons = " ".join(f"{node}: {why}" for node, why in sorted(view.quarantined.items()))
    nodes = counted(len(view.quarantined), "node", "remain")
    return f" {nodes} cordoned at the old version. {reasons}"


def _may_start(
    plan: Plan,
    step: Step,
    view: RunState,
    state: ClusterState,
    projected: ClusterState,
    now: float,
    policy: PolicyConfig,
    running: list[Step],
    rollout: RolloutProgress | None,
) -> Start | Wait | Halt:
    history = view.step(step.id)
    if history.failures >= policy.attempts:
        return Halt(
            why=f"{step.id} failed {counted(history.failures, 'time')}. Last error: "
            f"{history.last_failure} Fix the cause, then run `pawl resume`.",
            outcome="failed",
        )
    # A failure time in the future predates a clock correction, so the delay has already passed.
    since = now - (history.failed_at or 0.0)
    if history.failures and 0 <= since < policy.retry_delay:
        return Wait(
            why=f"{step.id} failed ({history.last_failure}) and will be retried, attempt "
            f"{history.failures + 1} of {policy.attempts}.",
            until=now - since + policy.retry_delay,
            step=step.id,
        )
    if unapproved := approvals.step_blocker(plan, step, view):
        return Wait(why=unapproved, step=step.id)
    held = _wait_for_metric_checks(plan, step, view, now, policy, rollout)
    if held:
        return held
    # After a crash, several nodes in progress can be down. They must not block each other.
    busy = [*running, *(rollout.in_progress.values() if rollout else ())]
    problem = _start_blocker(step.action, plan.target, state, projected, busy)
    if state.replaced_by and not _half_done(step, view, state):
        problem = f"machines are being replaced by {state.replaced_by}."
    if problem:
        return _wait_for_recovery(problem, step, view, now, policy)
    if step.id in view.interrupted or history.failures:
        return Start(step=step, why=f"Resuming this unfinished step. {step.why}".strip())
    return Start(step=step, why=step.why)


def _wait_for_metric_checks(
    plan: Plan,
    step: Step,
    view: RunState,
    now: float,
    policy: PolicyConfig,
    rollout: RolloutProgress | None,
) -> Wait | Halt | None:
    """Return a decision to wait or halt if the metric checks do not yet allow the next node to be
    upgraded, otherwise None. The checks must cover the node that freed its slot.

    A failed check has already paused the run. If the checks are still inconclusive after
    `policy.metric_checks.soak_extension`, the run halts so that an operator can decide. Events are
    ordered by sequence number, and the timeout restarts with each runner process, because another
    runner's clock may be wrong.
    """
    gates = view.metric_checks
    if gates is None or not gates.blocking or not isinstance(step.action, AddNode | UpgradeNode):
        return None
    before = [
        view.step(earlier)
        for earlier in step.after
        if isinstance(plan.step(earlier).action, UpgradeNode | RetireNode)
    ]
    completions = rollout.completions if rollout else []
    if rollout and step.slot and step.slot.node not in rollout.in_progress:
        before += completions[: rollout.completions_needed(step.slot)]
    last = max((s for s in before if s.ended_at is not None), key=lambda s: s.number, default=None)
    if last is None or (gates.open and gates.ends >= last.number):
        return None
    if gates.ends < last.number:
        return Wait(
            why=f"{step.id} is waiting for the metric checks of the previous nodes.",
            until=now + POLL_SECONDS,
            step=step.id,
        )
    newest = max([last, *completions], key=lambda s: s.number)
    since = max(newest.ended_at or 0.0, view.resumed_at or 0.0)
    if now - since >= policy.metric_checks.soak_extension:
        return Halt(
            why=f"{step.id} has waited for {now - since:.0f} s, and the metric checks are still "
            f"inconclusive: {gates.why} Review them with `pawl verify`. To continue, run "
            "`pawl resume`.",
        )
    return Wait(
        why=f"{step.id} is waiting for conclusive metric checks: {gates.why}",
        until=now + POLL_SECONDS,
        step=step.id,
    )


def _wait_for_recovery(
    problem: str, step: Step, view: RunState, now: float, policy: PolicyConfig
) -> Wait | Halt:
    """Return a decision to wait for the cluster to recover from a problem, or to halt the run once
    it has waited for `policy.recovery_timeout` seconds."""
    since = view.waiting_since
    if since is not None and now - since >= policy.recovery_timeout:
        return Halt(
            why=f"{step.id} has waited for {now - since:.0f} s: {problem} Fix the cause, then run "
            "`pawl resume`.",
            outcome="failed",
        )
    why = f"{step.id} is waiting: {problem}"
    return Wait(why=why, until=now + POLL_SECONDS, step=step.id, unhealthy=True)


def _start_blocker(
    action: Action,
    target: Target,
    state: ClusterState,
    projected: ClusterState,
    running: list[Step],
) -> str | None:
    """Return the reason why the action cannot start safely now, or None if it can."""
    unread = [
        u
        for u in drift.unread_elsewhere((action, *(s.action for s in running)), state)
        if not interrupted.explained(u, state, target)
    ]
    if unread:
        return f"{unread[0].source} could not be read ({unread[0].why})."
    if action.NON_DISRUPTIVE:
        return None
    if isinstance(action, SwapMember):
        why = quorum.stop_blocker(state, action.host)
        if why:
            return why
    if isinstance(action, BackupEtcd | MoveEtcdLeader | EnableEtcdDowngrade):
        unhealthy = [m.name for m in state.voters if not m.healthy]
        if unhealthy and not isinstance(action, BackupEtcd):
            return f"etcd member {', '.join(unhealthy)} is not healthy."
        if not quorum.has_quorum(state):
            return "etcd has no quorum."
        if alarm := quorum.alarm_blocker(state):
            return alarm
    if action.ON_CONTROL_PLANE:
        why = _control_plane_blocker(action, state)
        if why:
            return why
    if action.node:
        why = _node_blocker(action.node, state, running)
        if why:
            return why
    return next(iter(invariants.broken_by(action, projected)), None)


def _outages(state: ClusterState) -> dict[str, str]:
    """Return a description of the outage on each control plane or etcd host that has one."""
    out: dict[str, str] = {}
    for member in state.voters:
        if not member.healthy:
            out[member.host] = f"etcd member {member.name} is not healthy"
    for server in state.api_servers:
        if not state.is_serving(server.host):
            out[server.host] = f"API server {server.host} is not serving"
    for controller in state.controllers:
        if not controller.healthy:
            out.setdefault(
                controller.host, f"{controller.component} on {controller.host} is not healthy"
            )
    return out


def _control_plane_blocker(action: Action, state: ClusterState) -> str | None:
    """Return the reason why the action's control plane host cannot be taken down, or None.

    Only one host may be out of service at a time, whether for etcd, an API server or a controller.
    If the action's own host is already down, the action may always proceed and complete its work.
    """
    out = _outages(state)
    if not out or action.place in out:
        return None
    return f"{next(iter(out.values()))}, so {action.place} cannot be taken out of service."


def _node_blocker(node: str, state: ClusterState, running: list[Step]) -> str | None:
    """Return a message if `node` cannot be taken out of service because other nodes are not Ready,
    otherwise None."""
    busy = {node, *(s.action.node for s in running)}
    busy |= {s.action.machine for s in running if isinstance(s.action, AddNode)}
    not_ready = [n.name for n in state.nodes if not n.ready and n.name not in busy]
    if not_ready:
        return (
            f"node {', '.join(not_ready)} is not Ready, so {node} cannot be taken out of service."
        )
    return None
