"""The interface for reading the current state of the cluster. Every `ClusterState` comes from
it."""

from collections.abc import Collection
from typing import Literal, NamedTuple, Protocol

from pawl.core.model.facts.cluster import ClusterState

StatePart = Literal["machines", "etcd", "api", "nodes", "balancer", "startup"]
"""The parts of the cluster state, such as etcd or the nodes, that a partial refresh can read in
addition to specific hosts. `startup` rereads the free disk space, certificates and other files that
those hosts need at startup, which are otherwise reused from the last observation."""
ALL_PARTS: frozenset[StatePart] = frozenset({"machines", "etcd", "api", "nodes", "balancer"})


class Sample(NamedTuple):
    """The hosts that a periodic observation reads, and its `nodes` (see `Observer.refresh`)."""

    hosts: Collection[str]
    nodes: Collection[str] | None


class Observer(Protocol):
    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        """Read the state of the whole cluster. All data sources, such as hosts, etcd and the
        Kubernetes API, are queried concurrently, each with its own timeout.

        A source that fails is listed in `ClusterState.unread` and does not raise.

        Args:
            known: An earlier observation whose host certificates and free disk space are reused.
                Reading those costs about one second of CPU time per ten hosts.
            sample: If set, the other hosts keep their state from `known`.
        """
        ...

    async def refresh(
        self,
        state: ClusterState,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        """Return a copy of the cluster state in which only the named hosts and the given `parts`,
        such as etcd or the nodes, have been read again.

        This is cheaper than `observe`, because it skips pods, PDBs, workloads and webhooks. Steps
        that poll name only the parts that they need, to limit the load on the cluster.

        Args:
            nodes: If set, these nodes are requested individually, and the nodes are listed only if
                necessary. If `parts` has "nodes", the other nodes are as recent as the run's watch,
                which is not sufficient for a gate. Otherwise, they keep their state.
        """
        ...
