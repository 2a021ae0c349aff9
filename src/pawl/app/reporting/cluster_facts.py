"""Gather the facts from which `cluster_status` derives the state of a cluster. This reads the
journal and the local processes, and never contacts the cluster."""

from contextlib import suppress
from itertools import takewhile

from msgspec.structs import replace

from pawl.app.reporting.journal_summary import JournalSummary
from pawl.app.runs.requests import find_runner
from pawl.core.decision import approvals
from pawl.core.decision.cluster_status import ClusterFacts, ClusterStatus, cluster_status
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.run_state import ENDED
lazy from pawl.app.cluster import Cluster

UNAPPROVED_PLAN_MAX_AGE = 14 * 86_400.0
"""Age in seconds after which an unapproved plan no longer determines the state."""


def latest_run_facts(cluster: Cluster, summary: JournalSummary) -> ClusterFacts:
    """Return the facts about the latest run alone, without reading any plan."""
    latest = summary.latest
    return ClusterFacts(
        latest=latest,
        stop=summary.stop,
        view=latest,
        runner=find_runner(cluster, summary.history, latest.plan, latest),
        changed_at=summary.changed_at,
    )


def plan_facts(cluster: Cluster, summary: JournalSummary, digest: str) -> ClusterFacts:
    """Return the facts on the assumption that this plan is running, or is the next to run."""
    view = summary.run_state_of(digest)
    return ClusterFacts(
        latest=summary.latest,
        stop=summary.stop,
        plan=summary.plan(digest),
        view=view,
        runner=find_runner(cluster, summary.history, digest, view),
        changed_at=summary.changed_at,
    )


def cluster_facts(cluster: Cluster, summary: JournalSummary, now: float) -> ClusterFacts:
    """Return the facts about a cluster. The plan of a live process takes precedence over any other.

    Raises:
        PawlError: The plan that should run cannot be read.
    """
    facts, history = latest_run_facts(cluster, summary), summary.history
    is_unfinished = bool(facts.latest.run) and facts.latest.outcome not in ENDED
    if facts.runner.presence == "executing" or (
        is_unfinished and facts.runner.presence == "waiting"
    ):
        return _facts_of_process(cluster, summary, facts.latest.plan) if is_unfinished else facts
    for digest in (each for each in summary.unstarted if each not in history.canceled):
        if find_runner(cluster, history, digest, summary.plan_approvals).presence == "waiting":
            return _facts_of_process(cluster, summary, digest)
    if plan := summary.next_plan(since=now - UNAPPROVED_PLAN_MAX_AGE):
        return plan_facts(cluster, summary, plan.digest)
    return replace(facts, canceled=history.canceled.get(next(iter(summary.unstarted), "")))


def _facts_of_process(cluster: Cluster, summary: JournalSummary, digest: str) -> ClusterFacts:
    """Return the facts about a live process's plan, with the approved plan that it displaces."""
    facts = plan_facts(cluster, summary, digest)
    newer = takewhile(lambda each: each != digest, summary.unstarted)
    if approved := approvals.newest_approved(tuple(newer), summary.plan_approvals):
        with suppress(PawlError):  # A plan that cannot be read cannot run either.
            if (plan := summary.next_plan()) and plan.digest == approved:
                return replace(facts, successor=approved)
    return facts


def read_status(cluster: Cluster) -> ClusterStatus:
    """Return the current state of a cluster. If a plan is damaged, it covers the latest run."""
    summary, now = JournalSummary(cluster.journal), cluster.clock.now()
    summary.read()
    try:
        facts = cluster_facts(cluster, summary, now)
    except JournalLost:
        raise
    except PawlError:
        facts = latest_run_facts(cluster, summary)
    return cluster_status(facts, now, cluster.config.policy)
