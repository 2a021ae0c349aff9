"""Draft a pawl.yaml from the Kubernetes API alone. All operations are read-only."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing, suppress
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from pawl.app.discovery.methods import UpgradeMethods
from pawl.app.discovery.owners import detect_managing_tool
from pawl.app.discovery.read import API_TIMEOUT_SECONDS, SERVICE_NAMES
from pawl.core.adapters.config.access import is_etcd_url
from pawl.core.adapters.etcd import Gateway
from pawl.core.adapters.etcd.endpoints import resolve_name
from pawl.core.adapters.kube.apiserver import advertised_api_servers, api_server_url
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.mirror_pods import static_pods_on
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.adapters.kube.survey import surveyed_node
from pawl.core.adapters.observer.without_ssh import hosts_from_nodes
from pawl.core.kubeconfig.context import current_context
from pawl.core.model.endpoints import LOOPBACK, host_and_port, with_port
from pawl.core.model.errors import ConfigError, PawlError, Unreachable
from pawl.core.model.facts.cluster import KubeadmState
from pawl.core.model.facts.flags import value_of
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.settings.access import ETCD_PORT, EtcdConfig
from pawl.core.model.settings.config import sanitize_cluster_name
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.text import single_line
from pawl.infra.aws.api import BotoClient
from pawl.infra.aws.discovery import discover as discover_aws
from pawl.infra.aws.stack_discovery import add_stack_settings
from pawl.infra.terraform.discovery import Member

ETCD_ROLE = "node-role.kubernetes.io/etcd"
"""The label of the k3s and RKE2 nodes that run an etcd member."""


class ApiDraft(msgspec.Struct, frozen=True, kw_only=True):
    """The sections of a pawl.yaml without any paths, the hosts, and notes for the operator."""

    config: dict[str, Any]
    hosts: Sequence[HostConfig]
    notes: Sequence[str]
    nodes: Sequence[Member] = ()
    etcd_addresses: frozenset[str] = frozenset()
    """The known IP addresses of etcd's members, unless they are kubeadm's stacked etcd."""
    methods: UpgradeMethods = UpgradeMethods()

    @property
    def group_hint(self) -> str:
        """Return the note about the group settings that only the operator can add."""
        if self.methods.replacement_blocker:
            return self.methods.advice()[-1]
        if "groups" not in self.config:
            return "to upgrade by replacing machines, add `groups` (docs/how-to/machine-groups.md)"
        if all(entry.keys() & {"cloudformation", "kops"} for entry in self.config["groups"]):
            return "add any empty groups, which pawl cannot find (docs/how-to/machine-groups.md)"
        return (
            "if Terraform manages the groups, run this command with --terraform; otherwise, add "
            "`publish` commands, an etcd group and any empty groups (docs/how-to/machine-groups.md)"
        )


async def discover_without_ssh(kubeconfig: Path, cluster: str, etcd: EtcdConfig | None) -> ApiDraft:
    """Inspect a cluster through its API, and return a draft pawl.yaml for it.

    Args:
        cluster: The name for the cluster, or "" to use its name in AWS tags or the kubeconfig.
        etcd: The etcd credentials, if any. Empty `endpoints` are read from the API servers' flags.

    Raises:
        Unreachable: The API or etcd does not respond.
        ConfigError: The etcd endpoints are unknown.
    """
    context = current_context(kubeconfig)
    async with aclosing(KubeClient(kubeconfig, "", API_TIMEOUT_SECONDS)) as client:
        nodes = await client.list_all(PATHS["Node"], NodePart)
        ports = dict(await advertised_api_servers(client))
        hosts = hosts_from_nodes(nodes, ports)
        servers = [h for h in hosts if "control-plane" in h.roles]
        kubeadm = KubeadmState(exists=False)
        with suppress(PawlError):  # Other installers need not let the user read this ConfigMap.
            kubeadm = await ApiKube(client).kubeadm_state()
        try:
            endpoints = (etcd.endpoints if etcd else ()) or await _etcd_servers(client, servers)
        except PawlError:
            if etcd:
                raise
            endpoints = ()
    api = {"endpoint": context.cluster.server, **await _direct_access(kubeconfig, servers, ports)}
    config: dict[str, Any] = {
        "cluster": sanitize_cluster_name(cluster or context.cluster_name),
        "api": api,
    }
    notes = ["pawl has no SSH access; `pawl status` and each plan list the checks that cannot run"]
    if "direct" in api:
        notes.append(
            "the API servers are not reachable at their own addresses, so pawl relies on their "
            "mirror pods; remove api.direct if you run pawl inside the cluster's network"
        )
    if etcd is None:
        notes.append(
            "pawl will not check, back up or upgrade etcd; for that, pass --etcd-ca, --etcd-cert "
            "and --etcd-key"
        )
    else:
        config["etcd"] = {"endpoints": await _all_members(etcd, endpoints)}
    if manager := detect_managing_tool([surveyed_node(node) for node in nodes]):
        notes.append(f"this cluster is managed by {manager[0]}; upgrade it with {manager[1]}")
    roles: dict[str, GroupRole] = {h.name: "control-plane" for h in servers}
    connect = cache(BotoClient)
    aws = await discover_aws(
        connect,
        {
            n.spec.provider_id: roles.get(n.metadata.name, "worker")
            for n in nodes
            if not n.special_type
        },
        host_and_port(context.cluster.server)[0],
        next(iter(ports.values()), 6443),
    )
    names = {n.metadata.name for n in nodes}
    config |= aws.sections | ({"cluster": config["cluster"]} if cluster else {})
    members = [_member(n, roles.get(n.metadata.name, "worker")) for n in nodes]
    if entries := aws.sections.get("groups"):
        account = connect(aws.sections.get("aws", {}).get("region", ""))
        aws.notes.extend(
            await add_stack_settings(account, entries, {m.instance: m.version for m in members})
        )
    members += [
        Member("control-plane", frozenset({h.address})) for h in servers if h.name not in names
    ]
    etcd_addresses: set[str] = set()
    for url in (*endpoints, *config.get("etcd", {}).get("endpoints", ())):
        etcd_addresses.update(await resolve_name(host_and_port(url)[0]))
    is_stacked = any(m.addresses & etcd_addresses for m in members if m.role == "control-plane")
    is_stacked |= any(n.control_plane and ETCD_ROLE in (n.metadata.labels or {}) for n in nodes)
    has_joining_members = kubeadm.exists and not kubeadm.external_etcd and is_stacked
    if kubeadm.exists and not manager:
        config["layout"] = {"kind": "kubeadm"}
    if has_joining_members and not manager:
        etcd_addresses.clear()  # The control plane's groups contain the members.
        if etcd:  # The members' URLs change with their machines.
            port = host_and_port(config["etcd"]["endpoints"][0])[1]
            config["etcd"] = {} if port == ETCD_PORT else {"client_port": port}
        else:
            notes.append("pawl needs access to stacked etcd to replace control plane machines")
    return ApiDraft(
        config=config,
        hosts=hosts,
        notes=[single_line(note) for note in (*notes, *aws.notes)],
        nodes=members,
        etcd_addresses=frozenset(etcd_addresses),
        methods=UpgradeMethods(
            manager=manager, has_stacked_etcd=is_stacked or None, uses_kubeadm=has_joining_members
        ),
    )


def _member(node: NodePart, role: GroupRole) -> Member:
    return Member(
        role,
        frozenset(a.address for a in node.status.addresses or ()),
        node.instance_id if node.spec.provider_id.startswith("aws:") else "",
        node.status.node_info.kubelet.removeprefix("v").partition("+")[0].partition("-")[0],
    )


async def _direct_access(
    kubeconfig: Path, servers: Sequence[HostConfig], ports: Mapping[str, int]
) -> dict[str, Any]:
    """Return the `api` settings with which the most API servers respond at their own addresses."""
    port = next(iter(ports.values()), 6443)

    async def responds(name: str, host: HostConfig) -> bool:
        client = KubeClient(kubeconfig, "", API_TIMEOUT_SECONDS, direct_server_name=name)
        async with aclosing(client):
            with suppress(PawlError):
                return bool(await client.raw("/version", base=api_server_url(host, port)))
        return False

    async def count(name: str) -> int:
        return sum(await asyncio.gather(*(responds(name, host) for host in servers)))

    names = ("", *SERVICE_NAMES)
    counts = await asyncio.gather(*map(count, names))
    settings: dict[str, Any] = {"port": port} if port != 6443 else {}
    if not any(counts):
        settings["direct"] = False
    elif name := names[counts.index(max(counts))]:
        settings["tls_server_name"] = name
    return settings


async def _etcd_servers(client: KubeClient, servers: Sequence[HostConfig]) -> tuple[str, ...]:
    """Return the URLs in the API servers' --etcd-servers flags, with the server's own address in
    place of a loopback address."""
    urls = set()
    for host in servers:
        for pod in await static_pods_on(client, host.name):
            for url in filter(
                is_etcd_url, (value_of(pod.flags, "--etcd-servers") or "").split(",")
            ):
                name, port = host_and_port(url)
                urls.add(f"https://{with_port(host.address, port)}" if name in LOOPBACK else url)
    if not urls:
        problem = "no API server has a mirror pod that lists HTTPS URLs in --etcd-servers"
        raise ConfigError("pawl init", [f"{problem}; pass --etcd-endpoints"])
    return tuple(sorted(urls))


async def _all_members(etcd: EtcdConfig, urls: Sequence[str]) -> list[str]:
    """Return one client URL per member: the given ones if their number matches, and otherwise those
    that the members advertise. The API servers may use a load balancer or only some members."""
    errors = []
    async with aclosing(Gateway(etcd, API_TIMEOUT_SECONDS)) as gateway:
        for url in urls:
            try:
                members = (await gateway.members(url)).members
            except PawlError as error:
                errors.append(str(error))
                continue
            advertised = (next(filter(is_etcd_url, m.client_urls), "") for m in members)
            return list(urls) if len(members) == len(urls) else sorted(filter(None, advertised))
    raise Unreachable(
        f"no etcd member responds: {errors[0]}. Allow this machine in etcd's firewall rules, pass "
        "other --etcd-endpoints, or omit the --etcd options"
    )
