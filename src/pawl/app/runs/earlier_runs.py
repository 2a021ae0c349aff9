"""Check the earlier runs of a cluster, so that a retried job neither hides their problems nor
repeats an upgrade that was canceled. `pawl approve RUN` accepts a run and lifts both limits."""

from collections.abc import Iterator
from typing import NamedTuple

from pawl.app.cluster import Cluster
from pawl.app.planning.goal import Goal
from pawl.app.reporting.report import recent_runs, report_on, verdict_problems
from pawl.core.decision.cluster_status import accept_command
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, SUPERSEDED, RunState, resume_command
from pawl.core.ports.journal import Journal
from pawl.core.report.verdict import Result


class Problem(NamedTuple):
    """A message about an earlier run, and the result of its verdict."""

    message: str
    result: Result


def require_not_canceled(journal: Journal, goal: Goal) -> None:
    """Raise `Refused` if the latest run for a goal was aborted or rolled back, and not accepted."""
    rollbacks: dict[str, str] = {}
    for run, plan in recent_runs(journal):
        if plan.origin:
            rollbacks.setdefault(plan.origin.run, run)
        elif goal.overlaps(plan):
            view = read_run_state(journal, rollbacks.get(run, run))
            is_canceled = run in rollbacks or view.outcome == "aborted"
            if is_canceled and not _is_accepted(view):
                reason = (
                    f"run {run} was {'rolled back' if run in rollbacks else 'aborted'}, so --yes "
                    "does not start it again. Omit --yes and confirm the plan, or allow another "
                    f"attempt with `{accept_command(view.run)}`."
                )
                raise Refused([reason])
            return


def unaccepted_problems(cluster: Cluster, goal: Goal) -> Iterator[Problem]:
    """Yield the problems of each run toward a goal, newest first.

    An upgrade can take several runs, such as one per pool. A run that did not complete counts
    unless a later run has verified the cluster. Runs before a rollback do not count, and for
    maintenance, only the latest run does.
    """
    is_verified = False
    completed: list[Plan] = []
    for run, plan in recent_runs(cluster.journal):
        if plan.is_rollback and is_verified:
            return
        if not goal.overlaps(plan):
            continue
        view = read_run_state(cluster.journal, run)
        counts = view.outcome == "done" or not is_verified
        if counts and (problem := _unaccepted_problem(cluster, view, completed)):
            yield problem
        if not plan.releases:
            return
        is_verified = True
        if view.outcome == "done":
            completed.append(plan)


def unreported_skips(journal: Journal, goal: Goal, plan: Plan) -> Iterator[Problem]:
    """Yield the workers that a plan without changes leaves out, unless the verdict of an earlier
    run covers them. That run may have used another workstation's journal."""
    if goal.kubernetes and not any(goal.overlaps(earlier) for _, earlier in recent_runs(journal)):
        for finding in plan.findings:
            if finding.code == Code.WORKER_SKIPPED:
                yield Problem(finding.sentence(), "problems")


def unaccepted_failure(cluster: Cluster) -> Problem | None:
    """Return the problems of the latest run if it has completed, unless they were accepted."""
    for run, _ in recent_runs(cluster.journal):
        view = read_run_state(cluster.journal, run)
        return _unaccepted_problem(cluster, view, []) if view.outcome == "done" else None
    return None


def _is_accepted(view: RunState) -> bool:
    return view.aborted_by == SUPERSEDED or view.approved(view.plan, view.run)


def _unaccepted_problem(cluster: Cluster, view: RunState, later: list[Plan]) -> Problem | None:
    run = view.run
    if _is_accepted(view):
        return None
    if view.outcome not in ENDED:
        message = f"Run {run} is unfinished. Continue it with: {resume_command(run)}"
        return Problem(message, report_on(cluster, run).verdict.result)
    if blocker := verdict_problems(cluster, run, later):
        return Problem(f"Run {run} has problems: {blocker.sentence}", blocker.result)
    return None
