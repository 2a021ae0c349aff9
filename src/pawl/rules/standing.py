"""Summarizes a cluster's upgrade status as a category and a message, for fleet overviews.

The status comes from the journal alone, so it sends no requests to the cluster. The message is the
one that `decide` last returned, or would return now.
"""

from __future__ import annotations

from typing import Literal, get_args

import msgspec

from pawl.model.holder import process_of
from pawl.model.plan import Plan
from pawl.model.settings.policy import PolicyConfig
from pawl.rules import approvals, hours
from pawl.rules.run_view import WAITING, RunView, goes_on

Kind = Literal["failed", "stopped", "paused", "approval", "running", "waiting", "idle", "done"]
KINDS: tuple[Kind, ...] = get_args(Kind)
"""The status categories, most urgent first."""
NEEDS_YOU = KINDS[:4]
"""The status categories in which a run cannot continue without an operator."""


class Standing(msgspec.Struct, frozen=True, kw_only=True):
    """The upgrade status of one cluster.

    `asks` lists the pending approvals. `done` and `steps` count the completed and the total steps,
    and are 0 for a run that has ended.
    """

    kind: Kind
    why: str
    plan: str = ""
    run: str = ""
    asks: tuple[str, ...] = ()
    done: int = 0
    steps: int = 0


NOTHING = Standing(kind="idle", why="No plan exists. Make one with: pawl plan --to VERSION.")


def standing(
    plan: Plan, view: RunView, now: float, policy: PolicyConfig, *, alive: bool
) -> Standing:
    """Return the status of a cluster whose plan has not started or has not finished running.

    `alive` is whether a runner process is still working on the run.
    """
    pending = approvals.missing(plan, view, policy)
    kind, why = _told(plan, view, now, policy, pending, alive)
    return Standing(
        kind=kind,
        why=why,
        plan=plan.digest,
        run=view.run,
        asks=tuple(pending),
        done=sum(view.step(s.id).done for s in plan.steps),
        steps=len(plan.steps),
    )


def over(view: RunView) -> Standing:
    """Return a cluster's status after its run has ended, without loading the plan or its steps."""
    kind: Kind = "done" if view.outcome == "done" else "idle"
    return Standing(kind=kind, why=view.outcome_why, plan=view.plan, run=view.run)


def to_accept(run: str) -> str:
    """Return the command that accepts the promotion blockers of a completed run."""
    return f"pawl approve {run} --why REASON"


def asks_to_accept(plan: str, run: str, why: str) -> Standing:
    """Return the status of a cluster whose completed run blocks other clusters because of `why`."""
    why = f"The upgrade is complete, but blocks other clusters: {why}"
    return Standing(kind="approval", why=why, plan=plan, run=run, asks=(run,))


def cut_off(view: RunView, *, alive: bool) -> str:
    """Return a message if an unfinished run has no runner process, otherwise ""."""
    if alive or not view.run or view.outcome not in ("", WAITING):
        return ""
    problem = f"No local pawl process is running it; the last was {process_of(view.operator)}."
    hint = "To complete the abort, run" if view.aborted else "To continue, run"
    command = goes_on(view.run, "paused" if view.paused else "", aborted=bool(view.aborted))
    return f"{problem} {hint}: {command}."


def _told(
    plan: Plan, view: RunView, now: float, policy: PolicyConfig, asks: dict[str, str], alive: bool
) -> tuple[Kind, str]:
    if why := cut_off(view, alive=alive):
        return "stopped", why
    if view.paused:
        return "paused", view.outcome_why or f"Paused by {view.paused_by}: {view.paused}"
    if view.outcome in ("failed", "interrupted"):
        return ("failed" if view.outcome == "failed" else "stopped"), view.outcome_why
    if asks:
        return "approval", next(iter(asks.values()))
    if view.run and not view.outcome:
        return "running", _at_work(plan, view)
    if held := hours.run_held(plan, view, now, policy.schedule):
        return ("waiting" if held.until else "stopped"), held.why
    if view.outcome and view.outcome != WAITING:
        return "stopped", view.outcome_why
    return "waiting", f"Ready to start: pawl run {view.run or plan.digest[:12]}."


def _at_work(plan: Plan, view: RunView) -> str:
    if view.waiting:
        return view.waiting
    steps = [plan.step(s) for s in view.running if any(s == known.id for known in plan.steps)]
    return " ".join(f"{s.id}: {s.why or 'in progress.'}" for s in steps) or "Between two steps."
