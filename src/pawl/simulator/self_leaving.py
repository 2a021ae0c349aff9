"""API servers that leave their load balancer by themselves: it asks /readyz, and nobody drains it.

A server that is told to stop says at once that it is not ready, and serves until its shutdown delay
is over. The balancer sends it connections until its checks have failed: what comes after the
server's end is refused.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from pawl.model.durations import go_seconds
from pawl.model.facts import flags
from pawl.model.settings.load_balancer import LoadBalancerConfig

if TYPE_CHECKING:
    from pawl.simulator.machine import SimHost
    from pawl.simulator.world import World

BY_KUBELET, BY_SYSTEMD = 30.0, 90.0
"""Seconds after which who stops a process kills it, where nothing else is said
(terminationGracePeriodSeconds, DefaultTimeoutStopSec)."""


def serves_on(host: SimHost, component: str) -> float:
    """Return for how many seconds a component serves that is told to stop: an API server for its
    shutdown delay, or until it is killed."""
    unit = host.units[component]
    if component != "kube-apiserver":
        return 0.0
    delay = go_seconds(flags.value_of(unit.flags, "--shutdown-delay-duration") or "")
    usual = BY_KUBELET if component in host.pods else BY_SYSTEMD
    return min(delay, usual if unit.grace is None else unit.grace)


@dataclass
class SelfLeaving:
    """`notices`: the seconds in which the balancer notices that a server is ready, or is not any
    more; None where pawl drains it, or there is none."""

    notices: float | None = None
    misses_shutdown: bool = False
    """Whether its health check keeps passing during an API server's shutdown delay."""
    refused: list[tuple[str, float]] = field(default_factory=list)
    """(API server, seconds in which new connections to it were refused), for each time."""

    def before(self, balancer: LoadBalancerConfig | None) -> None:
        """Take up what pawl.yaml says of the balancer."""
        asks = balancer is not None and balancer.kind == "health"
        self.notices = balancer.detection_time if balancer and asks else None
        self.misses_shutdown = balancer is not None and balancer.misses_shutdown

    def stopped(self, world: World, host: str, serves: float) -> None:
        """Note who is refused, now that a server was told to stop and `serves` for a while yet."""
        others = [n for n, h in world.hosts.items() if "kube-apiserver" in h.units and n != host]
        if self.notices is None or not others:
            return
        serves = 0.0 if self.misses_shutdown else serves
        if serves < self.notices:
            self.refused.append((host, self.notices - serves))
        since = world.now - self.notices
        if not any(world.hosts[n].units["kube-apiserver"].ready_at <= since for n in others):
            world.violations.append(
                f"API server {host} was stopped before the load balancer had found another one"
            )
