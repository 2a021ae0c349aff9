"""Keep a run's reading of the cluster fresh without reading all of it each time.

Everything is read now and then; in between only what the running steps touch, which is quicker by
far.
"""

from __future__ import annotations

import anyio

from pawl.engine.host_outages import HostOutages
from pawl.engine.live import Live
from pawl.engine.readings import Readings
from pawl.model.actions import ReplaceEtcdMachine, RetireControlPlane, RetireNode
from pawl.model.facts.cluster import ClusterState
from pawl.ports.observer import EVERYTHING, Observer

FULL_EVERY = 30.0
"""Seconds for which a full reading serves; in between only what matters to a start is re-read."""
FULL_WAITING = 5.0
"""The same while nothing runs and the cluster is waited for: what is waited for may be anywhere."""
FULL_AT_LEAST_EVERY = 120.0
"""The same between two steps. A full reading is made while a step runs, where nobody waits for it;
between steps it is only made when that did not happen for so long."""
MACHINE_GOES = (ReplaceEtcdMachine, RetireControlPlane, RetireNode)
"""While one of these runs a full reading waits too: it would ask a machine that is being removed,
and whoever waits for the reading waits until that is known."""


class ClusterView:
    """The last reading of one run; `live` are the steps that it works on."""

    def __init__(self, observer: Observer, live: Live, outages: HostOutages) -> None:
        self._observer, self._live = observer, live
        self._full_at = self._read_at = float("-inf")
        self._touched: set[str] = set()
        self._state: ClusterState | None = None
        self.readings = Readings()
        self.outages = outages

    @property
    def state(self) -> ClusterState:
        """Return the last reading."""
        assert self._state is not None  # a run begins with a reading
        return self._state

    @property
    def age(self) -> float:
        """Return the seconds since the last reading."""
        return anyio.current_time() - self._read_at

    def touch(self, hosts: tuple[str, ...]) -> None:
        """Read these machines again with the next reading, whatever it is."""
        self._touched |= set(hosts)

    async def read_fully(self, known: ClusterState | None = None) -> ClusterState:
        """Read the whole cluster; `known` stands in for what cannot be read just now."""
        self._live.over = anyio.Event()
        state = await self._observer.observe(known)
        self._full_at = anyio.current_time()
        self._touched.clear()
        self.outages.observe(state)
        return self._keep(state)

    async def read(self, state: ClusterState, *, for_cluster: bool = False) -> ClusterState:
        """Read what the steps touch, or everything when the last full reading is too old.

        `for_cluster`: the run waits for the cluster to change, and not for a step.
        """
        idle = FULL_WAITING if for_cluster else FULL_AT_LEAST_EVERY
        live = self._live.steps.values()
        goes = any(isinstance(s.action, MACHINE_GOES) for s in live)
        serves = FULL_EVERY if live and not goes else idle
        if anyio.current_time() - self._full_at >= serves or not state.complete:
            return await self.read_fully(state)
        hosts = self._live.hosts()
        touched, self._touched = self._touched | hosts, hosts
        self._live.over = anyio.Event()
        state = await self._observer.refresh(state, *sorted(touched))
        self.outages.observe(state, touched)
        return self._keep(state)

    def _keep(self, state: ClusterState) -> ClusterState:
        self._read_at = anyio.current_time()
        self.readings.note(self._read_at, EVERYTHING, state)
        self._state = state
        return state
