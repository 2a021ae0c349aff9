"""The `load_balancer` section of pawl.yaml: the load balancer in front of the API servers."""

from typing import Annotated

import msgspec
from msgspec import Meta

from pawl.core.model.settings import balancing
from pawl.core.model.settings.section import Seconds, Section

_SHUTDOWN_CHECKS = ("/readyz", "/readyz/shutdown")


class LoadBalancerConfig(Section, frozen=True, kw_only=True):
    """The load balancer in front of the API servers. docs/how-to/load-balancers.md describes each
    kind."""

    kind: balancing.Kind = "haproxy"
    """Type of the load balancer."""
    host: str = ""
    """Name of the HAProxy host in `hosts`."""
    address: str = ""
    """The virtual IP address, for the kinds `virtual-ip` and `health`."""
    vip_service: str = "keepalived.service"
    """The service that assigns the virtual IP to a control plane node: a systemd unit, or a static
    pod manifest such as /etc/kubernetes/manifests/kube-vip.yaml."""
    name: str = ""
    """On AWS: the ARN of the API servers' target group, or the name of the classic load
    balancer."""
    detection_time: Seconds = 10.0
    """Time that a load balancer not controlled by pawl needs to detect a change in an API
    server's readiness: its health check interval times its threshold."""
    health_check: Annotated[str, Meta(pattern=r"^(/[A-Za-z0-9_./-]*|tcp|none)$")] = "/readyz"
    """For the kind `health`: the path that the load balancer checks on API servers, `tcp` for a
    connection check, or `none`. Only /readyz fails during an API server's shutdown delay."""
    backend: str = "apiservers"
    """Name of the HAProxy backend that contains the API servers."""
    socket: str = "/run/haproxy/admin.sock"
    """Path to HAProxy's runtime socket, which must have `level admin`."""
    config: str = "/etc/haproxy/haproxy.cfg"
    """Path to HAProxy's configuration file. pawl updates the file when it adds or removes
    servers."""
    drain_delay: Seconds | None = None
    """Minimum time that an API server keeps serving after it is drained. Defaults to 1s for
    `haproxy`, 3m for `aws-nlb` and 30s for `aws-elb`. The default for `aws-elb` ends early once AWS
    reports that the server's connections have ended."""
    drain_timeout: Seconds | None = None
    """Time after which a drained API server is stopped even if it still receives new connections.
    Defaults to 10s for `haproxy`, and 5m for `aws-nlb` and `aws-elb`."""
    registration_time: Seconds | None = None
    """Time until the load balancer sends connections to an API server that is ready again. Used for
    the plan's duration estimate. Defaults to 0s for `haproxy`, 4m for `aws-nlb` and 30s for
    `aws-elb`."""

    @property
    def is_managed(self) -> bool:
        """Return whether pawl itself removes an API server from this load balancer before stopping
        the server."""
        return self.kind not in ("health", "local")

    @property
    def detects_shutdown(self) -> bool:
        """Return whether the load balancer's health check detects that an API server is shutting
        down, and removes the server during its shutdown delay."""
        return self.kind == "health" and self.health_check.rstrip("/") in _SHUTDOWN_CHECKS

    @property
    def misses_shutdown(self) -> bool:
        """Return whether the load balancer sends connections to an API server until it exits."""
        return self.kind == "health" and not self.detects_shutdown

    @property
    def times(self) -> balancing.BalancerTiming:
        """Return the default timing for this kind of load balancer, with overrides applied."""
        configured = {
            "drain_delay": self.drain_delay,
            "drain_timeout": self.drain_timeout,
            "registration_time": self.registration_time if self.is_managed else self.detection_time,
        }
        overrides = {name: value for name, value in configured.items() if value is not None}
        times = msgspec.structs.replace(balancing.DEFAULT_TIMING[self.kind], **overrides)
        if self.drain_delay is not None:  # The operator has measured this load balancer.
            times = msgspec.structs.replace(times, reports_release=False)
        return times
