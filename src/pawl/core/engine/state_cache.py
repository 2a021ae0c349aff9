"""Keep a run's view of the cluster state current without observing the whole cluster each time.

A full observation is made periodically. In between, only the hosts that the running steps affect
are refreshed, which is much faster.
"""

from __future__ import annotations

import anyio

from pawl.core.engine.active_steps import ActiveSteps
from pawl.core.engine.host_outages import HostOutages
from pawl.core.engine.observation_history import ObservationHistory
from pawl.core.model.actions import (
    StageBinaries,
)
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import ALL_PARTS, Observer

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

    def touch(self, hosts: tuple[str, ...]) -> None:
        """Include these hosts in the next poll of the cluster state."""
        self._touched |= set(hosts)

    async def observe_all(self, known: ClusterState | None = None) -> ClusterState:
        """Read the state of the whole cluster. Values that cannot be read are taken from the
        earlier state `known`."""
        self._live.over = anyio.Event()
        state = await self._observer.observe(known)
        self._fully_observed_at = anyio.current_time()
        self._touched.clear()
        self.outages.observe(state)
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
        if is_due or (_is_incomplete(state) and not is_restarting):
            return await self.observe_all(state)
        touched, self._touched = self._touched | hosts, hosts
        self._live.over = anyio.Event()
        state = await self._observer.refresh(state, *sorted(touched))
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
