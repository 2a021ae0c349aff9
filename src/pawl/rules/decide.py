"""What to do now: `decide(plan, view, state, now, policy)` -> Start | Wait | Halt | Done.

Total and pure: for any plan, history and observation it answers, and its answer carries a sentence
that a person can act on. The command line, the log and the tests show that very sentence.

A step counts as done when everything before it is, and the cluster says that its end state stands
(`action.reached`). Only what the cluster cannot tell (a backup, a soak, an approval passed) is
taken from the journal, and so is a passing state, such as "the leader is elsewhere", once reached.

Before a start the hard invariants are asserted again, on the live state with the step's worst
moment and its end projected onto it. Trouble that may pass by itself is a Wait; trouble that needs
a person, and anything that fits no known state, is a Halt.
"""

from __future__ import annotations

from msgspec import Struct

from pawl.model.actions import (
    AddNode,
    BackupEtcd,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
    PointOfNoReturn,
    RetireNode,
    SwapNode,
)
from pawl.model.actions.action import Action
from pawl.model.actions.etcd_member import SwapMember
from pawl.model.actions.gates import Gate
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan, Step, Target
from pawl.model.plural import counted
from pawl.model.settings.policy import PolicyConfig
from pawl.rules import approvals, drift, gate_condition, hours, interrupted, invariants, quorum
from pawl.rules.run_view import WAITING, RunView

LONG = 600.0
"""Seconds after which a point of no return that nobody has gone beyond is passed again."""
POLL = 1.0
"""Seconds after which a wait for the cluster is looked at again."""


class Start(Struct, frozen=True, kw_only=True, tag="start"):
    """Begin this step (or begin it again, after an interruption)."""

    step: Step
    why: str


class Wait(Struct, frozen=True, kw_only=True, tag="wait"):
    """Nothing to start now. `until` is when to look again at the latest; None when only a
    person or a running step can end the wait."""

    why: str
    until: float | None = None
    step: str = ""
    trouble: bool = False
    """Whether it is the cluster that is not well enough."""


class Halt(Struct, frozen=True, kw_only=True, tag="halt"):
    """Stop at this safe point. `outcome` is what the journal records."""

    why: str
    outcome: str = "paused"


class Done(Struct, frozen=True, kw_only=True, tag="done"):
    why: str


Decision = Start | Wait | Halt | Done


def finished(plan: Plan, view: RunView, state: ClusterState) -> frozenset[str]:
    """Return the ids of all steps that are done: their result holds, and so do all before them.

    A result that holds before its turn (an election moved the leadership, somebody upgraded a
    member by hand) does not count yet; otherwise the steps after it would begin too early.
    """
    done: set[str] = set()
    again = _passed_long_ago(plan, view, state.taken_at)
    changed: dict[str, int] = {}  # step -> when something lasting was last done, up to it
    for step in plan.steps:  # `after` names only earlier ones
        before = max((changed.get(earlier, 0) for earlier in step.after), default=0)
        lasts = step.action.LASTS
        changed[step.id] = max(before, view.step(step.id).number) if lasts else before
        if step.id in again or not done.issuperset(step.after):
            continue
        if _stands(step, view, state, before):
            done.add(step.id)
    return frozenset(done)


def _passed_long_ago(plan: Plan, view: RunView, now: float) -> set[str]:
    """Return the points of no return that must be passed again because their snapshot is old.

    That is so if an earlier process passed them and nothing after them has begun.
    """
    passed = set()
    for step in plan.steps:
        if not isinstance(step.action, PointOfNoReturn):
            continue
        seen = view.step(step.id)
        earlier = seen.done and seen.number <= view.resumed
        # One as late as the start of this process was later by a clock that was ahead.
        latest = min(now, view.resumed_at or 0.0)
        fresh = seen.ended_at is not None and now - LONG <= seen.ended_at < latest
        if earlier and not fresh:
            passed.add(step.id)
    if not passed:
        return passed
    begun = (s.after for s in plan.steps if view.step(s.id).attempts or view.step(s.id).done)
    return passed.difference(*begun)


def _stands(step: Step, view: RunView, state: ClusterState, changed: int) -> bool:
    """Return whether the step's result holds, by the cluster or else by the journal.

    A gate that was passed before the last change that it guards has to be passed again.
    """
    action, seen = step.action, view.step(step.id)
    if action.node in view.quarantined:
        return True
    if isinstance(action, Gate):
        over = action.guards is not None and gate_condition.over(action.guards, state)
        return over or (seen.done and seen.number > changed)
    answer = action.reached(state)
    if not seen.done:
        asks = isinstance(action, ConvergeEtcd)  # its question is not answered yet
        return answer is True and not asks and not seen.running
    if isinstance(action, ConvergeEtcd):
        return answer is not False
    return not action.LASTS or drift.still_there(action, state)


