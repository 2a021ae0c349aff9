"""What breaks in the simulated cluster when a machine takes its address with it."""

import re
from collections.abc import Collection

from pawl.core.model.endpoints import host_and_port
from pawl.core.model.facts import flags
from pawl.core.model.facts.destinations import Destinations, hosts_in, hosts_in_object
from pawl.simulator.machine import SimHost
from pawl.simulator.surroundings import Surroundings


def has_endpoint(world: Surroundings) -> bool:
    """Return whether the addresses through which clients and kubelets reach the API exist."""
    if not world.lost_addresses:
        return True
    configured = re.findall(r"controlPlaneEndpoint: (\S+)", world.kubeadm_sections)
    return all(_is_reachable(world, [url]) for url in (world.endpoint, *configured))


def has_etcd_server(world: Surroundings, host: SimHost) -> bool:
    """Return whether an address in an API server's `--etcd-servers` exists."""
    if not world.lost_addresses:
        return True
    urls = flags.value_of(host.units["kube-apiserver"].flags, "--etcd-servers")
    return not urls or _is_reachable(world, urls.split(","))


def _is_reachable(world: Surroundings, urls: Collection[str]) -> bool:
    names = (host_and_port(url)[0] for url in urls)
    return any(a not in world.lost_addresses for n in names for a in world.dns.get(n, (n,)))


def lose(world: Surroundings, address: str) -> None:
    """Remove an address from the network, and record what that breaks."""
    world.lost_addresses.add(address)
    if not has_endpoint(world):
        world.violations.append(f"the API endpoint disappeared with {address}")
    for host in world.hosts.values():
        if "kube-apiserver" in host.units and not has_etcd_server(world, host):
            world.violations.append(f"API server {host.name} lost etcd with {address}")


def destinations(
    world: Surroundings, names: Collection[str], kubeadm_config: str | None
) -> Destinations:
    """Implement `Kube.destinations`. Without the API, `kubeadm_config` is None."""
    uses = {f"DNS name {name}": frozenset(world.dns.get(name, ())) for name in names}
    if kubeadm_config is not None:
        uses["ConfigMap kube-system/kubeadm-config"] = hosts_in(kubeadm_config)
        for item in world.manifests:
            uses.update(hosts_in_object(item["kind"], item))
    return Destinations(uses=uses)
