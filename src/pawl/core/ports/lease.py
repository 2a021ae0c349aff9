"""The interface for reading and writing pawl's cluster-wide lock, the Kubernetes Lease
kube-system/pawl.

`pawl.core.engine.election` decides when the Lease can be acquired.
"""

from typing import Protocol

import msgspec

from pawl.core.model.facts.groups import GroupProgress

NAMESPACE, NAME = "kube-system", "pawl"
LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases"


class LeaseRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of the Lease that pawl uses.

    `holder` is "" if the Lease is free, `epoch` is leaseTransitions, `duration` is in seconds, and
    `version` changes with every write. The timestamps are omitted, because they come from the
    holder's clock.
    """

    holder: str
    epoch: int
    duration: float
    version: str = ""
    progress: tuple[GroupProgress, ...] = ()
    """The unfinished changes to machine groups, which outlast the holder."""


class Lease(Protocol):
    async def read(self) -> LeaseRecord | None:
        """Return the current Lease, or None if it does not exist."""
        ...

    async def write(self, wanted: LeaseRecord, over: LeaseRecord | None) -> LeaseRecord | None:
        """Update pawl's Kubernetes Lease to `wanted` if it is unchanged since it was read as
        `over`. Create the Lease if `over` is None.

        Returns the written record, or None if the Lease was changed or deleted since `over` was
        read.
        """
        ...
