"""Build the adapter for the load balancer in front of the API servers."""

from pawl.core.model.endpoints import host_and_port
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.balancer import Balancer
lazy from pawl.app.session.hosts import HostSession
lazy from pawl.core.adapters.balancer import HaproxyBalancer, VirtualIpBalancer
lazy from pawl.infra.aws.balancer import AwsBalancer
lazy from pawl.infra.aws.targets import ClassicBalancer, TargetGroup


def create_load_balancer(session: HostSession) -> Balancer | None:
    """Return the load balancer adapter, or None if pawl does not control a load balancer."""
    config, port, hosts = session.config.load_balancer, session.config.api.port, session.hosts

    def servers() -> tuple[HostConfig, ...]:
        return session.inventory.with_role("control-plane")

    if config is None:
        return None
    match config.kind:
        case "health" if config.address:
            endpoint_port = host_and_port(session.config.api.endpoint)[1] or 443
            return VirtualIpBalancer(config, hosts, servers, endpoint_port)
        case "health" | "local":
            return None
        case "haproxy":
            seconds = session.config.policy.timeouts.read
            return HaproxyBalancer(config, hosts, servers, port, seconds)
        case "virtual-ip":
            return VirtualIpBalancer(config, hosts, servers, port)
        case "aws-nlb" | "aws-elb":
            target_class = TargetGroup if config.kind == "aws-nlb" else ClassicBalancer
            return AwsBalancer(target_class(session.aws, config.name), hosts, servers, port)