def decide(
    plan: Plan, view: RunView, state: ClusterState, now: float, policy: PolicyConfig
) -> Decision:
    """Return what to do next, with the reason."""
    if view.aborted:
        return Halt(why=f"Aborted by {view.aborted_by}: {view.aborted}", outcome="aborted")
    done = finished(plan, view, state)
    left = [s for s in plan.steps if s.id not in done]
    if not left:
        return Done(why=f"All {len(plan.steps)} steps are done.{_left_behind(view)}")
    if unapproved := approvals.of_plan(plan, view, policy):
        return Wait(why=unapproved)
    if view.paused:
        return Halt(why=f"Paused by {view.paused_by}: {view.paused}")
    strayed = drift.strayed(plan, left, state)
    if strayed:
        return Halt(why=strayed)
    startable = [
        s
        for s in left
        if not view.step(s.id).running and (done.issuperset(s.after) or _half_done(s, view, state))
    ]
    running = [s for s in left if view.step(s.id).running]
    if not startable:
        if running:
            return Wait(why=f"{running[0].id} is running.", step=running[0].id)
        return Halt(
            why=f"No step can start: {left[0].id} waits for a step that is not in the plan."
        )
    projected = state
    for step in running:
        projected = step.action.during(projected)

    def answer(step: Step) -> Start | Wait | Halt:
        if not _half_done(step, view, state):  # else it is finished whatever the hour
            held = hours.step_held(plan, step, left, view, now, policy.schedule)
            if held:
                return Halt(why=held.why, outcome=WAITING)
        return _may_start(plan, step, view, state, projected, now, policy, running)

    answers = [answer(s) for s in startable]
    starts = [a for a in answers if isinstance(a, Start)]
    if starts:
        return starts[0]
    halts = [a for a in answers if isinstance(a, Halt)]
    if halts and not running:
        return halts[0]
    waits = [a for a in answers if isinstance(a, Wait)]
    if waits:
        return waits[0]
    return Wait(why=f"{halts[0].why} First {running[0].id} ends.", step=running[0].id)


def _half_done(step: Step, view: RunView, state: ClusterState) -> bool:
    """Return whether the step was begun in its turn and left its machine out of service.

    Such a step is finished first, even if somebody has undone an earlier one: nothing else may be
    taken down meanwhile.
    """
    if not view.step(step.id).attempts:
        return False
    return step.action.place in {*_out(state), *(n.name for n in state.nodes if not n.ready)}


def _left_behind(view: RunView) -> str:
    if not view.quarantined:
        return ""
    told = " ".join(f"{node}: {why}" for node, why in sorted(view.quarantined.items()))
    return f" {counted(len(view.quarantined), 'node', 'stay')} behind, closed and old. {told}"


def _may_start(
    plan: Plan,
    step: Step,
    view: RunView,
    state: ClusterState,
    projected: ClusterState,
    now: float,
    policy: PolicyConfig,
    running: list[Step],
) -> Start | Wait | Halt:
    seen = view.step(step.id)
    if seen.failures >= policy.attempts:
        return Halt(
            why=f"{step.id} failed {counted(seen.failures, 'time')}, the last time because: "
            f"{seen.last_failure} Fix that, then: pawl resume.",
            outcome="failed",
        )
    # A failure of later than now was written before the clock was set back: it is long over.
    since = now - (seen.failed_at or 0.0)
    if seen.failures and 0 <= since < policy.retry_delay:
        return Wait(
            why=f"{step.id} failed ({seen.last_failure}) and is tried again, "
            f"{seen.failures + 1} of {policy.attempts}.",
            until=now - since + policy.retry_delay,
            step=step.id,
        )
    if unapproved := approvals.of_step(plan, step, view):
        return Wait(why=unapproved, step=step.id)
    held = _held_by_gates(plan, step, view, now, policy)
    if held:
        return held
    trouble = _trouble(step.action, plan.target, state, projected, running)
    if state.replaced_by and not _half_done(step, view, state):
        trouble = f"machines are being replaced by {state.replaced_by}."
    if trouble:
        return _patiently(trouble, step, view, now, policy)
    if step.id in view.interrupted or seen.failures:
        return Start(step=step, why=f"It was begun before and is not finished. {step.why}".strip())
    return Start(step=step, why=step.why)


