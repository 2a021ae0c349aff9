"""Summarizes a cluster's upgrade status as a category and a message, for the web UI.

The status comes from the journal alone, so it sends no requests to the cluster. The message is the
one that `decide` last returned, or would return now.
"""

from __future__ import annotations

from typing import Literal, get_args

import msgspec

from pawl.core.decision import approvals
from pawl.core.decision.activity import MAX_STEPS
from pawl.core.model.holder import describe_holder
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.core.model.plural import counted
from pawl.core.model.run_state import STARTING, WAITING, RunState, resume_command
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.scheduling import scheduling

Kind = Literal[
    "failed",
    "stopped",
    "paused",
    "approval",
    "rolled-back",
    "problems",
    "running",
    "waiting",
    "idle",
    "done",
]
KINDS: tuple[Kind, ...] = get_args(Kind)
"""The status categories, most urgent first."""
NEEDS_OPERATOR = KINDS[:6]
"""The status categories in which an upgrade cannot continue without an operator."""
COMPLETED: tuple[Kind, ...] = ("rolled-back", "problems", "done")
"""The status categories of a run that has completed all its steps."""


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The upgrade status of one cluster.

    `pending_approvals` lists the pending approvals. `done` and `steps` count the completed and the
    total steps, and are 0 for a run that has ended.
    """

    kind: Kind
    why: str
    plan: str = ""
    run: str = ""
    pending_approvals: tuple[str, ...] = ()
    done: int = 0
    steps: int = 0


NO_PLAN = ClusterStatus(kind="idle", why="No plan exists. Make one with: pawl plan --to VERSION")


def status_of_plan(
    plan: Plan, view: RunState, now: float, policy: PolicyConfig, *, alive: bool
) -> ClusterStatus:
    """Return the upgrade status of a cluster whose plan has not started or has not finished
    running.

    `alive` is whether a runner process is still working on the run.
    """
    pending = approvals.missing(plan, view, policy)
    kind, why = _classify(plan, view, now, policy, pending, alive)
    return ClusterStatus(
        kind=kind,
        why=why,
        plan=plan.digest,
        run=view.run,
        pending_approvals=tuple(pending),
        done=sum(view.step(s.id).done for s in plan.steps),
        steps=len(plan.steps),
    )


def status_after_run(view: RunState) -> ClusterStatus:
    """Return a cluster's status after its run has ended, without loading the plan or its steps."""
    kind: Kind = "done"
    why = view.verdict or view.outcome_why
    if view.outcome != "done":
        kind = "idle"
    elif view.has_problems:
        kind = "problems"
    elif view.is_rollback:
        kind = "rolled-back"
        why = view.verdict or "The upgrade was rolled back."
        why += " To upgrade again, create a new plan."
    return ClusterStatus(kind=kind, why=why, plan=view.plan, run=view.run)


def accept_command(run: str) -> str:
    """Return the command with which an operator accepts the problems of a run."""
    return f"pawl approve {run} --reason REASON"


def orphaned_run_message(view: RunState, *, alive: bool) -> str | None:
    """Return a message if an unfinished run has no runner process, otherwise None."""
    if alive or not view.run or view.outcome not in ("", WAITING):
        return None
    problem = (
        f"No local pawl process is running it; it was last run by {describe_holder(view.operator)}."
    )
    hint = "To complete the abort, run" if view.aborted else "To continue, run"
    command = resume_command(view.run, aborted=bool(view.aborted))
    return f"{problem} {hint}: {command}"


def _classify(
    plan: Plan,
    view: RunState,
    now: float,
    policy: PolicyConfig,
    pending: dict[str, str],
    alive: bool,
) -> tuple[Kind, str]:
    if isinstance(plan, ForeignPlan) and not alive:
        return "stopped", plan.refusal(view.run)
    if why := orphaned_run_message(view, alive=alive):
        return "stopped", why
    if view.paused:
        return "paused", view.outcome_why or f"Paused by {view.paused_by}: {view.paused}"
    if view.outcome in ("failed", "interrupted"):
        return ("failed" if view.outcome == "failed" else "stopped"), view.outcome_why
    if pending:
        return "approval", next(iter(pending.values()))
    if view.run and not view.outcome:
        return "running", _progress_message(plan, view)
    if held := scheduling.run_delay(plan, view, now, policy.schedule):
        return ("waiting" if held.until else "stopped"), held.why
    if view.outcome and view.outcome != WAITING:
        return "stopped", view.outcome_why
    return "waiting", f"Ready to start: pawl run {view.run or plan.digest[:12]}"


def _progress_message(plan: Plan, view: RunState) -> str:
    if view.waiting:
        return view.waiting
    steps = [plan.step(s) for s in view.running if any(s == known.id for known in plan.steps)]
    if len(steps) > MAX_STEPS:
        first = plan.title_of(steps[0].id)
        return f"{counted(len(steps), 'step', 'are')} running, including {first}."
    lines = (f"{plan.title_of(s.id)}: {s.why or STARTING}" for s in steps)
    return " ".join(lines) or "Reading the cluster state."
