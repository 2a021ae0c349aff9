"""The interface for making changes through the Kubernetes API, such as cordoning nodes and evicting
pods.

Pods are evicted through the Eviction API. A 429 response means that a PodDisruptionBudget (PDB)
does not currently allow the eviction.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Protocol

import msgspec

from pawl.core.model.facts.cluster import Taint

if TYPE_CHECKING:
    from pawl.core.ports.watch import WatchEvent


class Pod(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a pod that a drain needs.

    `owner` is the "Kind/name" of the controller, or "" for an unmanaged pod. `released` is the
    controller from which pawl detached the pod so that its replacement starts first, or "".
    `template` is the pod template hash, if the ReplicaSet selects by it.
    """

    namespace: str
    name: str
    uid: str
    node: str
    owner: str = ""
    mirror: bool = False
    ready: bool = False
    pending: bool = False
    """Whether some containers have not started yet, for example because an image is missing."""
    terminating: bool = False
    finished: bool = False
    grace_seconds: float = 30.0
    priority: int = 0
    released: str = ""
    template: str = ""
    victim: bool = False
    """Whether pawl marked this pod to be deleted first when its ReplicaSet scales down."""
    marked_by: str = ""
    """The upgrade run that labeled this pod, in the form "pawl:<run>", as recorded in the pod's own
    metadata."""
    finalizers: tuple[str, ...] = ()
    tolerates_cordon: bool = False
    """Whether the pod tolerates a cordon, as the operators of many network plugins do. The
    scheduler may then place its replacement on the same node."""
    cpu: int = 0
    """The CPU request in millicores, as the scheduler computes it."""
    memory: int = 0
    """The memory request in bytes."""

    @property
    def controller(self) -> str:
        """Return the controller that owns the pod. If pawl has temporarily detached the pod from
        its ReplicaSet, return that ReplicaSet."""
        return self.released or self.owner

    @property
    def stays_on_node(self) -> bool:
        """Return whether a drain skips the pod: it is a static, DaemonSet or terminated pod."""
        return self.mirror or self.finished or self.owner.startswith("DaemonSet/")


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The ready and desired replicas of a Deployment, ReplicaSet or StatefulSet.

    A deleted workload has no desired replicas. `pending` names an unscheduled pod and the reason.
    """

    ready: int
    desired: int
    pending: str = ""


class EvictionResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an eviction request.

    Attributes:
        ok: The eviction was accepted, or the pod no longer exists.
        why: The API server's error message.
        retry: Whether a retry can succeed, as after a 429, a webhook error or a server error.
        budget: The PDB that blocked the eviction.
        busy: The API server is rate limiting requests.
        overlapping: More than one PDB selects the pod, so the API never evicts it.
    """

    ok: bool
    why: str = ""
    retry: bool = True
    budget: str = ""
    busy: bool = False
    overlapping: bool = False


class Kube(Protocol):
    async def watch(self, on_change: Callable[[WatchEvent], None]) -> None:
        """Watch pods, nodes, PDBs and VolumeAttachments until canceled. The callback receives all
        existing objects first, and then every change.

        An interrupted watch is reported as well, and reconnects automatically.
        """
        ...

    async def pods_on(self, node: str) -> tuple[Pod, ...]: ...

    async def kubeadm_config(self) -> str:
        """Return kubeadm's ClusterConfiguration as YAML, or "" if the cluster has none."""
        ...

    async def add_kubeadm_flags(self, flags: Sequence[str]) -> None:
        """Add flags to `apiServer.extraArgs` in kubeadm-config, unless they are already set."""
        ...

    async def set_kubeadm_version(self, version: str) -> None:
        """Raise `kubernetesVersion` in the kubeadm-config ConfigMap, and replace the frozen image
        registry (k8s.gcr.io) with the current one."""
        ...

    async def cordon(self, node: str, owner: str) -> bool:
        """Cordon the node, disable its scale-down, and record `owner` as the one who cordoned it.
        Returns False if someone else has already cordoned it."""
        ...

    async def uncordon(self, node: str, owner: str) -> None:
        """Uncordon the node and restore its scale-down setting, but only if `owner` cordoned it."""
        ...

    async def set_scale_down(self, node: str, *, disabled: bool) -> None:
        """Keep the Cluster Autoscaler from deleting the node, or restore the node's own setting."""
        ...

    async def taint(self, node: str, taint: Taint) -> None:
        """Add the taint, unless the node already has one with the same key and effect."""
        ...

    async def untaint(self, node: str, taint: Taint) -> None:
        """Remove exactly this taint. A taint with the same key but another value is kept."""
        ...

    async def evict(self, pod: Pod) -> EvictionResult:
        """Evict the pod with a UID precondition, which protects a new pod with the same name."""
        ...

    async def delete(self, pod: Pod) -> None:
        """Delete the pod by UID, bypassing the Eviction API.

        The Eviction API always rejects a pod that two PDBs select. The caller must check both PDBs.
        """
        ...

    async def allowed_disruptions(self, pod: Pod) -> dict[str, int]:
        """Return the currently allowed disruptions of each PDB that selects the pod, by PDB
        name."""
        ...

    async def release(self, pod: Pod, owner: str) -> bool:
        """Detach the pod from its ReplicaSet, which then creates a replacement immediately.

        The pod keeps serving, and is labeled with `owner`. Returns False if it no longer exists.
        """
        ...

    async def reattach(self, pod: Pod) -> None:
        """Return a detached pod to its ReplicaSet, which then deletes the surplus pod."""
        ...

    async def released(self) -> tuple[Pod, ...]:
        """Return all pods that pawl has detached from their ReplicaSets and that still exist, on
        any node."""
        ...

    async def replica_status(self, namespace: str, owner: str) -> ReplicaStatus:
        """Return the ready and desired replica counts of a workload, given as "Kind/name". Only the
        pods that the workload owns are counted."""
        ...

    async def cpu_utilization(self, namespace: str) -> dict[str, float]:
        """Return the CPU usage of each pod as a fraction of its limit.

        Pods without a limit are omitted. The result is empty if metrics.k8s.io is not available.
        """
        ...

    async def delete_node(self, node: str) -> None: ...

    async def volumes_attached(self, node: str) -> int:
        """Return the number of VolumeAttachments that still refer to the node."""
        ...


class LeaderLeases(Protocol):
    """The leader election Leases of kube-controller-manager and kube-scheduler in kube-system."""

    async def holder(self, component: str) -> str | None:
        """Return the identity of a component's current leader from its leader election Lease.
        Returns "" if there is no leader, or None if there is no Lease."""
        ...

    async def free(self, component: str, holder: str) -> bool:
        """Release the leader election Lease of a leader that has exited. Returns False if the
        Lease's holder has changed in the meantime.

        This has the same effect as client-go's ReleaseOnCancel.
        """
        ...
