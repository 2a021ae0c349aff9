"""Maps etcd members to the hosts that they run on."""

from collections.abc import Sequence

from pawl.core.adapters.etcd.gateway import MemberEntry
from pawl.core.model.endpoints import host_and_port, with_port
from pawl.core.model.settings.machines import HostConfig, UnlistedHost


def client_url(host: HostConfig, port: int) -> str:
    return _configured_url(host) or f"https://{with_port(host.address, port)}"


def _configured_url(host: HostConfig) -> str:
    return host.etcd_url if isinstance(host, UnlistedHost) else ""


def hosts_of(members: Sequence[MemberEntry], hosts: Sequence[HostConfig]) -> dict[int, HostConfig]:
    """Return the host of each etcd member by member ID, omitting members without a known host.

    Members are matched by their URLs. A member is matched by name only if no other member runs on
    that host, because a stale member that was never removed has the same name as its replacement.
    """
    found: dict[int, HostConfig] = {}
    for member in members:
        addresses = {host_and_port(u)[0] for u in (*member.client_urls, *member.peer_urls)}
        for host in sorted(hosts, key=lambda h: _configured_url(h) not in member.client_urls):
            names = {host.address, host.name, host_and_port(_configured_url(host))[0]} - {""}
            if member.id not in found and addresses & names:
                found[member.id] = host
    taken = {h.name for h in found.values()}
    free = {h.name: h for h in hosts if h.name not in taken}
    named = {m.id: free[m.name] for m in members if m.id not in found and m.name in free}
    return {**named, **found}
