"""Default drain and re-registration times of API servers for each kind of load balancer.

Plans use these times for duration estimates, and runs use them as wait times. You can override them
under `load_balancer` in pawl.yaml.
"""

from __future__ import annotations

from typing import Literal

import msgspec

Kind = Literal["haproxy", "health", "local", "address", "aws-nlb", "aws-elb"]


class BalancerTiming(msgspec.Struct, frozen=True, kw_only=True):
    """Load balancer timing for draining and restoring an API server. Times are in seconds.

    Attributes:
        leaves: Minimum time that a drained API server keeps serving.
        silent: Time without new connections that is required before the server is stopped.
        gives_up: Time after which the server is stopped even if connections still arrive.
        returns: Estimated time from readiness until the server receives connections again.
        looks: Consecutive polls in which the load balancer must report the server in service.
        apart: Interval between those polls.
    """

    leaves: float = 0.0
    silent: float = 0.0
    gives_up: float = 0.0
    returns: float = 0.0
    looks: int = 1
    apart: float = 0.2


DEFAULT_TIMING: dict[Kind, BalancerTiming] = {
    # Measured: a drained server responds within 52 ms, and with 1 s between drain and stop none of
    # 2,250 requests failed. HAProxy's health check detects a server within a second.
    "haproxy": BalancerTiming(leaves=1.0, silent=0.2, gives_up=10.0),
    # No new connections arrive after the virtual IP has moved.
    "address": BalancerTiming(leaves=1.0, silent=0.2, gives_up=10.0),
    # pawl does not control these load balancers. An API server leaves them during its own shutdown
    # delay and rejoins after `detection_time`.
    "health": BalancerTiming(),
    "local": BalancerTiming(),
    # New connections arrive for 120 to 300 s after a target is deregistered, and registration takes
    # as long (aws/containers-roadmap#470, kubernetes-sigs/aws-load-balancer-controller#1834,
    # #2366). Two health checks of 10 s each follow the registration.
    "aws-nlb": BalancerTiming(
        leaves=180.0, silent=30.0, gives_up=300.0, returns=240.0, looks=3, apart=5.0
    ),
    # A Classic Load Balancer sends no new connections to a deregistered instance, and runs health
    # checks every 5 to 30 s (Elastic Load Balancing, guide for Classic Load Balancers).
    "aws-elb": BalancerTiming(
        leaves=30.0, silent=30.0, gives_up=300.0, returns=30.0, looks=3, apart=5.0
    ),
}
