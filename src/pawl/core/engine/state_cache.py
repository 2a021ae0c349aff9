"""Keep a run's view of the cluster state current without observing the whole cluster each time.

A periodic observation reads everything except most of the healthy workers. In between, only the
hosts that the running steps affect are refreshed. The watch shows which nodes have changed.
"""

import anyio

from pawl.core.engine.active_steps import ActiveSteps
from pawl.core.engine.host_outages import HostOutages
from pawl.core.engine.host_sampling import SAMPLED_WORKERS, HostSampler
from pawl.core.engine.observation_history import ObservationHistory
from pawl.core.model.actions import (
    StageBinaries,
)
from pawl.core.model.actions.action import Action
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import ALL_PARTS, Observer, Sample

FULL_INTERVAL_SECONDS = 30.0
"""The seconds between observations of the whole cluster while a step is running."""
FULL_INTERVAL_WAITING_SECONDS = 5.0
"""The seconds between polls of the whole cluster while the run waits for the cluster state to
change. The interval is short, because the awaited change may be on any host."""
FULL_INTERVAL_IDLE_SECONDS = 120.0
"""The seconds between observations of the whole cluster while no step is running. The interval is
long, because such an observation delays the next step."""


class StateCache:
    """Holds the latest cluster state of a run, and refreshes it according to the running steps."""

    def __init__(self, observer: Observer, live: ActiveSteps, outages: HostOutages) -> None:
        self._observer, self._live = observer, live
        self._fully_observed_at = self._observed_at = float("-inf")
        self._touched: set[str] = set()
        self._sampler = HostSampler()
        self._must_list_nodes = False
        self._state: ClusterState | None = None
        self.readings = ObservationHistory()
        self.outages = outages

    @property
    def state(self) -> ClusterState:
        """Return the latest cluster state."""
        assert self._state is not None  # Every run starts with an observation.
        return self._state

    @property
    def age(self) -> float:
        """Return the number of seconds since the cluster state was last polled."""
        return anyio.current_time() - self._observed_at

    def touch(self, action: Action) -> None:
        """Include everything that a step may have changed in the next poll of the cluster state."""
        hosts = action.affected_hosts
        self._touched.update(hosts)
        is_local = hosts and not action.REMOVES_MACHINE and all(map(self.state.is_worker, hosts))
        self._must_list_nodes |= not is_local

    async def observe_all(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        """Read the state of the whole cluster. Values that cannot be read are taken from the
        earlier state `known`."""
        self._live.over = anyio.Event()
        self._touched, self._must_list_nodes = set(), False
        state = await self._observer.observe(known, sample)
        self._fully_observed_at = anyio.current_time()
        self.outages.observe(state, sample.hosts if sample else None)
        return self._store(state)

    async def refresh(self, state: ClusterState, *, for_cluster: bool = False) -> ClusterState:
        """Poll the hosts that the running steps affect, or the whole cluster if a full poll is due.

        Args:
            for_cluster: Whether the run is waiting for a change in the cluster rather than for a
                step.
        """
        idle_interval = FULL_INTERVAL_WAITING_SECONDS if for_cluster else FULL_INTERVAL_IDLE_SECONDS
        running = self._live.steps.values()
        # A full poll would wait for a removed machine to time out.
        is_removing_machine = any(s.action.REMOVES_MACHINE for s in running)
        interval = FULL_INTERVAL_SECONDS if running and not is_removing_machine else idle_interval
        hosts = self._live.hosts()
        # A restarting etcd member or API server cannot be read, which a full poll would not change.
        is_restarting = any(
            state.member(host) or state.api_server(host)
            for step in running
            if not isinstance(step.action, StageBinaries)
            for host in step.action.affected_hosts
        )
        is_due = anyio.current_time() - self._fully_observed_at >= interval
        touched = self._touched | hosts
        if len(hosts) > SAMPLED_WORKERS:  # Each step polls its own worker until it ends.
            touched -= {name for name in hosts if state.is_worker(name)}
        nodes = [
            node for name in sorted(touched) if (node := state.node(name) or state.node_on(name))
        ]
        # A watch can fall behind unnoticed while its API server or etcd member is unavailable.
        must_list = self._must_list_nodes or is_restarting or _is_incomplete(state)
        names = None if must_list else [node.name for node in nodes]
        if is_due or (_is_incomplete(state) and not is_restarting):
            sampled = self._sampler.next_hosts(state) | touched | {node.host for node in nodes}
            return await self.observe_all(state, Sample(sampled, names))
        self._touched, self._must_list_nodes = hosts, False
        self._live.over = anyio.Event()
        state = await self._observer.refresh(state, *sorted(touched), nodes=names)
        self.outages.observe(state, touched)
        return self._store(state)

    def _store(self, state: ClusterState) -> ClusterState:
        self._observed_at = anyio.current_time()
        self.readings.note(self._observed_at, ALL_PARTS, state)
        self._state = state
        return state


def _is_incomplete(state: ClusterState) -> bool:
    """Return whether a source other than a worker could not be read. An unreachable worker can stay
    down for the whole run, and must not turn every poll into a full observation."""
    if state.complete:
        return False
    workers = {f"host {h.name}" for h in state.hosts if h.roles == ("worker",)}
    return any(u.source not in workers for u in state.unread)
