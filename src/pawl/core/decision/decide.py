"""Decides whether an upgrade run starts a step, waits, halts or is complete.

The function is pure and total. For any plan, history and cluster state it returns Start, Wait, Halt
or Done, with a message that an operator can act on. The CLI, the log and the tests all use that
message.

A step is done when all of its dependencies are done and the cluster is in the step's end state
(`action.is_complete`). The journal is used only for results that the cluster cannot show, such as a
backup, a soak or an approval, and for transient states, such as a completed leadership transfer.

Before a step starts, the safety invariants are checked again, with the step's most disruptive
moment and its end state projected onto the live state. A problem that may resolve itself results in
Wait. A problem that needs an operator, or an unexpected state, results in Halt.
"""

from msgspec import Struct

from pawl.core.decision import approvals, dead_workers
from pawl.core.decision.completion import Completion
from pawl.core.decision.rollout import RolloutProgress, admit_staging
from pawl.core.model.actions import (
    BackupEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
    ReplaceMachine,
    StageBinaries,
    UpgradeNode,
)
from pawl.core.model.actions.action import Action
from pawl.core.model.actions.control_plane_node import included_members
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.actions.etcd_member import EtcdMemberAction
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step, Target
from pawl.core.model.plural import counted
from pawl.core.model.run_state import WAITING, RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.version import Version
from pawl.core.rules import diagnosis, drift, health, interrupted, invariants, quorum
from pawl.core.scheduling import scheduling

MAX_ATTEMPTS = 3
"""The number of times that a step may fail before the run halts."""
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
    approval: str = ""
    """The name of the approval that `step` is waiting for, if any."""
    limit: str = ""
    """A description of the concurrency limit that delays the next step, if any."""


class Halt(Struct, frozen=True, kw_only=True, tag="halt"):
    """The decision to stop the run at a safe point. `outcome` is recorded in the journal."""

    why: str
    outcome: str = "paused"


class Done(Struct, frozen=True, kw_only=True, tag="done"):
    why: str


Decision = Start | Wait | Halt | Done


def decide(
    plan: Plan,
    view: RunState,
    state: ClusterState,
    now: float,
    policy: PolicyConfig,
    completion: Completion | None = None,
) -> Decision:
    """Return the run's next action, with the reason for it.

    Args:
        plan: The plan that is running.
        view: The run's state, from the journal.
        state: The latest observation of the cluster.
        now: The current Unix time.
        policy: The policy from pawl.yaml.
        completion: A cache that the calls for one plan share. It does not affect the result.
    """
    if view.aborted:
        return Halt(why=f"Aborted by {view.aborted_by}: {view.aborted}", outcome="aborted")
    completion = (completion or Completion(plan)).update(view, state)
    pending = completion.pending.values()
    if not pending and plan.is_repair:
        return Done(why="The repair is done. The other components are unchanged.")
    if not pending:
        return Done(why=f"All {len(plan.steps)} steps are done.{_quarantine_summary(view)}")
    if unapproved := approvals.plan_blocker(plan, view, policy):
        return Wait(why=unapproved)
    if view.paused:
        return Halt(why=f"Paused by {view.paused_by}: {view.paused}")
    drifted = completion.drift_reason(state)
    if drifted:
        return Halt(why=drifted)
    running = [s for s in completion.in_order(completion.attempted) if view.step(s.id).running]
    running_ids = {s.id for s in running}
    stopped = completion.attempted - running_ids
    half_done = {s for s in stopped if _half_done(plan.step(s), view, state)}
    startable = completion.in_order((completion.ready - running_ids) | half_done)
    excluded = dead_workers.exclusion(plan, view, state, policy)
    state = excluded.apply(state)
    for worker in (w for w in excluded.unavailable if w.host not in view.skipped_hosts):
        others = [s for s in startable if not dead_workers.needs(s, worker)]
        if startable and not others:
            why = (
                f"Node {worker.node} {worker.problem}. pawl skips it unless it recovers within "
                f"{policy.recovery_timeout:.0f} s."
            )
            return Wait(why=why, until=now + POLL_SECONDS, step=startable[0].id)
        startable = others
    rollout, limit = None, ""
    if slot := next((s.slot for s in startable if s.slot), None):
        rollout = RolloutProgress(slot.rollout, completion)
        startable = rollout.admit(startable) or ([] if running else startable[:1])
        limit = rollout.limit
    if startable:
        startable, limit = admit_staging(startable, running)
    if not startable:
        if running:
            return Wait(why=f"{running[0].id} is running.", step=running[0].id, limit=limit)
        first = next(iter(pending)).id
        return Halt(why=f"No step can start: {first} depends on a step that is not in the plan.")

    def answer(step: Step) -> Start | Wait | Halt:
        if not _half_done(step, view, state):  # A half-done step ignores maintenance windows.
            held = scheduling.step_delay(plan, step, pending, view, now, policy.schedule)
            if held:
                return Halt(why=held.why, outcome=WAITING)
        return _may_start(plan, step, view, state, now, policy, running, rollout)

    decisions: list[Wait | Halt] = []
    is_recovering = False
    for step in sorted(startable, key=lambda s: _start_order(s, state)):
        is_staging = isinstance(step.action, StageBinaries) and not step.slot
        if is_staging and is_recovering:
            continue  # Staging would delay the retry or the cleanup of another step.
        if isinstance(decision := answer(step), Start):
            return decision
        if not is_staging:
            is_recovering |= isinstance(decision, Halt) or not decision.approval
        elif restart := next((s.id for s in running if s.action.on_control_plane), ""):
            decision = Wait(why=f"{restart} is running.", step=restart)  # An outage is expected.
        decisions.append(decision)
    halts = [a for a in decisions if isinstance(a, Halt)]
    if halts and not running:
        return halts[0]
    waits = [a for a in decisions if isinstance(a, Wait)]
    if waits:
        return waits[0]
    return Wait(why=f"{halts[0].why} Waiting for {running[0].id} to finish.", step=running[0].id)


