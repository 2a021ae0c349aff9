"""Controls a virtual IP address that keepalived or kube-vip moves between control plane hosts.

One host holds the address, and all clients connect to the API server on that host. To drain a host,
pawl stops keepalived or kube-vip there. The address then moves away before the API server stops,
and cannot return until the API server is serving again.

keepalived releases the address when its systemd unit stops (RFC 5798, 6.4.3: an advertisement with
priority 0). kube-vip releases it when its pod terminates (pkg/cluster, ReleaseOnCancel). A failover
breaks existing connections, so the host that holds the address is upgraded last.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

from pawl.core.adapters.hosts import SshHosts, operations, scripts
from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import BalancerMember
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig

FAILOVER_SECONDS = 20.0
"""Timeout for another control plane host to take over the virtual IP address.

keepalived needs about a second. kube-vip needs several seconds, until its pod has terminated and
another pod has acquired the Lease.
"""
POLL_SECONDS = 0.2
STATUS_SCRIPT = scripts.load("virtual_ip_status")


class VirtualIpBalancer:
    """Implements the load balancer interface for a virtual IP address, by running pawl's fencing
    script (guard.sh) on each control plane host."""

    def __init__(
        self,
        config: LoadBalancerConfig,
        guard: SshHosts,
        hosts: Callable[[], Sequence[HostConfig]],
        port: int,
        seconds: float = FAILOVER_SECONDS,
    ) -> None:
        """Create the adapter. `hosts` returns the current control plane hosts, and `port` is the
        TCP port of their API servers."""
        self._config = config
        self._guard = guard
        self._hosts = hosts
        self._port = port
        self._seconds = seconds

    async def members(self) -> tuple[BalancerMember, ...]:
        return tuple(await asyncio.gather(*(self._member(h.name) for h in self._hosts())))

    async def _member(self, host: str) -> BalancerMember:
        address = self._config.address
        argv = [
            "/bin/sh",
            "-c",
            STATUS_SCRIPT,
            "sh",
            address,
            str(self._port),
            self._config.vip_service,
        ]
        tokens = (await self._guard.query(host, argv)).split()
        return BalancerMember(
            name=host,
            address=with_port(address, self._port),
            host=host,
            admin="ready" if "part" in tokens else "drain",
            check="up" if "part" in tokens else "unknown",
            sessions=tokens.count("session"),
            has_virtual_ip="holds" in tokens,
        )

    async def connection_count(self, name: str) -> int | None:
        """Return the number of connections sent to a host, which is always reported as 0. A host
        receives no new connections once the virtual IP address has moved away from it."""
        return 0

    async def drain(self, name: str, epoch: int, since: float | None = None) -> None:
        """Move the virtual IP address off a host, and wait until another host holds it."""
        await self._run_guarded("leave", name, epoch)
        end = time.monotonic() + self._seconds
        while not any(m.has_virtual_ip for m in await self.members() if m.name != name):
            if time.monotonic() >= end:
                await self._run_guarded("join", name, epoch)
                raise StepFailed(
                    f"no other control plane host took over {self._config.address} within "
                    f"{self._seconds:g} s, so {name} was re-enabled; check the logs of "
                    f"{self._config.vip_service} on the other hosts"
                )
            await asyncio.sleep(POLL_SECONDS)

    async def enable(self, name: str, epoch: int) -> None:
        await self._run_guarded("join", name, epoch)

    async def add(self, name: str, address: str, epoch: int) -> None:
        """Add a host to the load balancer. This does nothing for a virtual IP address, because a
        host joins through its own keepalived or kube-vip configuration."""

    async def remove(self, name: str, epoch: int) -> None:
        """Remove a host from the load balancer. This does nothing for a virtual IP address, because
        a host stops competing for the address when its machine is deleted."""

    async def _run_guarded(self, verb: str, name: str, epoch: int) -> None:
        words = operations.virtual_ip(verb, name, self._config.vip_service).words
        await self._guard.guarded(name, epoch, *words)
