"""Derives the state of a cluster from its journal and from the process that runs its plan.

`cluster_status` is the only source of that state. The web UI with its actions and metrics,
notifications, `pawl runs` and `pawl status` display its result, and decide nothing themselves.
"""

from typing import Literal, get_args

import msgspec
from msgspec.structs import replace

from pawl.core.decision import approvals
from pawl.core.decision.activity import MAX_STEPS
from pawl.core.decision.rehearsal_policy import rehearsal_blocker
from pawl.core.model.commands import command, suggestion
from pawl.core.model.events import PlanCanceled, StopObserved
from pawl.core.model.holder import describe_holder
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.run_state import ENDED, GATES, STARTING, SUPERSEDED, RunState, resume_command
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.scheduling import scheduling

Kind = Literal[
    "failed",
    "stopped",
    "paused",
    "aborted",
    "approval",
    "approved",
    "rolled-back",
    "problems",
    "mixed",
    "aborting",
    "pausing",
    "starting",
    "running",
    "waiting",
    "idle",
    "done",
]
KINDS: tuple[Kind, ...] = get_args(Kind)
"""The states of a cluster, most urgent first."""
BLOCKED: tuple[Kind, ...] = ("failed", "stopped", "paused", "approval", "approved")
"""The states in which a plan makes no progress without an operator."""
ACTIVE: tuple[Kind, ...] = ("aborting", "pausing", "starting", "running")
"""The states in which a process is working on the cluster."""
COMPLETED: tuple[Kind, ...] = ("rolled-back", "problems", "mixed", "done")
"""The states after a run that has completed all its steps."""
Action = Literal["run", "run-now", "pause", "resume", "accept", "abort", "cancel"]
START_TIMEOUT = 600.0
"""Seconds for which a run may be ready before a job that pawl cannot see counts as missing. This
allows for a cron job that calls `pawl run --no-wait` every few minutes."""
_KUBERNETES = {
    "kube-apiserver": "API servers",
    "kube-controller-manager": "controller managers",
    "kube-scheduler": "schedulers",
    "kubelet": "kubelets",
}


class Runner(msgspec.Struct, frozen=True, kw_only=True):
    """The process that is responsible for a plan.

    Attributes:
        presence: "executing" if it executes the run, and "waiting" if it is alive and will start or
            continue the run. "expected" is a job that cannot be seen, such as a cron job or one on
            another runner of a shared database.
        error: Why the last process exited before it could start, continue or evaluate the run.
    """

    presence: Literal["none", "expected", "waiting", "executing"] = "none"
    error: str = ""


class ClusterFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that determines the state of a cluster, apart from the time and the policy.

    Attributes:
        latest: The latest run. The steps of a run that has ended may be missing.
        stop: What pawl observed when that run last stopped, unless it has continued since.
        plan: The plan that is running or will run next, if it exists and can be read.
        view: The state of that plan's run, which may have only approvals. Otherwise, `latest`.
        canceled: The cancellation of the newest plan, if no plan will run.
        successor: The digest of a newer, approved plan that a process keeps from being the next.
        changed_at: The Unix time of the latest approval, request or event of the run.
    """

    latest: RunState = RunState()
    stop: StopObserved | None = None
    plan: Plan | None = None
    view: RunState = RunState()
    runner: Runner = Runner()
    canceled: PlanCanceled | None = None
    successor: str = ""
    changed_at: float = 0.0


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one cluster.

    Attributes:
        why: What is happening, or the reason why nothing is.
        concerns: A sentence for each problem that the latest run has left, and for a `successor`.
        command: The next command, if an operator has to act.
        actions: What an operator can do now, most likely action first.
        done: The number of completed steps. Like `steps`, it is 0 for a run that has ended.
    """

    kind: Kind
    why: str
    concerns: tuple[str, ...] = ()
    needs_attention: bool = False
    command: str = ""
    actions: tuple[Action, ...] = ()
    plan: str = ""
    run: str = ""
    is_rollback: bool = False
    pending_approvals: tuple[str, ...] = ()
    done: int = 0
    steps: int = 0


