"""Inspect a cluster that does not have a pawl.yaml yet. All operations are read-only."""

import asyncio
import shlex
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from pawl.app.discovery.balancer import endpoint_of
from pawl.app.discovery.draft import Draft, draft_config
from pawl.app.discovery.hosts import non_node_addresses
from pawl.app.discovery.methods import UpgradeMethods
from pawl.app.discovery.owners import detect_managing_tool
from pawl.app.session.hosts import raise_open_file_limit
from pawl.core.adapters.deadlines import CONNECT_SECONDS
from pawl.core.adapters.etcd.endpoints import resolve_name
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.forwarded import SshTunnelTransport
from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.adapters.hosts.login import NotTrusted
from pawl.core.adapters.hosts.reader import MAX_FACTS_BYTES
from pawl.core.adapters.hosts.sudo import read_password
from pawl.core.adapters.hosts.survey import survey as survey_hosts
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.survey import survey as survey_api
from pawl.core.adapters.transports import TransportFactory, default_transport
from pawl.core.kubeconfig.context import Context, current_context
from pawl.core.kubeconfig.login import Login
from pawl.core.model.endpoints import host_and_port, is_ip, with_port
from pawl.core.model.errors import ConfigError, PawlError, Unreachable
from pawl.core.model.facts.survey import Survey, SurveyedHost
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig

API_TIMEOUT_SECONDS = 15.0
HOST_TIMEOUT_SECONDS = 120.0
MAX_CONCURRENT_HOSTS = 64
SERVICE_NAMES = ("kubernetes", "kubernetes.default.svc")
"""Names of the `kubernetes` Service, which API server certificates contain for pods."""


class DiscoveryResult(msgspec.Struct, frozen=True, kw_only=True):
    """A draft pawl.yaml and the PEM contents of the etcd CA, client certificate and client key.

    `forward` is true if etcd or the Kubernetes API is not directly reachable from the workstation,
    in which case both are tunneled over SSH.
    """

    draft: Draft
    credentials: tuple[str, ...]
    forward: bool
    needs_sudo_password: bool


async def discover(
    kubeconfig: Path,
    ssh: SshConfig,
    cluster: str = "",
    balancer: tuple[str, str] | None = None,
    logins: Sequence[HostConfig] = (),
) -> DiscoveryResult:
    """Inspect the cluster that a kubeconfig points to and return a draft pawl.yaml for it.

    Args:
        kubeconfig: The kubeconfig file, whose current context is used.
        ssh: The settings for logging in to the hosts.
        cluster: The name for the cluster. Defaults to its name in the kubeconfig.
        balancer: The load balancer's name and address, if the operator specified them.
        logins: The SSH users and ports of individual hosts, matched by name or address.

    Raises:
        Refused: pawl cannot upgrade this cluster.
        ConfigError: An SSH host key is unknown, or the API endpoint does not resolve.
    """
    context = current_context(kubeconfig)
    raise_open_file_limit()
    name = cluster or context.cluster_name
    password = read_password(ssh, name)
    while True:
        inventory = _AddressInventory(logins)
        connections = Connections(ssh, inventory, MAX_FACTS_BYTES, sudo_password=password)
        outcome: DiscoveryResult | Unreachable
        try:
            outcome = await _discover(connections, inventory, context, ssh, cluster, balancer)
        except Unreachable as error:
            outcome = error
        finally:
            await connections.aclose()
        lacks_password = connections.sudo.password_hosts and not password
        if lacks_password and (
            password := read_password(replace(ssh, ask_sudo_password=True), name)
        ):
            continue
        if isinstance(outcome, Unreachable):
            raise outcome
        return outcome


