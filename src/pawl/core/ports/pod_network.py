"""The interface for testing the pod network with short-lived pods."""

from collections.abc import Sequence
from typing import Protocol

from pawl.core.model.pod_network import NodeResult


class PodNetwork(Protocol):
    """All methods but `obstacle` raise `Unreachable` if the Kubernetes API does not respond."""

    async def obstacle(self) -> str | None:
        """Return why the test cannot run in this cluster, or None. Creates nothing."""
        ...

    async def test(self, nodes: Sequence[str], *, new_service: bool) -> list[NodeResult]:
        """Run one test pod on each node, delete the pods, and return one result per node.

        Args:
            new_service: Whether to test a temporary Service instead of the DNS Service. An existing
                Service keeps working if kube-proxy no longer updates the node's rules.
        """
        ...

    async def leftovers(self) -> list[str]:
        """Return the test pods and Services that still exist, as "Kind/name"."""
        ...

    async def delete(self, leftover: str) -> None:
        """Delete a test pod or Service, unless it no longer exists."""
        ...
