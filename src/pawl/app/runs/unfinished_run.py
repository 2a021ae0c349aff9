"""Describe a cluster's unfinished run, for `pawl status`."""

from __future__ import annotations

from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.runs.launch import has_live_runner
from pawl.core.decision.cluster_status import status_of_plan
from pawl.core.decision.leftovers import describe_leftovers
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import ForeignPlan
from pawl.core.model.run_state import ENDED, resume_command


def describe_unfinished_run(cluster: Cluster, state: ClusterState) -> list[str]:
    """Return lines with the latest run's status, the objects that it has taken out of service and
    the command that continues it. The list is empty if that run has ended."""
    if not cluster.config.store and not Path(cluster.config.state).exists():
        return []  # A read-only command must not create the journal.
    try:
        runs = cluster.journal.runs()
        if not runs or (view := read_run_state(cluster.journal, runs[0])).outcome in ENDED:
            return []
        plan = cluster.journal.plan(view.plan, past=True)
        alive = has_live_runner(cluster.lock, view.run)
    except (KeyError, PawlError) as error:  # The cluster's status is useful without the journal.
        return [f"The latest run could not be read from the journal: {error}"]
    status = status_of_plan(plan, view, cluster.clock.now(), cluster.config.policy, alive=alive)
    lines = [f"Run {view.run} is unfinished: {status.done} of {status.steps} steps are done."]
    lines += [f"  Out of service: {phrase}" for phrase in describe_leftovers(plan, view, state)]
    lines += ["  " + status.why.partition("\n")[0]]
    command = resume_command(view.run, aborted=bool(view.aborted))
    if not alive and command not in status.why and not isinstance(plan, ForeignPlan):
        lines += [f"  To continue, run: {command}"]
    return lines