def _start_order(step: Step, state: ClusterState) -> int:
    """Return a sort key that puts staging last. Workers come before the other hosts, because their
    staging can overlap with a restart."""
    if not isinstance(step.action, StageBinaries):
        return 0
    return 1 if step.action.is_on_worker(state) else 2


def _half_done(step: Step, view: RunState, state: ClusterState) -> bool:
    """Return whether the step was started and left its host out of service.

    Such a step is completed first, even if an earlier step has been reverted since, because nothing
    else may be taken down in the meantime.
    """
    if not view.step(step.id).attempts:
        return False
    hosts = {host for host, _ in _outages(state)} | {n.name for n in state.nodes if not n.ready}
    return step.action.location in hosts


def _quarantine_summary(view: RunState) -> str:
    if not view.quarantined:
        return ""
    reasons = " ".join(f"{node}: {why}" for node, why in sorted(view.quarantined.items()))
    if view.skipped_hosts:
        return f" pawl skipped {counted(len(view.quarantined), 'node')}. {reasons}"
    nodes = counted(len(view.quarantined), "node", "remain")
    return f" {nodes} cordoned at the old version. {reasons}"


def _may_start(
    plan: Plan,
    step: Step,
    view: RunState,
    state: ClusterState,
    now: float,
    policy: PolicyConfig,
    running: list[Step],
    rollout: RolloutProgress | None,
) -> Start | Wait | Halt:
    history = view.step(step.id)
    if history.failures >= MAX_ATTEMPTS:
        return Halt(
            why=f"{step.id} failed {counted(history.failures, 'time')}. Last error: "
            f"{history.last_failure.rstrip('.')}. Fix the cause, then run `pawl run`.",
            outcome="failed",
        )
    # A failure time in the future predates a clock correction, so the delay has already passed.
    since = now - (history.failed_at or 0.0)
    if history.failures and 0 <= since < policy.retry_delay:
        return Wait(
            why=f"{step.id} failed ({history.last_failure}) and will be retried, attempt "
            f"{history.failures + 1} of {MAX_ATTEMPTS}.",
            until=now - since + policy.retry_delay,
            step=step.id,
        )
    if unapproved := approvals.step_blocker(plan, step, view):
        return Wait(why=unapproved, step=step.id, approval=step.approval)
    held = _wait_for_metric_checks(plan, step, view, now, policy, rollout)
    if held:
        return held
    # After a crash, several nodes in progress can be down. They must not block each other.
    busy = [*running, *(rollout.in_progress.values() if rollout else ())]
    problem = _start_blocker(step.action, plan.target, state, running, busy)
    if plan.is_repair:
        problem = (
            None  # The cluster stays unhealthy until the last step. The gate checks each stop.
        )
    elif isinstance(step.action, ReplaceMachine) and _continues_replacement(step, state):
        problem = None  # The step expects its machines to be down, and makes its own checks.
    elif not _half_done(step, view, state):
        problems = (p for g in state.groups for p in g.problems if p.kind == "rollout-active")
        problem = next((f"{p.message} {p.remedy}" for p in problems), problem)
    if problem:
        return _wait_for_recovery(problem, step, view, now, policy)
    if step.id in view.interrupted or history.failures:
        return Start(step=step, why=f"Resuming this unfinished step. {step.why}".strip())
    return Start(step=step, why=step.why)


def _continues_replacement(step: Step, state: ClusterState) -> bool:
    return any(r.step == step.id for p in state.progress for r in p.replacements)


