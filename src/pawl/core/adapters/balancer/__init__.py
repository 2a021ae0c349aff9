"""Controls the load balancer of the API servers over SSH: HAProxy, or a virtual IP address."""

from pawl.core.adapters.balancer.haproxy import HaproxyBalancer
from pawl.core.adapters.balancer.virtual_ip import VirtualIpBalancer

__all__ = ["HaproxyBalancer", "VirtualIpBalancer"]
