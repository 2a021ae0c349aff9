"""Interfaces for reading the data that `pawl check inventory` evaluates."""

from typing import Protocol

from pawl.check.inventory.facts import InventoryFacts
from pawl.check.ports.scan import AuditLogs
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.config import Config
from pawl.core.ports.clock import Clock


class InventorySource(Protocol):
    async def read(self) -> InventoryFacts:
        """Read all inventory facts. Sources that fail are listed in the result's `unread`.

        Raises:
            Unreachable: The Kubernetes API does not respond at all.
        """
        ...


class InventoryCluster(Protocol):
    """A cluster that provides the data for `pawl check inventory`."""

    @property
    def config(self) -> Config: ...
    @property
    def clock(self) -> Clock: ...

    def inventory_source(
        self, state: ClusterState | None, logs: AuditLogs, *, clients: bool = True
    ) -> InventorySource:
        """Return the cluster's inventory data source. `clients` includes API request counts."""
        ...