def cluster_status(facts: ClusterFacts, now: float, policy: PolicyConfig) -> ClusterStatus:
    """Return the state of a cluster at the Unix time `now`."""
    plan, view = facts.plan, facts.view
    if plan is None and (not view.run or view.outcome in ENDED):
        status = _without_plan(facts)
    else:
        pending = approvals.missing(plan, view, policy) if plan and not view.aborted else {}
        status = _with_plan(facts, pending, now, policy)
        steps = plan.steps if plan else ()
        status = replace(
            status,
            plan=plan.digest if plan else view.plan,
            run=view.run,
            is_rollback=plan.is_rollback if plan else view.is_rollback,
            pending_approvals=tuple(pending) if status.kind not in ("failed", "aborting") else (),
            done=sum(view.step(step.id).done for step in steps),
            steps=len(steps),
        )
    concerns = () if status.kind in ACTIVE else _concerns(facts)
    # `pawl approve RUN` accepts what a run has left, so that no cluster needs attention forever.
    is_accepted = facts.latest.approved(facts.latest.plan, facts.latest.run)
    has_leftovers = bool(concerns) or status.kind in ("rolled-back", "problems")
    needs_attention = status.kind in BLOCKED or (has_leftovers and not is_accepted)
    if facts.successor and status.kind not in ACTIVE:
        concerns, needs_attention = (*concerns, _successor_concern(facts)), True
    return replace(status, concerns=concerns, needs_attention=needs_attention)


def unreadable(why: str) -> ClusterStatus:
    """Return the state of a cluster whose configuration or journal cannot be used."""
    return ClusterStatus(kind="stopped", why=why, needs_attention=True)


def accept_command(run: str) -> str:
    """Return the command with which an operator accepts the problems of a run."""
    return command(t"pawl approve {run} --reason REASON")


def _without_plan(facts: ClusterFacts) -> ClusterStatus:
    """Return the state of a cluster that has no unfinished run, and no plan that will run."""
    view = facts.latest
    if not view.run:
        why, canceled = "No plan exists.", facts.canceled
        if canceled:
            why = f"Plan {canceled.digest[:8]} was canceled by {canceled.by}: {canceled.why}"
        return ClusterStatus(kind="idle", why=why, command="pawl plan --to VERSION")
    kind: Kind = "done"
    why, suggested = view.verdict or view.outcome_why, ""
    if view.outcome == "aborted":
        kind, suggested = "aborted", "pawl status"
    elif facts.runner.presence == "executing":
        kind, why = "running", "All steps are done. The final checks are running."
    elif view.has_problems:
        kind, suggested = "problems", command(t"pawl report {view.run}")
    elif facts.runner.error and facts.stop and not view.verdict:  # Old runs have neither record.
        kind, suggested = "problems", command(t"pawl report {view.run}")
        why = f"All steps are done, but the run has no verdict. {facts.runner.error}"
    elif view.is_rollback:
        kind, why = "rolled-back", view.verdict or "The upgrade was rolled back."
    elif _mixed_versions(facts.stop):
        kind, suggested = "mixed", "pawl status"
    return ClusterStatus(
        kind=kind,
        why=why,
        command=suggested,
        plan=view.plan,
        run=view.run,
        is_rollback=view.is_rollback,
    )


def _with_plan(
    facts: ClusterFacts, pending: dict[str, str], now: float, policy: PolicyConfig
) -> ClusterStatus:
    """Return the state of a cluster whose plan has not started, or whose run is unfinished."""
    plan, view, presence = facts.plan, facts.view, facts.runner.presence
    is_alive = presence in ("executing", "waiting")
    end: Action = "abort" if view.run else "cancel"
    command = resume_command(view.run or (plan.digest[:12] if plan else ""))
    if view.aborted:
        return _aborting(facts)
    if isinstance(plan, ForeignPlan) and not is_alive:
        return ClusterStatus(kind="stopped", why=plan.refusal(view.run), actions=(end,))
    if view.paused and presence == "executing":
        why = f"The run stops at its next safe point. Requested by {view.paused_by}: {view.paused}"
        if _rolls_back_by_itself(view, policy):  # An operator's pause prevents that.
            why += "\npawl then rolls back the nodes, unless you pause the run now."
            return ClusterStatus(kind="pausing", why=why, actions=("pause", end))
        return ClusterStatus(kind="pausing", why=why, actions=(end,))
    if halted := _halted(plan, view):
        return replace(halted, command=command)
    if plan and pending and (presence != "none" or view.outcome == "paused" or not view.run):
        actions: tuple[Action, ...] = ("pause", end) if presence == "executing" else (end,)
        return replace(_awaiting_approval(plan, view, pending, policy), actions=actions)
    if presence == "executing":
        return ClusterStatus(kind="running", why=_progress(plan, view), actions=("pause", end))
    return _without_execution(facts, command, end, now, policy)