def _upgrades_node(action: Action) -> bool:
    return isinstance(action, UpgradeNode | ReplaceMachine) and bool(action.node)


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
    if gates and gates.unaccepted:  # The next evaluation clears them, or pauses the run again.
        why = f"{step.id} is waiting for another evaluation of the failed metric checks."
        return Wait(why=why, until=now + POLL_SECONDS, step=step.id)
    if gates is None or not gates.blocking or not _upgrades_node(step.action):
        return None
    before = [
        view.step(earlier) for earlier in step.after if _upgrades_node(plan.step(earlier).action)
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
            "`pawl run`.",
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
            "`pawl run`.",
            outcome="failed",
        )
    why = f"{step.id} is waiting: {problem}"
    return Wait(why=why, until=now + POLL_SECONDS, step=step.id, unhealthy=True)


def _start_blocker(
    action: Action,
    target: Target,
    state: ClusterState,
    running: list[Step],
    busy: list[Step],
) -> str | None:
    """Return the reason why the action cannot start safely now, or None if it can. `busy` has the
    `running` steps and the other steps whose nodes may be down."""
    unread = [
        u
        for u in drift.unread_elsewhere((action, *(s.action for s in busy)), state)
        if not interrupted.explained(u, state, target)
    ]
    if unread:
        why = diagnosis.crash_loop(state)
        return f"{why or ''} {unread[0].source} could not be read ({unread[0].why}).".lstrip()
    if action.NON_DISRUPTIVE:
        return None
    if isinstance(action, EtcdMemberAction) or included_members(action):
        why = quorum.stop_blocker(state, action.host)
        if why:
            return why
    if isinstance(action, BackupEtcd | MoveEtcdLeader | EnableEtcdDowngrade):
        for member in (health.assess(state, m.host, "etcd") for m in state.voters):
            if not member.works and not isinstance(action, BackupEtcd):
                return f"{member}."
        if not quorum.has_quorum(state):
            return "etcd has no quorum."
        if alarm := quorum.alarm_blocker(state):
            return alarm
    if action.on_control_plane or action.maintenance.components:
        why = _control_plane_blocker(action, target, state)
        if why:
            return why
    elif why := diagnosis.crash_loop(state, everywhere=True):
        return why  # No pod would be replaced.
    if action.node and not _reverts_failed_node(action, state):
        why = _node_blocker(action.node, state, busy)
        if why:
            return why
    for step in running:
        state = step.action.during(state)
    return next(iter(invariants.broken_by(action, state)), None)


def _outages(state: ClusterState) -> dict[tuple[str, str], str]:
    """Describe each control plane component that cannot be relied on, by host and name."""
    learners = {(m.host, "etcd") for m in state.members if m.learner}
    out = {}
    for each in health.control_plane(state):
        key = each.host, each.component
        if not each.is_reliable and key not in learners:
            out[key] = str(each)
        elif each.component == health.API_SERVER and not state.is_serving(each.host):
            out[key] = f"{each.subject} is not serving"
    return out


def _control_plane_blocker(action: Action, target: Target, state: ClusterState) -> str | None:
    """Return the reason why the action's control plane host cannot be taken down, or None.

    Only one host may be out of service at a time, whether for etcd, an API server or a controller.
    A component's outage excuses its own stop, but not that of its neighbors on the host.
    """
    host, out = action.location, _outages(state)
    if not out or host in interrupted.unfinished_hosts(state, target):
        return None  # Only this action can return a half-changed host to service.
    during = action.during(state)
    names = (health.API_SERVER, "etcd", *CONTROLLERS)
    stopped = {(host, name) for name in names if during.installed(host, name).stopped_by_pawl}
    own = {key for key in out if key[0] == host}
    is_target = own if action.REMOVES_MACHINE else own & stopped
    if is_target and stopped <= own:
        return None
    takes_whole_host = bool(action.node or action.maintenance.components)
    if own == out.keys() and (is_target or takes_whole_host):
        return None
    reason = next((why for key, why in out.items() if key not in own), next(iter(out.values())))
    return f"{reason}, so {host} cannot be taken out of service."


def _reverts_failed_node(action: Action, state: ClusterState) -> bool:
    """Return whether the action rolls back a NotReady node, which removes no capacity."""
    node = state.node(action.node)
    if not isinstance(action, UpgradeNode | ReplaceMachine) or node is None or node.ready:
        return False
    return bool(action.source) and Version.parse(action.target) < Version.parse(action.source)


def _node_blocker(node: str, state: ClusterState, running: list[Step]) -> str | None:
    """Return a message if `node` cannot be taken out of service because other nodes are not Ready,
    otherwise None."""
    busy = {node, *(s.action.node for s in running)}
    busy |= machines.in_replacement(state) | interrupted.skewed_nodes(state)
    not_ready = [n.name for n in state.nodes if not n.ready and n.name not in busy]
    if not_ready:
        return (
            f"node {', '.join(not_ready)} is not Ready, so {node} cannot be taken out of service."
        )
    return None
