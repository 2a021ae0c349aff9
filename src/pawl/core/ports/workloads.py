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

    async def read_volumes(self, node: str = "") -> Workloads:
        """Return only the nodes, CSI drivers, PersistentVolumes and claims, from the watches if
        they work, and the pods of `node`.

        Raises:
            PawlError: One of these lists could not be read.
        """
        ...

    async def read_empty_dirs(self, node: str) -> dict[str, int]:
        """Return the bytes in each pod's emptyDir volumes on disk, by the pod's UID. The kubelet
        measures them once a minute, so a new pod is missing. Raises `PawlError`."""
        ...
