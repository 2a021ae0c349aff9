"""The section `load_balancer` of pawl.yaml: what stands before the API servers."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from pawl.model.settings import balancing
from pawl.model.settings.section import Seconds, Section

_SHUTDOWN_CHECKS = ("/readyz", "/readyz/shutdown")


class LoadBalancerConfig(Section, frozen=True, kw_only=True):
    """The balancer before the API servers. `haproxy` is driven by its runtime socket over SSH.
    `health` is any that pawl cannot drain, such as a cloud's: if it checks /readyz, API servers
    leave it by their own shutdown delay. With an `address` there is one on each control plane, and
    the address moves to another before that is worked on. `local`: one that tries the next API
    server where one refuses a connection, such as kubespray's proxy on each node, or nginx
    (`stream`). `address`: one that moves between the control planes, by keepalived or kube-vip; it
    leaves each before its API server stops. `aws-nlb` and `aws-elb`: a network and a classic load
    balancer of AWS, whose servers pawl takes out and puts back by the API (docs/aws.md)."""

    kind: balancing.Kind = "haproxy"
    """What it is."""
    host: str = ""
    """Name of the HAProxy's machine in `hosts`."""
    address: str = ""
    """Of the kinds `address` and `health`: the IP address that moves."""
    mover: str = "keepalived.service"
    """What gives a control plane that address: a systemd unit, or the manifest of a static pod,
    such as /etc/kubernetes/manifests/kube-vip.yaml."""
    name: str = ""
    """On AWS: the ARN of the API servers' target group, or the name of the classic load
    balancer."""
    detection_time: Seconds = 10.0
    """Seconds in which one that pawl does not drive has noticed that an API server is ready, or is
    not any more: its interval times its threshold."""
    health_check: Annotated[str, Meta(pattern=r"^(/[A-Za-z0-9_./-]*|tcp|none)$")] = "/readyz"
    """For the kind `health`: the path that it checks on API servers, `tcp` if it only connects, or
    `none`. Only /readyz fails during an API server's shutdown delay."""
    backend: str = "apiservers"
    """The backend of the API servers."""
    socket: str = "/run/haproxy/admin.sock"
    """Its runtime socket, with the level admin."""
    config: str = "/etc/haproxy/haproxy.cfg"
    """Its file; servers that come and go are written there too."""
    leaves: Seconds | None = None
    """Seconds that an API server goes on serving after it was drained, at least. This and the next
    three are left out to have what its kind needs: 1, 0.2, 10 and 0 for `haproxy`, 180, 30, 300 and
    240 for `aws-nlb`, 30, 30, 300 and 30 for `aws-elb`."""
    silent: Seconds | None = None
    """Seconds without a new connection, before a drained API server is stopped."""
    gives_up: Seconds | None = None
    """Seconds after which a drained API server is stopped although new connections come."""
    returns: Seconds | None = None
    """Seconds until the balancer sends connections to an API server that is ready again, for the
    prediction of a plan."""

    @property
    def driven(self) -> bool:
        """Return whether pawl takes API servers out of it; else they leave by themselves."""
        return self.kind not in ("health", "local")

    @property
    def detects_shutdown(self) -> bool:
        """Return whether it stops using an API server during the shutdown delay."""
        return self.kind == "health" and self.health_check.rstrip("/") in _SHUTDOWN_CHECKS

    @property
    def misses_shutdown(self) -> bool:
        """Return whether it keeps sending connections to an API server until that has exited."""
        return self.kind == "health" and not self.detects_shutdown

    @property
    def times(self) -> balancing.Times:
        """Return what its kind needs, with what stands here over it."""
        told = {
            "leaves": self.leaves,
            "silent": self.silent,
            "gives_up": self.gives_up,
            "returns": self.returns if self.driven else self.detection_time,
        }
        given = {name: value for name, value in told.items() if value is not None}
        return msgspec.structs.replace(balancing.TIMES[self.kind], **given)