def _rolls_back_by_itself(view: RunState, policy: PolicyConfig) -> bool:
    has_failed = view.paused_by == GATES and bool(view.metric_checks and view.metric_checks.failed)
    return has_failed and policy.metric_checks.on_fail == "roll-back-nodes"


def _aborting(facts: ClusterFacts) -> ClusterStatus:
    view = facts.view
    request = f"Aborted by {view.aborted_by}: {view.aborted}"
    if facts.runner.presence in ("executing", "waiting"):
        why = f"The run stops at its next safe point, and reverts its temporary changes. {request}"
        return ClusterStatus(kind="aborting", why=why)
    cause = view.outcome_why if view.outcome == "failed" else request
    return ClusterStatus(
        kind="failed" if view.outcome == "failed" else "stopped",
        why=f"The abort is incomplete, and no process is completing it. "
        f"{facts.runner.error or cause}",
        command=resume_command(view.run, aborted=True),
        actions=("abort",),
    )


def _halted(plan: Plan | None, view: RunState) -> ClusterStatus | None:
    """Return the state of a run that continues only after an operator has resumed it, or None."""
    if view.outcome == "failed":
        return ClusterStatus(kind="failed", why=view.outcome_why, actions=("resume", "abort"))
    if not view.paused and (view.outcome != "paused" or _stopped_for_approval(plan, view)):
        return None
    why = f"Paused by {view.paused_by}: {view.paused}"
    actions: tuple[Action, ...] = ("resume", "abort")
    if view.unaccepted_regressions:
        actions = ("resume", "accept", "abort")
    return ClusterStatus(
        kind="paused", why=view.outcome_why if view.outcome == "paused" else why, actions=actions
    )


def _stopped_for_approval(plan: Plan | None, view: RunState) -> bool:
    return plan is not None and approvals.stopped_for_approval(plan, view)


def _awaiting_approval(
    plan: Plan, view: RunState, pending: dict[str, str], policy: PolicyConfig
) -> ClusterStatus:
    name, suggested = next(iter(pending)), command(t"pawl approve {plan.digest[:12]}")
    if name != "plan":
        step = next(step for step in plan.steps if step.approval == name)
        why, suggested = approvals.approval_reason(step), f"{suggested} {name}"
    elif blocker := rehearsal_blocker(plan, view, policy):
        why = blocker
    else:
        why = f"The {'rollback' if plan.is_rollback else 'plan'} needs an approval."
    return ClusterStatus(kind="approval", why=why, command=suggested)


