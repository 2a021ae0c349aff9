"""An address that moves between the control planes, by keepalived or kube-vip.

One of them holds it, and all users are on its API server. A control plane is out while it takes no
part: then the address leaves it before its API server stops, and does not come back before that
serves again. keepalived gives it up when its unit stops (RFC 5798, 6.4.3: an advertisement of
priority 0), kube-vip when its pod ends (pkg/cluster, ReleaseOnCancel). Connections through the
address end when it moves, so the holder goes last.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence

from pawl.adapters.hosts import SshHosts
from pawl.model.endpoints import with_port
from pawl.model.errors import StepFailed
from pawl.model.facts.cluster import BalancerMember
from pawl.model.settings.load_balancer import LoadBalancerConfig
from pawl.model.settings.machines import HostConfig

MOVES_SECONDS = 20.0
"""Until another control plane has the address: a second with keepalived; with kube-vip until its
pod has ended and the next one has asked for the Lease, some seconds."""
POLL_SECONDS = 0.2
LOOK = """\
case $3 in
/*) [ ! -e "$3" ] || echo part ;;
*) ! systemctl is-active --quiet -- "$3" || echo part ;;
esac
[ -z "$(ip -o address show to "$1")" ] || echo holds
case $1 in *:*) set -- "[$1]" "$2" ;; esac # `ss` takes the end of a bare one for a port
ss -Htn state established src "$1" sport = ":$2" | sed 's/^.*$/session/'
"""


class MovingAddress:
    """`Balancer` over the guard of each control plane."""

    def __init__(
        self,
        config: LoadBalancerConfig,
        guard: SshHosts,
        hosts: Callable[[], Sequence[HostConfig]],
        port: int,
        seconds: float = MOVES_SECONDS,
    ) -> None:
        """`hosts` are the control planes, `port` is that of their API servers."""
        self._config = config
        self._guard = guard
        self._hosts = hosts
        self._port = port
        self._seconds = seconds

    async def members(self) -> tuple[BalancerMember, ...]:
        return tuple(await asyncio.gather(*(self._member(h.name) for h in self._hosts())))

    async def _member(self, host: str) -> BalancerMember:
        address = self._config.address
        argv = ["/bin/sh", "-c", LOOK, "sh", address, str(self._port), self._config.mover]
        told = (await self._guard.ask(host, argv)).split()
        return BalancerMember(
            name=host,
            address=with_port(address, self._port),
            host=host,
            admin="ready" if "part" in told else "drain",
            check="up" if "part" in told else "unknown",
            sessions=told.count("session"),
            holds="holds" in told,
        )

    async def given(self, name: str) -> int | None:
        """Return the same number always: nobody new comes once the address is elsewhere."""
        return 0

    async def drain(self, name: str, epoch: int, since: float | None = None) -> None:
        """Let the address leave this control plane, and return when another one has it."""
        await self._order("leave", name, epoch)
        end = time.monotonic() + self._seconds
        while not any(m.holds for m in await self.members() if m.name != name):
            if time.monotonic() >= end:
                await self._order("join", name, epoch)
                raise StepFailed(
                    f"no other control plane has taken {self._config.address} within "
                    f"{self._seconds:g} s, so {name} takes part again; see what "
                    f"{self._config.mover} says on the others"
                )
            await asyncio.sleep(POLL_SECONDS)

    async def enable(self, name: str, epoch: int) -> None:
        await self._order("join", name, epoch)

    async def add(self, name: str, address: str, epoch: int) -> None:
        """Nothing: a control plane takes part by what is set up on it."""

    async def remove(self, name: str, epoch: int) -> None:
        """Nothing: it takes part no more when its machine is gone."""

    async def _order(self, verb: str, name: str, epoch: int) -> None:
        await self._guard.guarded(name, epoch, "address", verb, name, self._config.mover)
