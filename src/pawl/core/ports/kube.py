"""The interface for making changes through the Kubernetes API, such as cordoning nodes and evicting
pods.

Pods are evicted through the Eviction API. A 429 response means that a PodDisruptionBudget (PDB)
does not currently allow the eviction.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Protocol

import msgspec

from pawl.core.model.conditions import Verdict
from pawl.core.model.facts.cluster import KubeadmState, Taint
from pawl.core.model.facts.destinations import Destinations
from pawl.core.model.facts.workloads import ForcedRestart
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import WatchEvent


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of a workload's pods.

    Attributes:
        ready_uids: The pods that are Ready and not terminating.
        desired: The replica count.
        has_scale: Whether pawl can read the replica count. If not, `desired` counts existing pods.
        pending: A pod that the scheduler found unschedulable, with the reason.
        starting: The names of the other pods that are not Ready.
        initializing: Whether a pod is pulling images or running init containers without an error.
        failure: Why a pod cannot be created or a container cannot run.
        rolling: Whether a Deployment's rollout is in progress.
        restarted_at: The value of the restart annotation in the pod template.
    """

    ready_uids: frozenset[str] = frozenset()
    desired: int = 0
    has_scale: bool = True
    pending: str = ""
    starting: tuple[str, ...] = ()
    initializing: bool = False
    failure: str = ""
    rolling: bool = False
    restarted_at: str = ""

    @property
    def ready(self) -> int:
        return len(self.ready_uids)


class EvictionResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an eviction request.

    Attributes:
        ok: The eviction was accepted, or the pod no longer exists.
        why: The API server's error message.
        retry: Whether a retry can succeed, as after a 429, a webhook error or a server error.
        budget: The PDB that blocked the eviction.
        busy: The API server is rate limiting requests.
    """

    ok: bool
    why: str = ""
    retry: bool = True
    budget: str = ""
    busy: bool = False


class PodCheck(msgspec.Struct, frozen=True):
    """The result of testing a copy of a pod on a node.

    If the pod's namespace admits no copy, `denial` is the reason. The copy was then created in
    kube-system, without the pod's Secrets and ConfigMaps.
    """

    verdict: Verdict
    denial: str = ""


class Kube(Protocol):
    async def watch(
        self,
        on_change: Callable[[WatchEvent], None],
        first_drain: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        """Watch the objects of each `WatchKind` until canceled. The callback receives all existing
        objects first, and then every change. Kinds that only drains need are watched once
        `first_drain` returns.

        An interrupted watch is reported as well, and reconnects automatically.
        """
        ...

    async def pods_on(self, node: str) -> tuple[Pod, ...]: ...

    async def write_record(self, name: str, data: dict[str, str]) -> None:
        """Add entries to one of pawl's ConfigMaps in kube-system, and create it if necessary."""
        ...

    async def read_record(self, name: str) -> dict[str, str]:
        """Return the entries that `write_record` has stored under this name."""
        ...

    async def destinations(self, names: Collection[str], *, has_api: bool) -> Destinations:
        """Return the destinations in the kubeconfig and, with `has_api`, in the cluster's objects.
        Each of `names` and each name of the API adds the addresses to which it resolves."""
        ...

    async def kubeadm_config(self) -> str:
        """Return kubeadm's ClusterConfiguration as YAML, or "" if the cluster has none."""
        ...

    async def kubeadm_state(self) -> KubeadmState:
        """Return the versions that kubeadm's ClusterConfiguration selects."""
        ...

    async def set_etcd_tag(self, tag: str, *, is_recorded: bool) -> None:
        """Set `etcd.local.imageTag` in kubeadm-config, or remove it if `tag` is "". `is_recorded`
        marks the tag as pawl's own."""
        ...

    async def add_kubeadm_flags(self, flags: Sequence[str]) -> None:
        """Add flags to `apiServer.extraArgs` in kubeadm-config, unless they are already set."""
        ...

    async def set_kubeadm_version(self, version: str, *, lower: bool = False) -> None:
        """Raise `kubernetesVersion` in the kubeadm-config ConfigMap, and replace the frozen image
        registry (k8s.gcr.io) with the current one. With `lower`, revert the ConfigMap instead."""
        ...

    async def bind_cluster_admins(self) -> None:
        """Create the ClusterRoleBinding kubeadm:cluster-admins, unless it exists."""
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

    async def set_load_balancer_exclusion(self, node: str, *, excluded: bool) -> None:
        """Add or remove pawl's exclusion label. A label with another value is never changed."""
        ...

    async def check_pod(
        self, pod: str, node: str, seconds: float, on_poll: Callable[[], None]
    ) -> PodCheck:
        """Check that a node creates the containers of a copy of a pod ("namespace/name") within
        `seconds`. The copy runs no code. The verdict is unknown if no copy is admitted or the node
        takes longer. `on_poll` can end the check by raising an exception."""
        ...

    async def delete_pod_copies(self) -> None:
        """Delete the copies that an interrupted `check_pod` has left."""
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

    async def eviction_denial(self, pod: str) -> str | None:
        """Send the eviction of a pod ("namespace/name") as a server-side dry run, and return why a
        PDB or admission control denies it, or None. Raises `StepFailed` or `Unreachable` for any
        other error, such as a missing permission."""
        ...

    async def restart(self, workload: str, at: str) -> str | None:
        """Start a rolling restart of a Deployment ("namespace/Kind/name") by setting its restart
        annotation to the timestamp `at`. Return the API server's error if it rejects that."""
        ...

    async def restart_denial(self, workload: str) -> str | None:
        """Send a restart as a server-side dry run, and return why it would fail, or None."""
        ...

    async def forced_restarts(self) -> list[ForcedRestart]:
        """Return the StatefulSets whose revision has the format of `REVISION_FORMAT_CHANGED`, with
        the result of a dry run of their pod. Raises `StepFailed` or `Unreachable`."""
        ...

    async def latest_warning(self, pod: Pod) -> str:
        """Return the pod's latest Warning event as "reason: message", or "". It is untrusted."""
        ...

    async def lease_holders(self) -> list[str]:
        """Return the holder identities of all Leases, except for the heartbeats of nodes."""
        ...

    async def replica_status(self, workload: str) -> ReplicaStatus:
        """Return the state of the pods that a workload ("namespace/Kind/name") of any kind owns.
        The pods are read after the workload, and never from a cache."""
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
