"""Read what a rollback starts from: the cluster state, and the records of earlier runs."""

from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from pawl.app.planning.observe import RETRY_DELAY_SECONDS, observe_with_retry
from pawl.app.reporting.report import recent_runs
from pawl.core.engine import run_records, upgrade_records
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import JournalLost, PawlError, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.model.upgrade_record import UpgradeRecord
from pawl.core.model.version import Minor
from pawl.core.planning.rollback.records import records_of, served_by_run
from pawl.core.rules.rollback_history import restore_epoch, trusted
from pawl.core.rules.rollback_limits import served_minors


class History(Struct, frozen=True, kw_only=True):
    """The cluster and its earlier runs.

    Attributes:
        upgrades: The records from the journal and from the cluster, newest first.
        stored: The records in the cluster.
        unfinished: The latest run in the journal, unless it has ended.
    """

    state: ClusterState
    upgrades: tuple[UpgradeRecord, ...]
    stored: upgrade_records.Records
    unfinished: RunState | None


async def read_history(cluster: ClusterPorts, requested_run: str = "") -> History:
    """Observe the cluster, and merge its records with those in the journal. `requested_run` is
    included even if it is old or has changed nothing."""
    journal = cluster.journal
    state, stored = await _observe_with_records(cluster)
    await run_records.close_if_superseded(cluster, state)
    plans = dict(recent_runs(journal))
    if requested := journal_run(cluster, requested_run):
        plans[requested_run] = requested[0]
    upgrades: list[UpgradeRecord] = []
    unfinished, served = None, [stored.rolled_back]
    for index, (run, plan) in enumerate(plans.items()):
        view = read_run_state(journal, run)
        if index == 0 and view.outcome not in ENDED:
            unfinished = view
        if _has_current_data(plan, view, state):
            served.append(served_by_run(plan, view))
        for record in reversed(records_of(plan, run, view)):
            if record.has_changes or view is unfinished or run == requested_run:
                upgrades.append(record)
    # The journal takes precedence, because only it shows which steps have started.
    for record in reversed(stored.upgrades):
        if record.run not in plans and not _is_unreached(record, state):
            upgrades.append(record)
    upgrades.sort(key=lambda record: -record.at)
    return History(
        state=replace(state, recorded_minor=str(max(filter(None, served), default=""))),
        upgrades=tuple(upgrades),
        stored=stored,
        unfinished=unfinished,
    )


async def _observe_with_records(
    cluster: ClusterPorts,
) -> tuple[ClusterState, upgrade_records.Records]:
    """Read the cluster and its records, and retry once, because the API may have just failed."""
    state = await observe_with_retry(cluster.observer, cluster.clock)
    with suppress(Unreachable):
        return state, await upgrade_records.read(cluster.kube, state)
    await cluster.clock.sleep(RETRY_DELAY_SECONDS)
    state = await cluster.observer.observe(state)
    try:
        return state, await upgrade_records.read(cluster.kube, state)
    except Unreachable as error:
        ready = abbreviate([server.host for server in state.api_servers if server.ready])
        raise Unreachable(
            f"Cannot read the records of earlier upgrades: {str(error).rstrip('.')}. Check that "
            f"the load balancer sends traffic to a ready API server ({ready}), and repeat this "
            "command."
        ) from error


def _has_current_data(plan: Plan, view: RunState, state: ClusterState) -> bool:
    """Return whether etcd may still contain the data that the cluster wrote during a run."""
    if plan.source.uid and state.uid and plan.source.uid != state.uid:
        return False
    if state.has_api and not any(host.ssh for host in trusted(state)):
        return False  # A manual restore leaves no note, but it reverts the ConfigMaps too.
    return view.epoch >= restore_epoch(state)


def _is_unreached(record: UpgradeRecord, state: ClusterState) -> bool:
    """Return whether the upgrade before a record's minor version is incomplete. A run stores the
    records for all of its minor versions when it starts."""
    minor = Minor.parse(record.minor)
    return any(served + 1 < minor for served in served_minors(state).values())


def journal_run(cluster: ClusterPorts, run: str) -> tuple[Plan, RunState] | None:
    """Return a run's plan and progress, or None if the journal lacks the run or its plan is
    damaged. A rollback then uses the records in the cluster, as on another workstation."""
    if run not in cluster.journal.runs():
        return None
    view = read_run_state(cluster.journal, run)
    try:
        return cluster.journal.plan(view.plan, past=True), view
    except JournalLost:
        raise
    except KeyError, PawlError:
        return None
