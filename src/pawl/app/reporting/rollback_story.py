"""Find the upgrade and the rollback runs that belong together in a journal."""

from pawl.core.engine.run_journal import read_run_outline
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.plan import Plan
from pawl.core.ports.journal import Journal
from pawl.core.report.story import RecordedRun, Story, tell_story

MAX_LATER_RUNS = 20
"""Number of runs after an upgrade in which to search for its rollback."""


def read_story(journal: Journal, run: str, plan: Plan) -> Story | None:
    """Return the story of a rollback, or of an upgrade that was rolled back.

    Returns None for any other run, and if the upgrade is in another workstation's journal.
    """
    runs, upgrade = journal.runs(), plan.origin.run if plan.origin else run
    if upgrade not in runs:
        return None
    rollbacks = []
    for later in runs[: runs.index(upgrade)][::-1][:MAX_LATER_RUNS]:
        found = plan_of_run(journal, later)
        if found and found.origin and found.origin.run == upgrade:
            rollbacks.append(RecordedRun(found, journal.events(later)))
    upgrade_plan = plan_of_run(journal, upgrade) if rollbacks else None
    if upgrade_plan is None:
        return None
    return tell_story(RecordedRun(upgrade_plan, journal.events(upgrade)), rollbacks)


def plan_of_run(journal: Journal, run: str) -> Plan | None:
    """Return the plan of a run, or None if it is missing or damaged."""
    try:
        return journal.plan(read_run_outline(journal, run).plan, past=True)
    except JournalLost:
        raise
    except KeyError, PawlError:
        return None