async def _discover(
    connections: Connections,
    inventory: _AddressInventory,
    context: Context,
    ssh: SshConfig,
    cluster: str,
    balancer: tuple[str, str] | None,
) -> DiscoveryResult:
    server = context.cluster.server
    forward = not (context.proxy(server) or await _accepts_connections(*host_and_port(server)))
    transport = partial(SshTunnelTransport, connections) if forward else default_transport
    client = KubeClient(context.path, "", API_TIMEOUT_SECONDS, transport_factory=transport)
    try:
        api = await survey_api(client)
    finally:
        await client.aclose()
    if manager := detect_managing_tool(api.nodes):
        raise UpgradeMethods(manager=manager).refusal()
    endpoint = endpoint_of(context.cluster.server, api)
    endpoint_host = host_and_port(endpoint)[0]
    names = inventory.names = {n.address: n.name for n in api.nodes}
    resolved = await resolve_name(endpoint_host)
    if forward and not resolved and (planes := [n.address for n in api.nodes if n.control_plane]):
        argv = ["getent", "hosts", "--", endpoint_host]
        listed = await connections.run(planes[0], argv, timeout=HOST_TIMEOUT_SECONDS)
        resolved = tuple(filter(is_ip, listed.out.split()))
    if not resolved and not context.proxy(endpoint):
        problem = f"the API endpoint {endpoint_host} (kubeadm-config) does not resolve here"
        fix = f"add `ADDRESS {endpoint_host}` to /etc/hosts, as on the control plane nodes"
        raise ConfigError("pawl init", [f"{problem}: {fix}"])
    survey = Survey(
        cluster=cluster or context.cluster_name,
        endpoint=endpoint,
        endpoint_addresses=resolved,
        api=api,
    )
    balancer_address = (
        balancer[1] if balancer else next(iter(survey.endpoint_addresses), endpoint_host)
    )
    survey = await _inspect_hosts(
        connections, ssh, survey, names, names, extra_address=balancer_address
    )
    for _ in range(2):  # first API servers that are not Nodes, then their etcd members
        survey = await _inspect_hosts(connections, ssh, survey, non_node_addresses(survey), names)
    if not any(balancer_address in h.addresses for h in survey.hosts.values()):
        survey = await _inspect_hosts(
            connections, ssh, survey, (balancer_address,), names, optional=True
        )
    found = draft_config(survey, balancer)
    credentials = [await _read_pem(connections, found.etcd_host, path) for path in found.etcd_files]
    api_server = found.config["hosts"][0]["address"], found.config["api"].get("port", 6443)
    member, port = api_server
    if credentials:
        member = next(h["address"] for h in found.config["hosts"] if "etcd" in h["roles"])
        port = found.config["etcd"].get("client_port", 2379)
    forward = forward or not await _accepts_connections(member, port)
    transport = partial(SshTunnelTransport, connections) if forward else default_transport
    if name := await tls_server_name(client.login, f"https://{with_port(*api_server)}", transport):
        found.config["api"]["tls_server_name"] = name
    hosts = _with_logins(found.config["hosts"], connections, set(names.values()))
    return DiscoveryResult(
        draft=replace(found, config=found.config | {"hosts": hosts}),
        credentials=tuple(credentials),
        forward=forward,
        needs_sudo_password=bool(connections.sudo.password_hosts),
    )


async def tls_server_name(login: Login, url: str, transport: TransportFactory) -> str:
    """Return the Service name under which the API server at `url` can be verified, or "" if its
    certificate contains the URL's address or the server does not respond."""
    for name in ("", *SERVICE_NAMES):
        client = KubeClient(
            login, "", API_TIMEOUT_SECONDS, transport_factory=transport, direct_server_name=name
        )
        try:
            await client.raw("/version", base=url)
            return name
        except PawlError as error:
            if "certificate" not in str(error):
                break
        finally:
            await client.aclose()
    return ""


def _with_logins(
    hosts: list[dict[str, Any]], connections: Connections, nodes: set[str]
) -> list[dict[str, Any]]:
    """Add each host's own SSH settings. A worker that needs them is listed even if the other
    workers are read from the API."""
    entries = {host["name"]: dict(host) for host in hosts}
    names = {host["address"]: host["name"] for host in hosts}
    for host, route in connections.logins.confirmed.items():
        name = names.get(host.address, host.name)
        if name in nodes and (host.ssh_user or host.ssh_port):
            entries.setdefault(name, {"name": name, "address": host.address, "roles": ["worker"]})
        alias = "" if route.alias == host.address else route.alias
        own = {"ssh_host": alias, "ssh_user": host.ssh_user, "ssh_port": host.ssh_port}
        entries.get(name, {}).update({key: value for key, value in own.items() if value})
    return list(entries.values())


