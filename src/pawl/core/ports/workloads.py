"""The interface for reading the cluster's workloads and the dependencies between them."""

from typing import Protocol

from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.storage import StorageItem


class WorkloadReader(Protocol):
    async def read(self) -> Workloads:
        """Return the current workloads, from the watch cache if a drain is in progress.

        The result lists any sources that could not be read. The watch cache has no `storage`, so
        drains call `read_storage`.
        """
        ...

    async def read_storage(self) -> tuple[StorageItem, ...]:
        """Return the replicas and unhealthy states of the storage systems, and an item with an
        `error` for each unreadable resource. Raises `PawlError` if API discovery fails."""
        ...

    async def read_volumes(self) -> Workloads:
        """Return only the nodes, PersistentVolumes and claims, from the watches if they work.

        Raises:
            PawlError: One of these lists could not be read.
        """
        ...
