"""The interface for controlling the load balancer in front of the API servers.

The time that a server needs to leave and rejoin depends only on the kind of load balancer
(`core/model/settings/balancing.py`), so the planner can estimate it without using this port.
"""

from typing import Protocol

from pawl.core.model.facts.cluster import BalancerMember


class Balancer(Protocol):
    async def members(self) -> tuple[BalancerMember, ...]: ...

    async def connection_count(self, name: str) -> int | None:
        """Return a counter of the connections that the load balancer has sent to the server.

        The counter starts at an arbitrary value and never decreases. A caller polls it to detect
        that no new connections arrive. Returns None if the load balancer has no such counter, in
        which case a drained server keeps serving for the maximum drain time.
        """
        ...

    async def drain(self, name: str, epoch: int, since: float | None = None) -> None:
        """Make the load balancer stop sending new connections to an API server. Existing
        connections stay open.

        `since` has the same meaning as in `Hosts.stop`, and refers to the load balancer's host.
        """
        ...

    async def enable(self, name: str, epoch: int) -> None: ...

    async def add(self, name: str, address: str, epoch: int) -> None:
        """Add an API server to the load balancer's persistent configuration, with a health check.
        The server stays in maintenance mode until `enable` is called."""
        ...

    async def remove(self, name: str, epoch: int) -> None: ...
