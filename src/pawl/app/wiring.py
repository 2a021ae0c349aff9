"""The composition root: builds the concrete adapters for a cluster from its pawl.yaml.

`open_session(path)` reads pawl.yaml and provides every port that a command may need. Adapters are
imported and connected on first use, so `pawl runs` opens no SSH connection and `pawl run --help`
does not import the SSH library. Leaving the context closes all open connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from pawl.app.session.apis import ApiSession
from pawl.core.model.errors import ConfigError

if TYPE_CHECKING:
    from pawl.app.factories.measuring import MetricsWiring
    from pawl.check.ports.inventory import InventorySource
    from pawl.check.ports.scan import AuditLogs, ScanSource
    from pawl.check.scan.api_verdicts import ApiVerdicts
    from pawl.core.model.facts.cluster import ClusterState
    from pawl.core.ports.balancer import Balancer
    from pawl.core.ports.observer import Observer
    from pawl.core.verify.checks.monitor import MetricCheckSetup
    from pawl.core.verify.checks.silencing import SilenceSetup

T = TypeVar("T")


class Session(ApiSession):
    """All ports of one cluster, including those that combine hosts and APIs."""

    @cached_property
    def balancer(self) -> Balancer | None:
        """Return the load balancer adapter, or None if pawl does not control a load balancer."""
        from pawl.app.factories.balancer import create_load_balancer

        return create_load_balancer(self)

    @cached_property
    def measuring(self) -> MetricsWiring:
        from pawl.app.factories.measuring import MetricsWiring

        return MetricsWiring(self.config, self.journal, self.clock, self._stack)

    @property
    def health_checks(self) -> MetricCheckSetup | None:
        return self.measuring.gating

    @property
    def silencing(self) -> SilenceSetup | None:
        return self.measuring.silencing

    @cached_property
    def observer(self) -> Observer:
        from pawl.core.adapters.etcd import EtcdReader
        from pawl.core.adapters.hosts import HostReader
        from pawl.core.adapters.observer import LiveObserver

        config, seconds = self.config, self.config.policy.timeouts.read
        data, now = config.etcd.data_dir, self.clock.now
        return LiveObserver(
            config,
            inventory=self.inventory,
            hosts=HostReader(self.connections, config.layout, data, seconds, clock=now),
            etcd=EtcdReader(self.gateway, config.etcd.client_port),
            kube=self.kube_client,
            balancer=self.balancer,
            clock=self.clock,
        )

    async def observe(self) -> ClusterState:
        return await self.observer.observe()

    def scan_source(
        self, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
    ) -> ScanSource:
        from pawl.app.factories import sources

        return sources.scan_source(self, verdicts, state, logs)

    def inventory_source(
        self, state: ClusterState | None, logs: AuditLogs, *, clients: bool = True
    ) -> InventorySource:
        from pawl.app.factories import sources

        return sources.inventory_source(self, state, logs, clients=clients)


@asynccontextmanager
async def open_session(
    path: Path | str | None = None, *, offline: bool = False, fleet: Path | None = None
) -> AsyncIterator[Session]:
    """Load a pawl.yaml and yield a session for the cluster that it describes.

    Args:
        path: The pawl.yaml to load. Defaults to the file that `find_config` finds.
        offline: Skip the checks of credential files. Use this for commands that need only the
            journal, so that a missing key cannot block `pawl pause`.
        fleet: A fleet.yaml whose maintenance windows and change freezes also apply to this cluster,
            and whose web UI shows its runs.

    Raises:
        ConfigError: The configuration is invalid. The error lists every problem.
    """
    from pawl.core.adapters.config import find_config
    from pawl.core.adapters.config.schedule_files import ScheduleFiles, load_with_fleet

    found = find_config(path)
    config = load_with_fleet(found, fleet, offline=offline)
    async with AsyncExitStack() as stack:
        files = ScheduleFiles(config, found, fleet)
        if config.simulator is None:
            yield Session(config, found, stack, files)
        else:
            from pawl.app.simulation import SimulatedSession

            yield SimulatedSession(config, found, stack, files)


def run_in_loop(main: Coroutine[Any, Any, T], path: Path | str | None = None) -> T:
    """Run a coroutine like `asyncio.run`, in virtual time if pawl.yaml selects the simulator."""
    from pawl.core.adapters.config import find_config, load_config

    try:
        simulator = load_config(find_config(path), offline=True).simulator
    except ConfigError:  # the coroutine reports this if it needs the file
        simulator = None
    if simulator is None:
        return asyncio.run(main)
    from pawl.simulator.virtual import run_virtual

    return run_virtual(main, simulator.speed)
