"""Finds and observes hosts through the Kubernetes API, for hosts that pawl cannot log in to."""

import asyncio
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.mirror_pods import static_pods_on
from pawl.core.model.endpoints import is_ip
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ApiServer, Host, Node, Unread
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.settings.machines import GroupHost, UnlistedHost
from pawl.core.ports.refresh import MIRROR_PODS


def hosts_from_nodes(nodes: Sequence[NodePart], servers: Collection[str]) -> list[UnlistedHost]:
    """Return a host for each Linux node, and for each API server that has no node.

    Args:
        servers: The addresses that the API servers advertise. They identify the control plane
            nodes if too few nodes have a control plane label.
    """
    is_labeled = sum(node.control_plane for node in nodes) >= len(servers)
    unmatched = set() if is_labeled else set(filter(is_ip, servers))
    hosts = []
    for node in sorted(nodes, key=lambda n: (not n.status.ready, n.metadata.name)):
        if node.special_type:
            continue
        advertised = (a.address for a in node.status.addresses or () if a.address in servers)
        address = next(advertised, node.address)
        is_server = node.control_plane or address in unmatched
        unmatched.discard(address)
        hosts.append(
            UnlistedHost(
                name=node.metadata.name,
                address=address,
                roles=("control-plane",) if is_server else ("worker",),
            )
        )
    hosts += [
        UnlistedHost(name=a.replace(":", "-").strip("-"), address=a, roles=("control-plane",))
        for a in unmatched
    ]
    return sorted(hosts, key=lambda h: h.name)


def unobserved(host: UnlistedHost) -> Host:
    """Return the state of a host without anything that its node reports."""
    return Host(
        name=host.name,
        address=host.address,
        roles=host.roles,
        pool=host.pool,
        group=host.group if isinstance(host, GroupHost) else "",
        ssh=False,
    )


async def with_node_facts(
    client: KubeClient, hosts: Sequence[Host], nodes: Sequence[Node], failures: list[Unread]
) -> tuple[Host, ...]:
    """Return the hosts, with the facts from their Nodes and mirror pods for those without SSH.

    Only control plane nodes are searched for mirror pods, because any kubelet can create one. If
    they cannot be read, the error is appended to `failures` and the host keeps its components.
    """
    by_host = {node.host: node for node in nodes}

    async def with_pods(host: Host) -> Host:
        node = by_host.get(host.name)
        try:
            pods = await static_pods_on(client, node.name) if node else ()
        except PawlError as error:
            failures.append(Unread(source=f"{MIRROR_PODS} on {host.name}", why=str(error)))
            return host
        if node and node.is_lost:  # The status of its pods is out of date.
            pods = tuple(replace(pod, state="down") for pod in pods)
        return replace(host, installed=pods)

    def with_node(host: Host) -> Host:
        node = None if host.ssh else by_host.get(host.name)
        if node is None:
            return host
        return replace(host, machine_id=node.machine_id, boot_id=node.boot_id, kernel=node.kernel)

    servers = [h for h in hosts if not h.ssh and "control-plane" in h.roles]
    read = {h.name: h for h in await asyncio.gather(*map(with_pods, servers))}
    return tuple(with_node(read.get(h.name, h)) for h in hosts)


def mirrored_api_server(host: Host) -> ApiServer:
    """Return the state of a host's API server according to its mirror pod."""
    pod = host.component("kube-apiserver")
    return ApiServer(host=host.name, url="", version=pod.version or None, ready=pod.state == "up")
