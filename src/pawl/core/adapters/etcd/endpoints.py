"""Maps the URLs in `etcd.endpoints` to hosts.

pawl connects to the URL instead of the machine's address, which the certificate may omit.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

import anyio
from msgspec.structs import replace

from pawl.core.adapters.deadlines import CONNECT_SECONDS
from pawl.core.model.endpoints import host_and_port, is_ip
from pawl.core.model.settings.machines import HostConfig, UnlistedHost


async def resolve_name(name: str) -> tuple[str, ...]:
    """Return the IP addresses of a DNS name, or () if it does not resolve."""
    if is_ip(name):
        return (name,)
    try:
        found = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return ()
    return tuple(dict.fromkeys(str(address[0]) for *_, address in found))


class EtcdEndpoints:
    """The configured etcd client URLs and their last known addresses.

    Args:
        grouped: Whether the members run in a machine group, which then defines their hosts. Until
            the group has been read, the URLs do.
        stacked: Whether there are no URLs, because each control plane machine runs a member.
    """

    def __init__(
        self,
        urls: Sequence[str],
        *,
        grouped: bool = False,
        stacked: bool = False,
        resolver: Callable[[str], Awaitable[tuple[str, ...]]] = resolve_name,
    ) -> None:
        self._addresses: dict[str, tuple[str, ...]] = dict.fromkeys(urls, ())
        self._grouped, self._stacked, self._resolver = grouped, stacked, resolver

    async def resolve(self) -> None:
        """Resolve the names again. A name that does not resolve keeps its previous addresses."""

        async def resolve(url: str) -> None:
            with anyio.move_on_after(CONNECT_SECONDS):
                found = await self._resolver(host_and_port(url)[0])
                self._addresses[url] = found or self._addresses[url]

        await asyncio.gather(*map(resolve, self._addresses))

    def assign(self, hosts: Sequence[HostConfig]) -> list[HostConfig]:
        """Return the hosts with their etcd URLs, followed by a new host for each other URL."""
        if self._stacked:
            return [
                replace(h, roles=(*h.roles, "etcd")) if "control-plane" in h.roles else h
                for h in hosts
            ]
        result = list(hosts)
        role = "etcd" if self._grouped else "control-plane"
        has_group_hosts = self._grouped and any("etcd" in h.roles for h in hosts)
        uses = Counter(host_and_port(url)[0] for url in self._addresses)
        for url, addresses in self._addresses.items():
            name, port = host_and_port(url)
            owners = (h for h in hosts if role in h.roles and h.address in (name, *addresses))
            owner = next(owners, None) if uses[name] == 1 else None
            if isinstance(owner, UnlistedHost):
                roles = tuple(dict.fromkeys((*owner.roles, "etcd")))
                result[hosts.index(owner)] = replace(owner, roles=roles, etcd_url=url)
            # A host in pawl.yaml needs the etcd role. Without it, its member is unknown.
            elif owner is None and not has_group_hosts:
                label = (name if uses[name] == 1 else f"{name}-{port}").replace(":", "-").strip("-")
                address = next(iter(addresses), name)
                result.append(
                    UnlistedHost(name=label, address=address, roles=("etcd",), etcd_url=url)
                )
        return result
