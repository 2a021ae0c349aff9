"""Inspect a cluster that does not have a pawl.yaml yet. All operations are read-only."""

from __future__ import annotations

import asyncio
import shlex
import socket
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import msgspec

from pawl.adapters.deadlines import CONNECT_SECONDS
from pawl.adapters.hosts.connection import Connections
from pawl.adapters.hosts.forwarded import Forwarded
from pawl.adapters.hosts.inventory import Inventory
from pawl.adapters.hosts.login import NotTrusted
from pawl.adapters.hosts.reader import MOST
from pawl.adapters.hosts.survey import survey as look_at
from pawl.adapters.kube.client import KubeClient
from pawl.adapters.kube.survey import survey as ask_api
from pawl.adapters.ways import directly
from pawl.app.discovery.balancer import endpoint_of
from pawl.app.discovery.draft import Draft, draft
from pawl.app.discovery.hosts import others
from pawl.app.discovery.owners import HELPS, owner_of
from pawl.app.wiring import as_many_files_as_allowed
from pawl.model.endpoints import host_and_port
from pawl.model.errors import ConfigError, Refused, Unreachable
from pawl.model.facts.survey import HostSeen, Survey
from pawl.model.settings.access import SshConfig
from pawl.model.settings.machines import HostConfig
from pawl.probes.kubeconfig import Context, current

API_SECONDS = 15.0
HOST_SECONDS = 20.0
HOSTS_AT_ONCE = 64


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """A draft pawl.yaml and the PEM contents of the etcd CA, client certificate and client key.

    `forward` is true if etcd or the Kubernetes API is not directly reachable from the workstation,
    in which case both are tunneled over SSH.
    """

    draft: Draft
    credentials: tuple[str, str, str]
    forward: bool


async def discover(
    kubeconfig: Path, ssh: SshConfig, cluster: str = "", balancer: tuple[str, str] | None = None
) -> Found:
    """Inspect the cluster that a kubeconfig points to and return a draft pawl.yaml for it.

    Args:
        kubeconfig: The kubeconfig file, whose current context is used.
        ssh: The settings for logging in to the hosts.
        cluster: The name for the cluster. Defaults to its name in the kubeconfig.
        balancer: The load balancer's name and address, if the operator specified them.

    Raises:
        Refused: pawl cannot upgrade this cluster.
        ConfigError: An SSH host key is unknown, or the API endpoint does not resolve.
    """
    context = current(kubeconfig)
    as_many_files_as_allowed()
    connections = Connections(ssh, _Anywhere(()), MOST, login=HOST_SECONDS)
    try:
        return await _discover(connections, context, ssh, cluster, balancer)
    finally:
        await connections.aclose()


async def _discover(
    connections: Connections,
    context: Context,
    ssh: SshConfig,
    cluster: str,
    balancer: tuple[str, str] | None,
) -> Found:
    forward = not await _takes_connections(*host_and_port(context.cluster.server))
    transport = partial(Forwarded, connections) if forward else directly
    client = KubeClient(context.path, "", API_SECONDS, way=transport)
    try:
        api = await ask_api(client)
    finally:
        await client.aclose()
    if manager := owner_of(api.nodes):
        owner, upgrade_method = manager
        raise Refused(
            [f"this cluster is managed by {owner}. Upgrade it with {upgrade_method}", *HELPS]
        )
    endpoint = endpoint_of(context.cluster.server, api)
    endpoint_host = host_and_port(endpoint)[0]
    if not (resolved := await _resolved(endpoint_host)):
        problem = f"the API endpoint {endpoint_host} (kubeadm-config) does not resolve here"
        fix = f"add `ADDRESS {endpoint_host}` to /etc/hosts, as on the control plane nodes"
        raise ConfigError("pawl init", [f"{problem}: {fix}"])
    survey = Survey(
        cluster=cluster or context.cluster_name,
        endpoint=endpoint,
        endpoint_addresses=resolved,
        api=api,
    )
    names = {n.address: n.name for n in api.nodes}
    balancer_address = (
        balancer[1] if balancer else next(iter(survey.endpoint_addresses), endpoint_host)
    )
    survey = await _look(connections, ssh, survey, names, names, beside=balancer_address)
    for _ in range(2):  # first API servers that are not Nodes, then their etcd members
        survey = await _look(connections, ssh, survey, others(survey), names)
    if not any(balancer_address in h.addresses for h in survey.hosts.values()):
        survey = await _look(connections, ssh, survey, (balancer_address,), names, optional=True)
    found = draft(survey, balancer)
    ca, certificate, key = [
        await _file(connections, found.etcd_host, path) for path in found.etcd_files
    ]
    member = next(h["address"] for h in found.config["hosts"] if "etcd" in h["roles"])
    port = found.config["etcd"].get("client_port", 2379)
    forward = forward or not await _takes_connections(member, port)
    return Found(draft=found, credentials=(ca, certificate, key), forward=forward)


