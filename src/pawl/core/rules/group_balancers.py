"""Which of a group's load balancers a replacement waits for, and for how long."""

from pawl.core.model.facts.groups import Group, GroupBalancer
from pawl.core.model.settings.balancing import DEFAULT_TIMING
from pawl.core.model.settings.load_balancer import LoadBalancerConfig


def other_balancers(group: Group, config: LoadBalancerConfig | None) -> list[GroupBalancer]:
    """Return the group's load balancers, except the API load balancer that pawl.yaml defines."""
    own = config.name if config and config.is_managed and group.role == "control-plane" else ""
    return [balancer for balancer in group.balancers if balancer.name != own]


def lag_seconds(balancer: GroupBalancer, config: LoadBalancerConfig | None) -> float:
    """Return for how long a deregistered machine can get new connections, whatever is reported."""
    is_same_kind = config is not None and config.kind == balancer.kind
    return (config.times if config and is_same_kind else DEFAULT_TIMING[balancer.kind]).drain_delay


def replacement_seconds(group: Group, config: LoadBalancerConfig | None) -> float:
    """Estimate for how long one replacement waits for these load balancers."""
    balancers = other_balancers(group, config)
    leaving = (max(b.drain_seconds, lag_seconds(b, config)) for b in balancers)
    joining = (DEFAULT_TIMING[b.kind].registration_time for b in balancers)
    return max(leaving, default=0.0) + max(joining, default=0.0)
