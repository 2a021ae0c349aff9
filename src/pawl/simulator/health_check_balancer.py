"""Simulate a load balancer that only checks /readyz and that pawl cannot drain.

A stopping API server fails /readyz immediately, and keeps serving during its shutdown delay. The
load balancer sends it new connections until its health checks fail, and any connections that arrive
after the server has exited are refused.
"""

from dataclasses import dataclass, field

from pawl.core.model.durations import parse_go_duration
from pawl.core.model.facts import flags
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.simulator.machine import SimHost
from pawl.simulator.surroundings import Surroundings

KUBELET_GRACE_SECONDS, SYSTEMD_GRACE_SECONDS = 30.0, 90.0
"""The default times until a stopping process is killed (terminationGracePeriodSeconds and
DefaultTimeoutStopSec)."""


def shutdown_seconds(host: SimHost, component: str) -> float:
    """Return how long a component keeps serving after SIGTERM.

    For an API server, this is its shutdown delay, limited by the time until it is killed.
    """
    unit = host.units[component]
    if component != "kube-apiserver":
        return 0.0
    delay = parse_go_duration(flags.value_of(unit.flags, "--shutdown-delay-duration") or "")
    default_grace = KUBELET_GRACE_SECONDS if component in host.pods else SYSTEMD_GRACE_SECONDS
    return min(delay, default_grace if unit.grace is None else unit.grace)


@dataclass
class HealthCheckBalancer:
    """A simulated load balancer that detects API server failures only through health checks.

    `detection_seconds` is the time that it needs to detect a change in a server's readiness.
    It is None if pawl drains the load balancer or there is none.
    """

    detection_seconds: float | None = None
    misses_shutdown: bool = False
    """Whether the load balancer's health check keeps passing during an API server's shutdown
    delay."""
    refused: list[tuple[str, float]] = field(default_factory=list)
    """One (API server, seconds) entry for each period in which new connections were refused."""

    def configure(self, balancer: LoadBalancerConfig | None) -> None:
        """Apply the load balancer settings from pawl.yaml."""
        uses_health_checks = balancer is not None and balancer.kind == "health"
        self.detection_seconds = (
            balancer.detection_time if balancer and uses_health_checks else None
        )
        self.misses_shutdown = balancer is not None and balancer.misses_shutdown

    def stopped(self, world: Surroundings, host: str, serves: float) -> None:
        """Record how long the load balancer sends connections to a stopped API server that refuses
        them. The server keeps serving for `serves` seconds after the stop."""
        others = [n for n, h in world.hosts.items() if "kube-apiserver" in h.units and n != host]
        if self.detection_seconds is None or not others:
            return
        serves = 0.0 if self.misses_shutdown else serves
        if serves < self.detection_seconds:
            self.refused.append((host, self.detection_seconds - serves))
        since = world.now - self.detection_seconds
        if not any(world.hosts[n].units["kube-apiserver"].ready_at <= since for n in others):
            world.violations.append(
                f"API server {host} was stopped before the load balancer had found another one"
            )
