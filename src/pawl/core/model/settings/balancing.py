"""Default drain and re-registration times of API servers for each kind of load balancer.

Plans use these times for duration estimates, and runs use them as wait times. You can override them
under `load_balancer` in pawl.yaml.
"""

from typing import Literal

import msgspec

Kind = Literal["haproxy", "health", "local", "virtual-ip", "aws-nlb", "aws-elb"]


class BalancerTiming(msgspec.Struct, frozen=True, kw_only=True):
    """Load balancer timing for draining and restoring an API server. Times are in seconds.

    Attributes:
        drain_delay: Minimum time that a drained API server keeps serving.
        idle_time: Time without new connections that is required before the server is stopped.
        drain_timeout: Time after which the server is stopped even if connections still arrive.
        reports_release: Whether the load balancer lists a drained server until it has no request
            in flight. The server then need not wait for `drain_delay` and `idle_time`.
        registration_time: Estimated time from readiness until the server gets connections.
        ready_polls: Consecutive polls in which the load balancer must report the server in service.
        poll_interval: Interval between those polls.
    """

    drain_delay: float = 0.0
    idle_time: float = 0.0
    drain_timeout: float = 0.0
    reports_release: bool = False
    registration_time: float = 0.0
    ready_polls: int = 1
    poll_interval: float = 0.2


DEFAULT_TIMING: dict[Kind, BalancerTiming] = {
    # Measured: a drained server responds within 52 ms, and with 1 s between drain and stop none of
    # 2,250 requests failed. HAProxy's health check detects a server within a second.
    "haproxy": BalancerTiming(drain_delay=1.0, idle_time=0.2, drain_timeout=10.0),
    # No new connections arrive after the virtual IP has moved.
    "virtual-ip": BalancerTiming(drain_delay=1.0, idle_time=0.2, drain_timeout=10.0),
    # pawl does not control these load balancers. An API server leaves them during its own shutdown
    # delay and rejoins after `detection_time`.
    "health": BalancerTiming(),
    "local": BalancerTiming(),
    # New connections arrive for 120 to 300 s after a target is deregistered, and registration takes
    # as long (aws/containers-roadmap#470, kubernetes-sigs/aws-load-balancer-controller#1834,
    # #2366). Two health checks of 10 s each follow the registration.
    "aws-nlb": BalancerTiming(
        drain_delay=180.0,
        idle_time=30.0,
        drain_timeout=300.0,
        registration_time=240.0,
        ready_polls=3,
        poll_interval=5.0,
    ),
    # A Classic Load Balancer sends no new connections to a deregistered instance, lists it until
    # its requests have ended, and reports a healthy instance only after several health checks that
    # are 5 to 30 s apart (Elastic Load Balancing, guide for Classic Load Balancers). Polls are
    # further apart than the adapter's cache lasts.
    "aws-elb": BalancerTiming(
        drain_delay=30.0,
        idle_time=30.0,
        drain_timeout=300.0,
        reports_release=True,
        registration_time=30.0,
        ready_polls=3,
        poll_interval=1.5,
    ),
}