async def _accepts_connections(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            _, writer = await asyncio.open_connection(address, port or 443)
    except OSError:  # includes TimeoutError
        return False
    writer.close()
    return True


class _AddressInventory(Inventory):
    """An inventory that finds hosts by address. `names` holds the node names, by address."""

    def __init__(self, logins: Sequence[HostConfig]) -> None:
        super().__init__(logins)
        self.names: dict[str, str] = {}

    async def find(self, name: str) -> HostConfig:
        host = HostConfig(name=self.names.get(name, name), address=name, roles=())
        login = next((h for h in self.listed() if h.name == host.name or h.address == name), host)
        return replace(host, ssh_user=login.ssh_user, ssh_port=login.ssh_port)


async def _inspect_hosts(
    connections: Connections,
    ssh: SshConfig,
    survey: Survey,
    addresses: Iterable[str],
    names: dict[str, str],
    *,
    optional: bool = False,
    extra_address: str = "",
) -> Survey:
    """Inspect hosts over SSH, and return the cluster information collected so far with the results
    for these hosts added.

    Args:
        connections: The SSH connection pool.
        ssh: The SSH settings, used in error messages.
        survey: The survey so far. Hosts that it already covers are skipped.
        addresses: The hosts to inspect.
        names: Node names by address, used in error messages.
        optional: Record hosts with an untrusted key as unreachable instead of failing.
        extra_address: An extra host whose untrusted key is reported only along with those of other
            hosts.

    Raises:
        ConfigError: At least one SSH host key is untrusted. The error lists all of them.
    """
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_HOSTS)
    pending = [a for a in addresses if a not in survey.hosts and a not in survey.silent]

    async def inspect_host(address: str) -> SurveyedHost | Unreachable:
        async with semaphore:
            try:
                return await survey_hosts(connections, address, HOST_TIMEOUT_SECONDS)
            except Unreachable as error:
                return error

    results = dict(zip(pending, await asyncio.gather(*map(inspect_host, pending)), strict=True))
    untrusted = {e.route: e for e in results.values() if isinstance(e, NotTrusted)}
    if untrusted and not optional:
        if extra_address not in ("", *results) and isinstance(
            extra := await inspect_host(extra_address), NotTrusted
        ):
            untrusted[extra.route] = extra
        raise ConfigError(
            next(iter(untrusted)).known_hosts[0],
            _untrusted_key_errors(ssh, list(untrusted.values()), names),
        )
    hosts = {a: h for a, h in results.items() if isinstance(h, SurveyedHost)}
    unreachable = {a: str(e) for a, e in results.items() if isinstance(e, Unreachable)}
    return msgspec.structs.replace(
        survey, hosts=survey.hosts | hosts, silent=survey.silent | unreachable
    )


def _untrusted_key_errors(
    ssh: SshConfig, untrusted: list[NotTrusted], names: dict[str, str]
) -> list[str]:
    """Return an error per untrusted SSH host key, and instructions to verify keys out of band."""
    errors = [
        f"has {'a DIFFERENT' if e.other else 'no'} key for {names.get(e.route.host, e.name)} "
        f"({e.route.host}), which presents {e.shown}" + ("; was it rebuilt?" if e.other else "")
        for e in untrusted
    ]
    aliases: dict[str, list[str]] = {}
    for route in (e.route for e in untrusted):
        argv = ["ssh", "-o", f"UserKnownHostsFile={route.known_hosts[0]}"]
        argv += ["-F", ssh.config] if ssh.config else []
        argv += ["-p", str(route.port)] if route.port != 22 else []
        argv += ["-J", ssh.jump] if ssh.jump and route.jump else []
        login = f"{shlex.join(argv)} {shlex.quote(route.user)}@$host true"
        aliases.setdefault(login, []).append(route.alias)
    loops = "; ".join(f"for host in {shlex.join(a)}; do {c}; done" for c, a in aliases.items())
    return [
        *errors,
        "compare each fingerprint with the one on the host's console or in the cloud's log of its "
        "first boot (`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`). Then log in once "
        f"and answer yes: `{loops}`",
    ]


async def _read_pem(connections: Connections, host: str, path: str) -> str:
    result = await connections.run(host, ["cat", "--", path], timeout=HOST_TIMEOUT_SECONDS)
    if result.code or "-----BEGIN" not in result.out:
        raise Unreachable(
            f"cannot read the etcd client credentials in {path} on {host}: "
            f"{result.error_line or 'it is not PEM'}"
        )
    return result.out