def _held_by_gates(
    plan: Plan, step: Step, view: RunView, now: float, policy: PolicyConfig
) -> Wait | Halt | None:
    """Return why the next batch of nodes must wait for the gates, or None.

    A failed gate has paused the run already. If the gates cannot tell within
    `policy.gates.soak_extension`, the run halts and a person decides. What came first is told by
    numbers, and patience begins anew with each process: another machine's clock may be off.
    """
    gates = view.gates
    if gates is None or not gates.blocking or not isinstance(step.action, AddNode | SwapNode):
        return None
    before = [
        view.step(earlier)
        for earlier in step.after
        if isinstance(plan.step(earlier).action, SwapNode | RetireNode)
    ]
    last = max((s for s in before if s.ended_at is not None), key=lambda s: s.number, default=None)
    if last is None or (gates.open and gates.ends >= last.number):
        return None
    if gates.ends < last.number:
        return Wait(
            why=f"{step.id} waits for the gates to be judged after the last nodes.",
            until=now + POLL,
            step=step.id,
        )
    since = max(last.ended_at or 0.0, view.resumed_at or 0.0)
    if now - since >= policy.gates.soak_extension:
        return Halt(
            why=f"{step.id} has waited for {now - since:.0f} s, and the gates cannot tell: "
            f"{gates.why} Look with `pawl verify`; if all is well, go on with: pawl resume.",
        )
    return Wait(
        why=f"{step.id} waits, the gates cannot tell yet: {gates.why}",
        until=now + POLL,
        step=step.id,
    )


def _patiently(
    trouble: str, step: Step, view: RunView, now: float, policy: PolicyConfig
) -> Wait | Halt:
    """Return a Wait for trouble that may pass, and a Halt after `policy.recovery_timeout`
    seconds."""
    since = view.waiting_since
    if since is not None and now - since >= policy.recovery_timeout:
        return Halt(
            why=f"{step.id} has waited for {now - since:.0f} s: {trouble} Fix that, then: "
            "pawl resume.",
            outcome="failed",
        )
    return Wait(why=f"{step.id} waits: {trouble}", until=now + POLL, step=step.id, trouble=True)


def _trouble(
    action: Action,
    target: Target,
    state: ClusterState,
    projected: ClusterState,
    running: list[Step],
) -> str:
    """Return why the action must not begin in this state; "" if it may."""
    unread = [
        u
        for u in drift.unread_elsewhere((action, *(s.action for s in running)), state)
        if not interrupted.explained(u, state, target)
    ]
    if unread:
        return f"{unread[0].source} could not be read ({unread[0].why})."
    if action.ALWAYS:
        return ""
    if isinstance(action, SwapMember):
        why = quorum.why_not_stop(state, action.host)
        if why:
            return why
    if isinstance(action, BackupEtcd | MoveEtcdLeader | EnableEtcdDowngrade):
        sick = [m.name for m in state.voters if not m.healthy]
        if sick and not isinstance(action, BackupEtcd):
            return f"etcd member {', '.join(sick)} is not healthy."
        if not quorum.kept(state):
            return "etcd has no quorum."
        if alarm := quorum.alarmed(state):
            return alarm
    if action.ON_CONTROL_PLANE:
        why = _elsewhere(action, state)
        if why:
            return why
    if action.node:
        why = _node_trouble(action.node, state, running)
        if why:
            return why
    return next(iter(invariants.broken_by(action, projected)), "")


def _out(state: ClusterState) -> dict[str, str]:
    """Return the control-plane machines with something out of service, and what it is."""
    out: dict[str, str] = {}
    for member in state.voters:
        if not member.healthy:
            out[member.host] = f"etcd member {member.name} is not healthy"
    for server in state.api_servers:
        if not state.serves(server.host):
            out[server.host] = f"API server {server.host} does not serve"
    for controller in state.controllers:
        if not controller.healthy:
            out.setdefault(
                controller.host, f"{controller.component} on {controller.host} is not healthy"
            )
    return out


def _elsewhere(action: Action, state: ClusterState) -> str:
    """Return why no further control-plane machine may be taken out; "" if one may.

    Only one may be out of service at a time, be it for etcd, an API server or a controller. A
    machine that this very action left unfinished does not count, and is finished whatever else is
    wrong.
    """
    out = _out(state)
    if not out or action.place in out:
        return ""
    return f"{next(iter(out.values()))}; {action.place} must not be taken out as well."


def _node_trouble(node: str, state: ClusterState, running: list[Step]) -> str:
    """Return which node is not Ready, so that no other may go; "" if all are Ready."""
    busy = {node, *(s.action.node for s in running)}
    sick = [n.name for n in state.nodes if not n.ready and n.name not in busy]
    if sick:
        return f"node {', '.join(sick)} is not Ready; {node} must not go as well."
    return ""
