"""Implements pawl's load balancer interface for AWS load balancers.

AWS cannot check pawl's fencing epoch, so each change is first recorded on the API server's host.
The host rejects a stale pawl process, and its record shows the next process which servers were left
drained.

A Network Load Balancer keeps sending new connections for 2 to 5 minutes after it reports a target
as `draining` (aws/containers-roadmap#470, kubernetes-sigs/aws-load-balancer-controller#1834,
#2366). pawl therefore checks for new connections on the host, not through AWS. Only connections
from the load balancer's addresses are counted, because pods keep connecting through the
`kubernetes` Service.

pawl does not log in to the machines of a group, so it neither records their drains on the host nor
counts their connections.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

import anyio

from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import BalancerMember
from pawl.core.model.settings.machines import GroupHost, HostConfig
from pawl.infra.aws.targets import NOT_REGISTERED, Targets

CACHE_SECONDS = 1.0
"""Seconds to cache target health from AWS, because a run polls several times per second."""
CONSISTENCY_SECONDS = 60.0
"""Seconds to wait until a registration or deregistration appears in AWS's responses."""


class DrainRecords(Protocol):
    """Operations that the AWS load balancer adapter performs on an API server's host."""

    async def record_drain_state(
        self, host: str, epoch: int, state: str, server: str, since: float | None = None
    ) -> None:
        """Record on the host that an API server is drained ("drain") or back in use ("ready").

        The intermediate state "returning" only checks the epoch and leaves the record unchanged.

        Raises:
            Fenced: The host has seen a newer pawl process.
        """
        ...

    async def connected_peers(self, host: str, port: int) -> frozenset[str]:
        """List the peers (ADDRESS:PORT) connected to a port, excluding the host itself and pawl."""
        ...


class AwsBalancer:
    """Implements `Balancer` for an AWS target group or Classic Load Balancer.

    `hosts` returns the current control plane hosts, and `port` is the API server port.
    """

    def __init__(
        self,
        targets: Targets,
        records: DrainRecords,
        hosts: Callable[[], Sequence[HostConfig]],
        port: int,
    ) -> None:
        self._targets = targets
        self._records = records
        self._hosts = hosts
        self._port = port
        self._lock = asyncio.Lock()
        self._cache: tuple[float, tuple[HostConfig, ...], tuple[BalancerMember, ...]] | None = None
        self._seen_peers: dict[str, set[str]] = {}
        self._sources: frozenset[str] | None = None

    async def members(self) -> tuple[BalancerMember, ...]:
        """List all control plane hosts. A host that is not registered has the state `maint`."""
        async with self._lock:
            hosts = tuple(self._hosts())
            if self._cache is not None:
                cached_at, cached_hosts, members = self._cache
                if cached_hosts == hosts and anyio.current_time() - cached_at < CACHE_SECONDS:
                    return members
            names = await self._targets.named(hosts)
            statuses = await self._targets.statuses()
            members = tuple(
                BalancerMember(
                    name=host.name,
                    address=f"{host.address}:{self._port}",
                    host=host.name,
                    admin=status.admin,
                    check=status.check,
                )
                for host in hosts
                for status in [statuses.get(names.get(host.name, ""), NOT_REGISTERED)]
            )
            self._cache = anyio.current_time(), hosts, members
            return members

    async def connection_count(self, name: str) -> int | None:
        if not self._uses_ssh(name):
            return None if self._targets.lags else 0
        seen = self._seen_peers.setdefault(name, set())
        if self._sources is None:
            self._sources = await self._targets.sources()
        peers = await self._records.connected_peers(name, self._port)
        seen |= {p for p in peers if not self._sources or p.rpartition(":")[0] in self._sources}
        return len(seen)

    async def drain(self, name: str, epoch: int, since: float | None = None) -> None:
        target = await self._target(name)
        await self._targets.check_can_deregister(target)
        if self._uses_ssh(name):
            self._sources = await self._targets.sources()  # they may change, and AWS may refuse
            await self._records.record_drain_state(name, epoch, "drain", name, since)
        await self._targets.deregister(target)
        await self._wait_until_reported(target, is_registered=False)

    async def enable(self, name: str, epoch: int) -> None:
        target = await self._target(name)
        if self._uses_ssh(name):
            await self._records.record_drain_state(name, epoch, "returning", name)
        await self._targets.register(target)
        await self._wait_until_reported(target, is_registered=True)
        if self._uses_ssh(name):
            await self._records.record_drain_state(name, epoch, "ready", name)

    async def add(self, name: str, address: str, epoch: int) -> None:
        """Add a control plane host to the load balancer's pool. On AWS this does nothing, because
        every control plane host already counts as a member and `enable` registers it."""

    async def remove(self, name: str, epoch: int) -> None:
        """Deregister a host from the load balancer permanently. If its EC2 instance is gone, AWS
        has already deregistered it."""
        host = next((h for h in self._hosts() if h.name == name), None)
        target = (await self._targets.named([host])).get(name) if host else None
        if target is not None:
            await self._targets.deregister(target)
        await self._clear_cache()

    def _uses_ssh(self, name: str) -> bool:
        return any(h.name == name and not isinstance(h, GroupHost) for h in self._hosts())

    async def _wait_until_reported(self, target: str, *, is_registered: bool) -> None:
        """Wait until AWS reports a change, so that an outdated response does not look as if another
        tool had reverted it. After a timeout, the calling step reports the state."""
        try:
            with anyio.move_on_after(CONSISTENCY_SECONDS):
                while True:
                    status = (await self._targets.statuses()).get(target, NOT_REGISTERED)
                    if (status.admin == "ready") == is_registered:
                        return
                    await anyio.sleep(CACHE_SECONDS)
        finally:
            await self._clear_cache()

    async def _clear_cache(self) -> None:
        async with self._lock:  # a poll that began before the change must not be cached
            self._cache = None

    async def _target(self, name: str) -> str:
        hosts = [h for h in self._hosts() if h.name == name]
        found = (await self._targets.named(hosts)).get(name)
        if found is None:
            raise StepFailed(
                f"no EC2 instance in the load balancer's VPC has the address of {name}: "
                "check `hosts` in pawl.yaml against your instances"
            )
        return found
