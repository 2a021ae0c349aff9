"""Check the earlier runs of a cluster, so that a retried job neither hides their problems nor
repeats an upgrade that was canceled. `pawl approve RUN` accepts a run and lifts both limits."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.app.cluster import Cluster
from pawl.app.plan import Goal
from pawl.app.report import promotion_blocker, recent_runs, report_on
from pawl.core.decision.cluster_status import accept_command
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.run_state import ENDED, resume_command
from pawl.core.ports.journal import Journal
from pawl.core.verify.analysis.pack import not_passed


def require_not_canceled(journal: Journal, goal: Goal) -> None:
    """Raise `Refused` if the latest run for a goal was aborted or rolled back, and not accepted."""
    rollbacks: dict[str, str] = {}
    for run, plan in recent_runs(journal):
        if plan.origin:
            rollbacks.setdefault(plan.origin.run, run)
        elif goal.overlaps(plan):
            view = read_run_state(journal, rollbacks.get(run, run))
            is_canceled = run in rollbacks or view.outcome == "aborted"
            if is_canceled and not view.approved(view.plan, view.run):
                reason = (
                    f"run {run} was {'rolled back' if run in rollbacks else 'aborted'}, so --yes "
                    "does not start it again. Omit --yes and confirm the plan, or allow another "
                    f"attempt with `{accept_command(view.run)}`."
                )
                raise Refused([reason])
            return


def unaccepted_problems(cluster: Cluster, goal: Goal) -> Iterator[str]:
    """Yield a message for each run toward a goal that has problems, newest first.

    An upgrade can take several runs, such as one per pool. A run that did not complete counts
    unless a later run has verified the cluster. Runs before a rollback do not count, and for
    maintenance, only the latest run does.
    """
    is_verified = False
    for run, plan in recent_runs(cluster.journal):
        if plan.is_rollback and is_verified:
            return
        if not goal.overlaps(plan):
            continue
        view = read_run_state(cluster.journal, run)
        if (view.outcome == "done" or not is_verified) and not view.approved(view.plan, run):
            if view.outcome not in ENDED:
                yield f"Run {run} is unfinished. Continue it with: {resume_command(run)}"
            elif blocker := promotion_blocker(cluster, run):
                yield f"Run {run} has problems: {blocker.sentence}"
        if not plan.releases:
            return
        is_verified = True


def unaccepted_failure(cluster: Cluster) -> str | None:
    """Return a message if the latest run had an unannounced outage or did not pass its post-run
    checks, and was not accepted. `pawl run` and `pawl gitops apply` fail for these problems."""
    run = next((run for run, _ in recent_runs(cluster.journal)), None)
    if run is None:
        return None
    view = read_run_state(cluster.journal, run)
    if view.outcome != "done" or view.is_rollback or view.approved(view.plan, run):
        return None
    report = report_on(cluster, run)
    has_outage = any(row.is_incident for row in report.applications)
    has_failed = has_outage or any(check.phase == "after" for check in not_passed(report.packs))
    blocker = promotion_blocker(cluster, run) if has_failed else None
    return f"Run {run} has problems: {blocker.sentence}" if blocker else None
