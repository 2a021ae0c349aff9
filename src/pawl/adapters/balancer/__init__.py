"""Controls the load balancer of the API servers over SSH: HAProxy, or a virtual IP address."""

from pawl.adapters.balancer.address import VirtualIpBalancer
from pawl.adapters.balancer.haproxy import HaproxyBalancer

__all__ = ["HaproxyBalancer", "VirtualIpBalancer"]
