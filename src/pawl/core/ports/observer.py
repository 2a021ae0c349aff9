"""The port for observing the cluster, which is the only source of `ClusterState`."""

from __future__ import annotations

from typing import Literal, Protocol

from pawl.core.model.facts.cluster import ClusterState

StatePart = Literal["machines", "etcd", "api", "nodes", "balancer", "startup"]
"""The parts of the cluster state that a refresh can read in addition to the named hosts. `startup`
rereads the free disk space, certificates and other startup inputs of those hosts, which are
otherwise reused."""
ALL_PARTS: frozenset[StatePart] = frozenset({"machines", "etcd", "api", "nodes", "balancer"})


class Observer(Protocol):
    async def observe(self, known: ClusterState | None = None) -> ClusterState:
        """Read the whole cluster concurrently, with a separate timeout for each source.

        A source that fails is listed in `ClusterState.unread` and does not raise.

        Args:
            known: An earlier observation whose host certificates and free disk space are reused.
                Reading those costs about one second of CPU time per ten hosts.
        """
        ...

    async def refresh(
        self, state: ClusterState, *hosts: str, parts: frozenset[StatePart] = ALL_PARTS
    ) -> ClusterState:
        """Return `state` with `parts` and the named hosts read again.

        This is cheaper than `observe`, because it skips pods, PDBs, workloads and webhooks. Steps
        that poll name only the parts that they need, to limit the load on the cluster.
        """
        ...
