"""The Kubernetes API, as far as pawl changes something in it.

Eviction goes by the Eviction API alone; a 429 is the budget speaking and means "wait".
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Protocol

import msgspec

from pawl.model.facts.cluster import Taint

if TYPE_CHECKING:
    from pawl.ports.watch import Change


class Pod(msgspec.Struct, frozen=True, kw_only=True):
    """A pod as a drain sees it. `owner` is "Kind/name" of its controller, "" for a bare pod.

    `released` is the owner that pawl took it from so that its successor starts first, "" if it was
    not; `template` the hash of its template, where its ReplicaSet knows it by one."""

    namespace: str
    name: str
    uid: str
    node: str
    owner: str = ""
    mirror: bool = False
    ready: bool = False
    pending: bool = False
    """Not all of its containers have been started: an image is missing, say."""
    terminating: bool = False
    finished: bool = False
    grace_seconds: float = 30.0
    priority: int = 0
    released: str = ""
    template: str = ""
    victim: bool = False
    """It is the one that its ReplicaSet ends first when there is one too many."""
    marked_by: str = ""
    """Whose marks these are ("pawl:<run>"), as the pod itself says."""
    finalizers: tuple[str, ...] = ()
    tolerant: bool = False
    """It tolerates a cordon: the scheduler may put its successor on the node that it leaves, as
    that of many a network plugin's operator."""
    cpu: int = 0
    """Thousandths of a core that it asks for, as the scheduler counts them."""
    memory: int = 0
    """Bytes that it asks for."""

    @property
    def controller(self) -> str:
        """Return the pod's owner, even while it is released from it."""
        return self.released or self.owner

    @property
    def stays_on_node(self) -> bool:
        """Return whether the pod belongs to its node or has ended, so that no drain moves it."""
        return self.mirror or self.finished or self.owner.startswith("DaemonSet/")


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """How many pods a Deployment, ReplicaSet or StatefulSet has Ready, and how many it wants. One
    that is gone wants none. `pending` names a pod of it that has no node, and why."""

    ready: int
    wanted: int
    pending: str = ""


class Evicted(msgspec.Struct, frozen=True, kw_only=True):
    """`ok`: accepted, or already gone. Otherwise `why` is the API's sentence, `retry` whether
    waiting can help (429, webhook or server error) and `budget` the PDB that said no. `busy`: the
    server itself asks for less. `overlapping`: two budgets select the pod, which is never evicted.
    """

    ok: bool
    why: str = ""
    retry: bool = True
    budget: str = ""
    busy: bool = False
    overlapping: bool = False


class Kube(Protocol):
    async def watch(self, tell: Callable[[Change], None]) -> None:
        """Tell of every pod, node, budget and volume attachment, and of each change, until
        cancelled. It goes on by itself after whatever interrupts it, and says so."""
        ...

    async def pods_on(self, node: str) -> tuple[Pod, ...]: ...

    async def kubeadm_config(self) -> str:
        """Return kubeadm's configuration of the cluster, as YAML; "" where there is none."""
        ...

    async def add_kubeadm_flags(self, flags: Sequence[str]) -> None:
        """Add flags to `apiServer.extraArgs` in kubeadm-config, unless they are already set."""
        ...

    async def tell_kubeadm(self, version: str) -> None:
        """Have kubeadm's configuration of the cluster name this release, where an older one stands
        there."""
        ...

    async def cordon(self, node: str, owner: str) -> bool:
        """Cordon and mark whose cordon it is; False (untouched) if somebody else's stands."""
        ...

    async def uncordon(self, node: str, owner: str) -> None:
        """Give back our own cordon; never touches another's."""
        ...

    async def taint(self, node: str, taint: Taint) -> None:
        """Add the taint; one of the same key and effect that is there already stands for it."""
        ...

    async def untaint(self, node: str, taint: Taint) -> None:
        """Take off exactly this taint: another value of its key is somebody else's."""
        ...

    async def evict(self, pod: Pod) -> Evicted:
        """Evict by UID precondition, so a new pod of the same name is never hit."""
        ...

    async def delete(self, pod: Pod) -> None:
        """Delete the pod (by UID) without the Eviction API.

        That API refuses a pod of two budgets whatever they allow; the caller has checked both.
        """
        ...

    async def allowances(self, pod: Pod) -> dict[str, int]:
        """Name -> disruptions allowed now, for each budget that selects the pod."""
        ...

    async def release(self, pod: Pod, owner: str) -> bool:
        """Take the pod out of its ReplicaSet, which makes another at once, and mark whose release
        it is. It goes on serving. False if the pod has gone meanwhile."""
        ...

    async def take_back(self, pod: Pod) -> None:
        """Undo a release: its ReplicaSet has it again, and ends the pod that is too many."""
        ...

    async def released(self) -> tuple[Pod, ...]:
        """Return all released pods that still exist, on every node."""
        ...

    async def replica_status(self, namespace: str, owner: str) -> ReplicaStatus:
        """Return how many pods of "Kind/name" are Ready and wanted, counted over its own pods."""
        ...

    async def loads(self, namespace: str) -> dict[str, float]:
        """Return the CPU use of each pod as a share of its limit.

        Empty if metrics.k8s.io is not served; pods without a limit are left out.
        """
        ...

    async def delete_node(self, node: str) -> None: ...

    async def volumes_attached(self, node: str) -> int:
        """Return how many VolumeAttachments still name the node."""
        ...


class Holders(Protocol):
    """The Leases kube-system/COMPONENT of controller-managers and schedulers."""

    async def holder(self, component: str) -> str | None:
        """Return the identity of the leader, "" if nobody leads; None if there is no Lease."""
        ...

    async def free(self, component: str, holder: str) -> bool:
        """Empty the Lease of a holder that has ended; return False if others hold it by now.

        The holder would do the same with client-go's ReleaseOnCancel.
        """
        ...
