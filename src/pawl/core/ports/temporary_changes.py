"""The interface for temporary changes to workloads and PDBs, which last only while their pods are
moved off a node.

Each change is written together with a marker that names the run and the previous value, so that a
resumed run can revert it. All operations are idempotent.
"""

from __future__ import annotations

from typing import Literal, Protocol

import msgspec

from pawl.core.ports.kube import Pod

ChangeKind = Literal["scale", "always-allow", "restart", "deletion-cost"]


class TemporaryChange(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A temporary change that pawl made to a workload, PDB or pod during a drain and has not
    reverted yet.

    `object` is "Kind/name", `previous` is the former replica count or eviction policy ("" if
    unset), and `owner` is "pawl:<run>".
    """

    kind: ChangeKind
    namespace: str
    object: str
    previous: str
    owner: str

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.object}"


class TemporaryChanges(Protocol):
    async def scale(self, namespace: str, workload: str, owner: str) -> None:
        """Temporarily scale a workload up by one replica."""
        ...

    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        """Set `unhealthyPodEvictionPolicy: AlwaysAllow` on the named PDB."""
        ...

    async def restart(self, namespace: str, workload: str, owner: str) -> None:
        """Trigger one rolling restart of the workload."""
        ...

    async def rollout_blocker(self, namespace: str, workload: str) -> str | None:
        """Return why the rollout is incomplete, or None if it is complete or the workload is
        gone."""
        ...

    async def mark_for_scale_down(self, pod: Pod, owner: str) -> None:
        """Mark the pod to be deleted first when its ReplicaSet scales down."""
        ...

    async def active(self) -> tuple[TemporaryChange, ...]:
        """Return the temporary changes to workloads, PDBs and pods that have not been reverted yet,
        from any upgrade run."""
        ...

    async def revert(self, change: TemporaryChange) -> None:
        """Revert a temporary change to a Kubernetes object. Restore the previous value unless
        another client has changed it since, and remove pawl's record of the change from the object.

        For a restart, only the marker is removed, because reverting the pod template would restart
        the pods again.
        """
        ...