def _without_execution(
    facts: ClusterFacts, command: str, end: Action, now: float, policy: PolicyConfig
) -> ClusterStatus:
    """Return the state of a plan that may run, but that no process is executing."""
    plan, view, runner = facts.plan, facts.view, facts.runner
    held = scheduling.run_delay(plan, view, now, policy.schedule) if plan else None
    start: tuple[Action, ...] = ("run", "run-now", end) if held else ("run", end)
    if held and held.until is None:
        return ClusterStatus(kind="stopped", why=held.why, actions=("run-now", end))
    if held and runner.presence == "expected":
        why = f"{held.why}\nIt depends on a job that calls `pawl run`: no local process is waiting."
        return ClusterStatus(kind="waiting", why=why, actions=start)
    if held and runner.presence != "none":
        return ClusterStatus(kind="waiting", why=held.why, actions=("run-now", end))
    if runner.presence == "waiting":
        why = f"A pawl process is preparing to {'continue' if view.run else 'start'} the run."
        return ClusterStatus(kind="starting", why=why, actions=("pause", end) if view.run else ())
    kind: Kind = "stopped"
    if runner.presence == "expected":
        if not _is_overdue(facts, now, policy):
            why = "The run is ready, and the job that waited for it should pick it up."
            return ClusterStatus(kind="waiting", why=why, actions=start)
        why = "The run has been ready for a while, but no process has picked it up."
    elif runner.error:
        verb = "continued" if view.run else "started"
        why = f"The pawl process exited before the run {verb}: {runner.error}"
    elif not view.run:
        kind = "approved"
        what = "rollback" if plan and plan.is_rollback else "plan"
        why = f"The {what} is approved, but no operator has started it."
        why += " It will not start by itself when its window opens." if held else ""
    elif view.outcome == "interrupted":
        why = view.outcome_why
    elif _stopped_for_approval(plan, view):
        why = "The run has its approval, but no process is continuing it."
    else:
        last = describe_holder(view.operator)
        why = f"No local pawl process is running it; it was last run by {last}."
    return ClusterStatus(kind=kind, why=why, command=command, actions=start)


def _is_overdue(facts: ClusterFacts, now: float, policy: PolicyConfig) -> bool:
    """Return whether a run that is ready now was already ready `START_TIMEOUT` seconds ago."""
    earlier = now - START_TIMEOUT
    held = facts.plan and scheduling.run_delay(facts.plan, facts.view, earlier, policy.schedule)
    return facts.changed_at <= earlier and not held


def _progress(plan: Plan | None, view: RunState) -> str:
    if view.waiting:
        return view.waiting
    running = [step for step in plan.steps if view.step(step.id).running] if plan else []
    if plan is None or not running:
        return "Reading the cluster state."
    if len(running) > MAX_STEPS:
        first = plan.title_of(running[0].id)
        return f"{counted(len(running), 'step', 'are')} running, including {first}."
    return " ".join(f"{plan.title_of(s.id)}: {s.why or STARTING}" for s in running)


def _concerns(facts: ClusterFacts) -> tuple[str, ...]:
    """Return a sentence for each problem that the latest run has left."""
    latest, stop, concerns = facts.latest, facts.stop, list[str]()
    if latest.aborted_by == SUPERSEDED:  # The run that superseded it is in another journal.
        return ()
    if stop and stop.down:
        verb = "were" if len(stop.down) > 1 else "was"
        concerns.append(f"{abbreviate(stop.down)} {verb} still down when the run stopped.")
    elif latest.has_problems and latest.run != facts.view.run:  # The next plan hides its verdict.
        concerns.append(
            suggestion(t"The previous run had problems: see `pawl report {latest.run}`.")
        )
    if latest.outcome not in ENDED:  # The versions of an unfinished run are mixed by design.
        if latest.run != facts.view.run:
            concerns.append(f"Run {latest.run} is unfinished. The rollback ends it.")
    elif mixed := _mixed_versions(stop):
        concerns.append(f"The versions are mixed: {mixed}.")
    elif stop is None and latest.outcome == "aborted":
        concerns.append("pawl did not record the versions, which may be mixed.")
    return tuple(concerns)


def _successor_concern(facts: ClusterFacts) -> str:
    digest = facts.successor[:12]
    if facts.view.run:
        return suggestion(
            t"Rollback {digest} is approved, but no operator has started it. To end this run "
            t"with it: `pawl run {digest}`"
        )
    return (
        f"The newer plan {digest} is approved, but a process still waits to start this plan. "
        "Cancel this plan to use the newer one."
    )


def _mixed_versions(stop: StopObserved | None) -> str:
    """Describe the versions of each product that runs more than one version, or return ""."""
    parts = []
    for labels in (_KUBERNETES, {"etcd": "etcd members"}):
        groups: dict[tuple[str, ...], list[str]] = {}
        for component, label in labels.items():
            if versions := stop and stop.versions.get(component):
                groups.setdefault(versions, []).append(label)
        if len({version for versions in groups for version in versions}) > 1:
            parts += [f"{', '.join(names)} on {' and '.join(v)}" for v, names in groups.items()]
    return "; ".join(parts)
