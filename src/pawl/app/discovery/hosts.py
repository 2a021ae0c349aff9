"""Determine a cluster's hosts and their roles.

Roles come only from the Kubernetes API and from the flags of the API servers that it advertises.
Data that a host reports about itself only describes how its components are installed. A worker
therefore cannot impersonate a control plane node.
"""

import msgspec

from pawl.core.adapters.hosts.api_workers import is_name_of_node
from pawl.core.model.endpoints import LOOPBACK, host_and_port
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.survey import Survey, SurveyedComponent, SurveyedHost
from pawl.core.model.settings.config import CLUSTER_NAME
from pawl.core.model.settings.machines import Role

ROLE_ORDER: tuple[Role, ...] = ("control-plane", "etcd", "worker")


class DiscoveredHost(msgspec.Struct, frozen=True, kw_only=True):
    """A discovered host: its name in pawl.yaml, its roles and its components.

    `mismatched_hostname` is the host's own hostname if that does not match the node name, so that
    only the address reported by a kubelet links the node to this host.
    """

    name: str
    address: str
    roles: tuple[Role, ...]
    surveyed: SurveyedHost | None
    mismatched_hostname: str = ""

    def find_component(self, component: str) -> SurveyedComponent | None:
        """Return a component's details, or None if it is absent or the host was not inspected."""
        return self.surveyed.component(component) if self.surveyed else None


def discover_hosts(survey: Survey) -> list[DiscoveredHost]:
    """Return all hosts of the cluster, control plane hosts first.

    A control plane host gets the address that its API server advertises. Certificates and etcd use
    that address too, whereas the Node object may report another address of the same host.

    Raises:
        Unreachable: A control plane host or an etcd host could not be inspected.
    """
    advertised, etcd_addresses = _advertised_addresses(survey), _etcd_addresses(survey)
    found: list[DiscoveredHost] = []
    non_node_hosts = {a: survey.hosts.get(a) for a in non_node_addresses(survey)}
    for node in survey.api.nodes:
        aliases = {
            a
            for a, surveyed in non_node_hosts.items()
            if surveyed and node.address in surveyed.addresses
        }
        node_names = {node.address, node.name, *aliases}
        is_control_plane = node.control_plane or bool(node_names & advertised)
        roles = _roles(is_control_plane, bool(node_names & etcd_addresses)) or ("worker",)
        surveyed = survey.hosts.get(node.address)
        if roles == ("etcd",) and surveyed and _runs_cluster_kubelet(surveyed):
            roles = ("etcd", "worker")
        address = min(aliases & advertised, default=node.address)
        hostname = (
            surveyed.name
            if surveyed and not (node.control_plane or _matches_node_name(surveyed, node.name))
            else ""
        )
        found.append(
            DiscoveredHost(
                name=node.name,
                address=address,
                roles=roles,
                surveyed=surveyed,
                mismatched_hostname=hostname,
            )
        )
        non_node_hosts = {a: surveyed for a, surveyed in non_node_hosts.items() if a not in aliases}
    names = {m.name for m in found}
    for address, surveyed in non_node_hosts.items():
        name = surveyed.name if surveyed and CLUSTER_NAME.fullmatch(surveyed.name) else address
        name = address if name in names else name
        names.add(name)
        roles = _roles(address in advertised, address in etcd_addresses)
        found.append(DiscoveredHost(name=name, address=address, roles=roles, surveyed=surveyed))
    for machine in found:
        if machine.surveyed is None and machine.roles != ("worker",):
            external_etcd_hint = (
                ". If another team manages etcd and you have no SSH access, upgrade with kubeadm"
            )
            raise Unreachable(
                f"{machine.name} ({' and '.join(machine.roles)}) could not be inspected: "
                f"{survey.silent.get(machine.address, 'no connection was attempted')}"
                f"{external_etcd_hint if machine.roles == ('etcd',) else ''}. To check the "
                "cluster or replace its machines without SSH, pass --no-ssh"
            )
    return sorted(found, key=lambda m: ROLE_ORDER.index(m.roles[0]))


def non_node_addresses(survey: Survey) -> tuple[str, ...]:
    """Return the API server and etcd member addresses that do not match any Node."""
    known = {a for n in survey.api.nodes for a in (n.address, n.name)}
    return tuple(sorted((_advertised_addresses(survey) | _etcd_addresses(survey)) - known))


def _matches_node_name(surveyed: SurveyedHost, node: str) -> bool:
    """Return whether a host's hostname or its kubelet's `--hostname-override` flag matches a
    Kubernetes node name.

    Either name may have a domain suffix, which cloud providers often add.
    """
    kubelet = surveyed.component("kubelet")
    names = (surveyed.name, kubelet.flag("--hostname-override") if kubelet else "")
    return any(is_name_of_node(name.lower(), node) for name in names)


def _runs_cluster_kubelet(etcd_host: SurveyedHost) -> bool:
    """Return whether an etcd host has a kubelet, other than a standalone one for etcd's pod."""
    etcd = etcd_host.component("etcd")
    is_standalone = etcd is not None and not etcd.unit and not etcd_host.api_server_url
    return etcd_host.component("kubelet") is not None and not is_standalone


def _roles(is_control_plane: bool, is_etcd: bool) -> tuple[Role, ...]:
    assigned: dict[Role, bool] = {"control-plane": is_control_plane, "etcd": is_etcd}
    return tuple(role for role, has in assigned.items() if has)


def _advertised_addresses(survey: Survey) -> set[str]:
    """Return the addresses that the API servers advertise."""
    return {host_and_port(server)[0] for server in survey.api.servers} - {""}


def _etcd_addresses(survey: Survey) -> set[str]:
    """Return the etcd hostnames and addresses in the API servers' `--etcd-servers` flags."""
    announced = _advertised_addresses(survey)
    planes = announced | {n.address for n in survey.api.nodes if n.control_plane}
    found: set[str] = set()
    for address in planes & set(survey.hosts):
        server = survey.hosts[address].component("kube-apiserver")
        for url in server.flag("--etcd-servers").split(",") if server else ():
            name, _ = host_and_port(url)
            found.add(address if name in LOOPBACK else name)
    return found - {""}