async def _takes_connections(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            _, writer = await asyncio.open_connection(address, port or 443)
    except OSError:  # includes TimeoutError
        return False
    writer.close()
    return True


class _Anywhere(Inventory):
    """An inventory for hosts that have no name yet. It uses each host's address as its name."""

    async def find(self, name: str) -> HostConfig:
        return HostConfig(name=name, address=name, roles=())


async def _look(
    connections: Connections,
    ssh: SshConfig,
    seen: Survey,
    addresses: Iterable[str],
    names: dict[str, str],
    *,
    optional: bool = False,
    beside: str = "",
) -> Survey:
    """Inspect hosts over SSH and return the survey with their results added.

    Args:
        connections: The SSH connection pool.
        ssh: The SSH settings, used in error messages.
        seen: The survey so far. Hosts that it already covers are skipped.
        addresses: The hosts to inspect.
        names: Node names by address, used in error messages.
        optional: Record hosts with an untrusted key as unreachable instead of failing.
        beside: An extra host whose untrusted key is reported only along with those of other hosts.

    Raises:
        ConfigError: At least one SSH host key is untrusted. The error lists all of them.
    """
    semaphore = asyncio.Semaphore(HOSTS_AT_ONCE)
    pending = [a for a in addresses if a not in seen.hosts and a not in seen.silent]

    async def inspect_host(address: str) -> HostSeen | Unreachable:
        async with semaphore:
            try:
                return await look_at(connections, address, HOST_SECONDS)
            except Unreachable as error:
                return error

    results = dict(zip(pending, await asyncio.gather(*map(inspect_host, pending)), strict=True))
    untrusted = {e.address: e for e in results.values() if isinstance(e, NotTrusted)}
    if untrusted and not optional:
        if beside not in ("", *results) and isinstance(
            extra := await inspect_host(beside), NotTrusted
        ):
            untrusted[beside] = extra
        raise ConfigError(ssh.known_hosts, _unknown(ssh, list(untrusted.values()), names))
    hosts = {a: h for a, h in results.items() if isinstance(h, HostSeen)}
    unreachable = {a: str(e) for a, e in results.items() if isinstance(e, Unreachable)}
    return msgspec.structs.replace(seen, hosts=seen.hosts | hosts, silent=seen.silent | unreachable)


def _unknown(ssh: SshConfig, strange: list[NotTrusted], names: dict[str, str]) -> list[str]:
    """Return an error per untrusted SSH host key, and instructions to verify keys out of band."""
    errors = [
        f"has {'a DIFFERENT' if e.other else 'no'} key for {names.get(e.address, e.name)} "
        f"({e.address}), which presents {e.shown}" + ("; was it rebuilt?" if e.other else "")
        for e in strange
    ]
    addresses = [e.address for e in strange]
    argv = ["ssh", "-o", f"UserKnownHostsFile={ssh.known_hosts}"]
    argv += ["-p", str(ssh.port)] if ssh.port != 22 else []
    if ssh.jump and host_and_port(ssh.jump)[0] not in addresses:
        argv += ["-J", ssh.jump]
    login = f"{shlex.join(argv)} {shlex.quote(ssh.user)}@$host true"
    return [
        *errors,
        "compare each fingerprint with the one on the host's console or in the cloud's log of its "
        "first boot (`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`). Then log in once "
        f"and answer yes: `for host in {shlex.join(addresses)}; do {login}; done`",
    ]


async def _resolved(name: str) -> tuple[str, ...]:
    try:
        found = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError:
        return ()
    return tuple(dict.fromkeys(str(address[0]) for *_, address in found))


async def _file(connections: Connections, host: str, path: str) -> str:
    result = await connections.run(host, ["cat", "--", path], timeout=HOST_SECONDS)
    if result.code or "-----BEGIN" not in result.out:
        raise Unreachable(
            f"cannot read the etcd client credentials in {path} on {host}: "
            f"{result.said or 'it is not PEM'}"
        )
    return result.out
