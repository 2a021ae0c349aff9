"""IP address allocation for lab clusters, within 198.18.0.0/15.

RFC 2544 reserves this range for benchmarks, so it does not overlap real networks. Each lab has one
of 64 indexes, which determines a /24 for hosts, a /24 for Services and a /22 for pods. The pod
range is split into 32 node ranges of 29 pods. A machine's address depends only on its role and
slot, so all static pod routes can be set up in advance, and adding a worker changes no other
machine.
"""

from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

MAX_LABS = 64
MAX_WORKERS = 24
MAX_CONTROL_PLANES = 8
"""Workers and control plane nodes share the 32 node ranges, because kubeadm runs a kubelet on
both."""

# role -> (first host number, how many); .1 and .2 are the host itself.
_HOSTS = {
    "load-balancer": (10, 1),
    "monitoring": (11, 1),
    "mirror": (12, 1),
    "etcd": (21, 20),
    "control-plane": (51, MAX_CONTROL_PLANES),
    "worker": (101, MAX_WORKERS),
}


def capacity(role: str) -> int:
    """How many machines of `role` a lab can hold at once."""
    return _HOSTS[role][1]


@dataclass(frozen=True, slots=True)
class Network:
    """The host, Service and pod address ranges of the lab with this index."""

    index: int

    @property
    def hosts(self) -> IPv4Network:
        return IPv4Network(f"198.18.{self.index}.0/24")

    @property
    def services(self) -> IPv4Network:
        return IPv4Network(f"198.18.{MAX_LABS + self.index}.0/24")

    @property
    def pods(self) -> IPv4Network:
        return IPv4Network(f"198.19.{4 * self.index}.0/22")

    @property
    def gateway(self) -> IPv4Address:
        """The host's own address on the lab's bridge."""
        return self.hosts[1]

    @property
    def observer(self) -> IPv4Address:
        """A second address of the host, for clients that keep working while pawl is cut off."""
        return self.hosts[2]

    @property
    def load_balancer(self) -> IPv4Address:
        return self.hosts[_HOSTS["load-balancer"][0]]

    @property
    def monitoring(self) -> IPv4Address:
        return self.hosts[_HOSTS["monitoring"][0]]

    @property
    def mirror(self) -> IPv4Address:
        return self.hosts[_HOSTS["mirror"][0]]

    @property
    def api_service(self) -> IPv4Address:
        """The `kubernetes` Service takes the first address of the Service range."""
        return self.services[1]

    def address(self, role: str, slot: int) -> IPv4Address:
        """Address of machine `slot` (from 0) of `role`."""
        first, count = _HOSTS[role]
        if not 0 <= slot < count:
            raise ValueError(f"a lab holds {count} machines of role {role}, not number {slot + 1}")
        return self.hosts[first + slot]

    def node_pods(self, role: str, slot: int) -> IPv4Network:
        """Pod range of worker or control plane `slot`."""
        ranges = list(self.pods.subnets(new_prefix=27))
        return ranges[slot if role == "worker" else MAX_WORKERS + slot]

    def pod_routes(self) -> dict[IPv4Network, IPv4Address]:
        """Return the node address for the pod range of every possible node."""
        return {
            self.node_pods(role, slot): self.address(role, slot)
            for role in ("worker", "control-plane")
            for slot in range(capacity(role))
        }

    @property
    def bridge(self) -> str:
        return f"pawl{self.index}"

    def interface(self, role: str, slot: int) -> str:
        """Return the name of the host side of a machine's veth pair (at most 15 characters)."""
        return f"pawl{self.index}-{int(self.address(role, slot)) & 0xFF}"
