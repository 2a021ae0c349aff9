"""What the journal of an environment says of the merges that were run there."""

from __future__ import annotations

from pawl.app.gitops import bundle
from pawl.app.gitops.bundle import Bundle
from pawl.engine.run_journal import APPROVALS, view_of
from pawl.model.events import Approved
from pawl.ports.journal import Journal
from pawl.ports.repository import Commit
from pawl.rules.run_view import ENDED


def unfinished(journal: Journal) -> str:
    """Return the newest run if it is not over; "" otherwise."""
    newest = next(iter(journal.runs()), "")
    return newest if newest and view_of(journal, newest).outcome not in ENDED else ""


def goes_back(journal: Journal, run: str) -> bool:
    """Return whether the run takes an earlier one back."""
    return journal.plan(view_of(journal, run).plan, past=True).goes_back


def in_the_way(journal: Journal, wanted: Bundle) -> tuple[str, ...]:
    """Return why these versions cannot run now: another run is not over, and leads elsewhere."""
    run = unfinished(journal)
    if not run or goes_back(journal, run):
        return ()
    plan = journal.plan(view_of(journal, run).plan)
    towards = plan.releases
    if towards == bundle.exact(wanted) or plan.target.requested == wanted:
        return ()
    return (
        f"run {run} to {bundle.told(towards)} is not over, and {bundle.told(wanted)} is wanted: "
        f"let that run end, take it back (pawl rollback {run}), or end it where it stands "
        f"(pawl abort {run})",
    )


def reason(merge: Commit) -> str:
    """Return why a plan is approved that was merged."""
    return f"merge {merge.id}"


def given_up(journal: Journal, merge: Commit) -> str:
    """Return who has ended the run of this merge, or taken it back, as a sentence; "" where nobody
    has. Such a merge is no approval any more: the next job, which another merge or a schedule may
    have started, must not order again what a person has stopped."""
    approved = {
        e.digest
        for e in journal.events(APPROVALS)
        if isinstance(e, Approved) and e.why == reason(merge)
    }
    after = ""
    for run in journal.runs() if approved else ():
        view = view_of(journal, run)
        if view.plan in approved:
            if after and goes_back(journal, after):
                return f"run {after} has taken it back"
            aborted = view.outcome == "aborted"
            return f"{view.aborted_by} has ended its run {run}: {view.aborted}" if aborted else ""
        after = run
    return ""
