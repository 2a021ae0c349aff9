"""Find and describe a cluster's unfinished run, which may belong to another workstation."""

from contextlib import suppress
from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.reporting.cluster_facts import plan_facts
from pawl.app.reporting.journal_summary import JournalSummary
from pawl.core.decision.cluster_status import cluster_status
from pawl.core.decision.leftovers import describe_leftovers
from pawl.core.engine import election, run_records
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.holder import describe_holder
from pawl.core.model.run_state import ENDED
from pawl.core.model.text import single_line


async def close_superseded_run(cluster: Cluster) -> None:
    """Observe the cluster if the latest run is unfinished, and close it if it is superseded."""
    for run in cluster.journal.runs()[:1]:
        if read_run_state(cluster.journal, run).outcome not in ENDED:
            await run_records.close_if_superseded(cluster, await cluster.observer.observe())


def has_journal(cluster: Cluster) -> bool:
    """Return whether the journal exists. A read-only command must not create it."""
    return bool(cluster.config.store) or Path(cluster.config.state).exists()


def _describe_operator(record: run_records.RunRecord) -> str:
    approval = f", approved by {record.approver}" if record.approver else ""
    return single_line(f"Run by {describe_holder(record.holder)}{approval}.")


async def _progress(
    cluster: Cluster, record: run_records.RunRecord, state: ClusterState
) -> tuple[bool, str]:
    """Return whether another workstation's run may be active, and the phrase that says so."""
    if record.outcome:
        return False, f"has stopped ({record.outcome})"
    if state.has_api:
        with suppress(PawlError):
            if await election.has_live_holder(cluster.lease):
                return True, "is in progress"
            return False, "has stopped: its process no longer renews the cluster's Lease"
    return True, "is in progress, or was killed: the cluster's Lease cannot be read"


async def describe_unfinished_run(cluster: Cluster, state: ClusterState) -> list[str]:
    """Return lines with the latest run's status and operator. For a run in this journal, add what
    it has taken out of service and the command that continues it. The list is empty if it ended."""
    record = await run_records.latest_run(cluster, state)
    lines: list[str] = []
    try:
        runs = cluster.journal.runs() if has_journal(cluster) else ()
        if runs:
            await run_records.close_if_superseded(cluster, state)
        if record and record.run not in runs and record.outcome not in ENDED:
            is_active, progress = await _progress(cluster, record, state)
            lines = [
                single_line(f"Run {record.run} ({record.goal}) {progress}."),
                f"  {_describe_operator(record)} Its journal is on that machine.",
                "  If nobody continues it there, repeat its command here to take over.",
            ]
            if is_active:
                return lines  # A local run could not continue now.
        if not runs or (view := read_run_state(cluster.journal, runs[0])).outcome in ENDED:
            return lines
        summary = JournalSummary(cluster.journal)
        summary.read()
        plan, facts = summary.plan(view.plan), plan_facts(cluster, summary, view.plan)
    except (KeyError, PawlError) as error:  # The cluster's status is useful without the journal.
        return [f"The latest run could not be read from the journal: {error}"]
    status = cluster_status(facts, cluster.clock.now(), cluster.config.policy)
    lines += [f"Run {view.run} is unfinished: {status.done} of {status.steps} steps are done."]
    lines += [f"  {_describe_operator(record)}"] if record and record.run == view.run else []
    lines += [f"  Out of service: {phrase}" for phrase in describe_leftovers(plan, view, state)]
    lines += ["  " + status.why.partition("\n")[0]]
    if status.command:
        lines += [f"  To continue, run: {status.command}"]
    return lines
