"""Look at a cluster that no pawl.yaml describes yet. Everything is read, and nothing changed."""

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
    """A draft of pawl.yaml, and the texts of etcd's CA, client certificate and key. `forward`: etcd
    or the API takes no connection from this machine, so both are reached by SSH."""

    draft: Draft
    credentials: tuple[str, str, str]
    forward: bool


async def discover(
    kubeconfig: Path, ssh: SshConfig, cluster: str = "", balancer: tuple[str, str] | None = None
) -> Found:
    """Return what pawl.yaml must say of the cluster of a kubeconfig.

    `balancer` is a name and an address. Raises `Refused` for a cluster that pawl cannot upgrade,
    `ConfigError` for host keys that are not known.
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
    reached = partial(Forwarded, connections) if forward else directly
    client = KubeClient(context.path, "", API_SECONDS, way=reached)
    try:
        api = await ask_api(client)
    finally:
        await client.aclose()
    if owned := owner_of(api.nodes):
        owner, way = owned
        raise Refused([f"{owner} made this cluster, and upgrades it: {way}", *HELPS])
    endpoint = endpoint_of(context.cluster.server, api)
    common = host_and_port(endpoint)[0]
    if not (resolved := await _resolved(common)):
        why = f"users reach the API at {common} (kubeadm-config), and that does not resolve here"
        how = f"add `ADDRESS {common}` to /etc/hosts, as control planes have it"
        raise ConfigError("pawl init", [f"{why}: {how}"])
    seen = Survey(
        cluster=cluster or context.cluster_name,
        endpoint=endpoint,
        endpoint_addresses=resolved,
        api=api,
    )
    names = {n.address: n.name for n in api.nodes}
    at = balancer[1] if balancer else next(iter(seen.endpoint_addresses), common)
    seen = await _look(connections, ssh, seen, names, names, beside=at)
    for _ in range(2):  # API servers that are no nodes, then the etcd members that these name
        seen = await _look(connections, ssh, seen, others(seen), names)
    if not any(at in h.addresses for h in seen.hosts.values()):
        seen = await _look(connections, ssh, seen, (at,), names, optional=True)
    found = draft(seen, balancer)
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
    except OSError:  # TimeoutError is one
        return False
    writer.close()
    return True


class _Anywhere(Inventory):
    """Hosts that have no name yet: each is called by its address."""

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
    """Return the survey with these hosts too. Raises ConfigError with all that show an unknown
    key, unless they are `optional`; that of `beside` is told with theirs, and never alone."""
    turn = asyncio.Semaphore(HOSTS_AT_ONCE)
    wanted = [a for a in addresses if a not in seen.hosts and a not in seen.silent]

    async def one(address: str) -> HostSeen | Unreachable:
        async with turn:
            try:
                return await look_at(connections, address, HOST_SECONDS)
            except Unreachable as error:
                return error

    answers = dict(zip(wanted, await asyncio.gather(*map(one, wanted)), strict=True))
    strange = {e.address: e for e in answers.values() if isinstance(e, NotTrusted)}
    if strange and not optional:
        if beside not in ("", *answers) and isinstance(it := await one(beside), NotTrusted):
            strange[beside] = it
        raise ConfigError(ssh.known_hosts, _unknown(ssh, list(strange.values()), names))
    hosts = {a: h for a, h in answers.items() if isinstance(h, HostSeen)}
    silent = {a: str(e) for a, e in answers.items() if isinstance(e, Unreachable)}
    return msgspec.structs.replace(seen, hosts=seen.hosts | hosts, silent=seen.silent | silent)


def _unknown(ssh: SshConfig, strange: list[NotTrusted], names: dict[str, str]) -> list[str]:
    """Say which keys are not known, and how they become known without trusting the network."""
    told = [
        f"has {'ANOTHER' if e.other else 'no'} key of {names.get(e.address, e.name)} "
        f"({e.address}), which shows {e.shown}" + ("; was it rebuilt?" if e.other else "")
        for e in strange
    ]
    addresses = [e.address for e in strange]
    words = ["ssh", "-o", f"UserKnownHostsFile={ssh.known_hosts}"]
    words += ["-p", str(ssh.port)] if ssh.port != 22 else []
    if ssh.jump and host_and_port(ssh.jump)[0] not in addresses:
        words += ["-J", ssh.jump]
    login = f"{shlex.join(words)} {shlex.quote(ssh.user)}@$host true"
    return [
        *told,
        "compare each with what the machine itself says, at its console or in the cloud's log of "
        "its first boot (`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`); then log in once, "
        f"and answer yes: `for host in {shlex.join(addresses)}; do {login}; done`",
    ]


async def _resolved(name: str) -> tuple[str, ...]:
    try:
        found = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError:
        return ()
    return tuple(dict.fromkeys(str(address[0]) for *_, address in found))


async def _file(connections: Connections, host: str, path: str) -> str:
    ran = await connections.run(host, ["cat", "--", path], timeout=HOST_SECONDS)
    if ran.code or "-----BEGIN" not in ran.out:
        raise Unreachable(
            f"{path} on {host}, by which etcd knows its clients, cannot be read: "
            f"{ran.said or 'it is not PEM'}"
        )
    return ran.out
