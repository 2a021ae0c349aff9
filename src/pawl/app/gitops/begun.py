"""Query an environment's journal for the runs that earlier merges started."""

from __future__ import annotations

from pawl.app.gitops import bundle
from pawl.app.gitops.bundle import Bundle
from pawl.engine.run_journal import APPROVALS, view_of
from pawl.model.events import Approved
from pawl.ports.journal import Journal
from pawl.ports.repository import Commit
from pawl.rules.run_view import ENDED


def unfinished(journal: Journal) -> str:
    """Return the ID of the latest run if it is unfinished, or an empty string otherwise."""
    newest = next(iter(journal.runs()), "")
    return newest if newest and view_of(journal, newest).outcome not in ENDED else ""


def goes_back(journal: Journal, run: str) -> bool:
    """Return whether a run is a rollback of an earlier run."""
    return journal.plan(view_of(journal, run).plan, past=True).goes_back


def in_the_way(journal: Journal, wanted: Bundle) -> tuple[str, ...]:
    """Return an error if an unfinished run targets versions other than the desired ones."""
    run = unfinished(journal)
    if not run or goes_back(journal, run):
        return ()
    plan = journal.plan(view_of(journal, run).plan)
    run_target = plan.releases
    if run_target == bundle.exact(wanted) or plan.target.requested == wanted:
        return ()
    return (
        f"run {run} to {bundle.told(run_target)} is unfinished, but the versions file specifies "
        f"{bundle.told(wanted)}. Let that run finish, roll it back (pawl rollback {run}), or abort "
        f"it (pawl abort {run})",
    )


def reason(merge: Commit) -> str:
    """Return the reason to record in the journal when a merge commit approves a plan."""
    return f"merge {merge.id}"


def given_up(journal: Journal, merge: Commit) -> str:
    """Describe how the run for a merge was aborted or rolled back; return "" if it was not.

    Such a merge no longer counts as an approval. Otherwise the next CI job, triggered by another
    merge or a schedule, would restart an upgrade that an operator stopped.
    """
    approved = {
        e.digest
        for e in journal.events(APPROVALS)
        if isinstance(e, Approved) and e.why == reason(merge)
    }
    next_run = ""
    for run in journal.runs() if approved else ():
        view = view_of(journal, run)
        if view.plan in approved:
            if next_run and goes_back(journal, next_run):
                return f"run {next_run} rolled back this upgrade"
            aborted = view.outcome == "aborted"
            return f"{view.aborted_by} aborted run {run}: {view.aborted}" if aborted else ""
        next_run = run
    return ""
