"""Reads the status of each etcd member directly from its own endpoint."""

import asyncio
import errno
import os
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from pawl.core.adapters.deadlines import root_cause
from pawl.core.adapters.etcd.gateway import (
    EtcdUserRequired,
    Gateway,
    MemberEntry,
    MemberList,
    Range,
    Status,
    Versions,
    hex_id,
)
from pawl.core.adapters.etcd.members import client_url, hosts_of
from pawl.core.adapters.etcd.peer_traffic import active_peers
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Certificate, EtcdMember, Unread
from pawl.core.model.facts.etcd_settings import OF_REMOVED_MEMBER
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import parse_reported_version


class EtcdReader:
    """Reads all etcd members concurrently, and reports unresponsive members as unavailable."""

    def __init__(self, gateway: Gateway, port: int) -> None:
        self._gateway = gateway
        self._port = port

    async def read(
        self, hosts: Sequence[HostConfig]
    ) -> tuple[tuple[EtcdMember, ...], tuple[Unread, ...]]:
        """Return the etcd members sorted by name, and the sources that could not be read.

        The member list comes from the cluster that most endpoints belong to, because a machine
        with an empty disk can found its own. All endpoints are queried concurrently.
        """
        endpoints = [(h, client_url(h, self._port)) for h in hosts]
        if not endpoints:
            return (), ()
        results = await asyncio.gather(*(self._read_endpoint(h, u) for h, u in endpoints))
        if any(result.requires_user for result in results):
            why = "user authentication is enabled (`etcdctl auth enable`)"
            return (), (Unread(source="etcd member list", why=why, cause="etcd-auth"),)
        unread = [u for a in results for u in a.unread]
        cluster_id = _cluster_id(results)
        own = [a for a in results if a.cluster_id in (0, cluster_id)]
        listing = next((a.listing for a in own if a.listing is not None), None)
        if listing is None and not any(a.status or a.versions or a.healthy for a in results):
            return (), (
                *unread,
                Unread(source="etcd member list", why=unread[0].why, cause="connection"),
            )
        silent_peers = await self._silent_peers(own)
        if listing is None:
            why = "no endpoint served a linearizable read; etcd may have lost quorum"
            found = tuple(_unlisted_member(a, silent_peers, cluster_id) for a in results)
            return (), (*unread, Unread(source="etcd member list", why=why, endpoints=found))
        alarms: dict[int, set[str]] = {}
        for response in own:
            for number, alarm in response.alarms:
                alarms.setdefault(number, set()).add(alarm)
        # An alarm outlives its member, and still stops the writes of the whole cluster.
        removed = alarms.keys() - {entry.id for entry in listing.members}
        inherited = {f"{alarm}{OF_REMOVED_MEMBER}" for n in removed for alarm in alarms[n]}
        by_host = {a.host.name: a for a in results}
        host_by_member = hosts_of(listing.members, hosts)
        members: list[EtcdMember] = []
        listed_hosts: set[str] = set()
        for entry in listing.members:
            host = host_by_member.get(entry.id)
            endpoint_result = by_host[host.name] if host else None
            if host is None:
                label = entry.name or hex_id(entry.id)
                unread.append(
                    Unread(
                        source=f"etcd member {label}",
                        why=_unmatched_member_reason(
                            entry, {h.name for h in host_by_member.values()}
                        ),
                    )
                )
            if host:
                listed_hosts.add(host.name)
            raised = sorted(alarms.get(entry.id, set()) | inherited)
            member = _member(entry, host, endpoint_result, raised, cluster_id)
            if silent_peers is not None and member.version is None:
                member = replace(member, is_connected=member.member_id in silent_peers)
            members.append(member)
        for host, url in endpoints:
            if host.name not in listed_hosts:
                unread.append(
                    Unread(
                        source=f"etcd at {host.name}",
                        why=f"no member has an address of this host ({url}); "
                        "remove the host's etcd role, or add the host to the etcd cluster",
                    )
                )
        return tuple(sorted(members, key=lambda m: (m.name, m.member_id))), tuple(unread)

    async def certificate(self, member: EtcdMember) -> Certificate | None:
        """Return the certificate that a member presents, or None if it does not respond."""
        return await self._gateway.certificate(member.client_url)

    async def _silent_peers(self, results: Sequence[_EndpointResult]) -> frozenset[str] | None:
        """Return the IDs of the members that do not respond to pawl, but have a connection to one
        that does. Return None if that is unknown, or if no endpoint is closed."""
        ids = {a.url: hex_id(a.status.header.member_id) for a in results if a.status}
        if not (ids and any(result.is_closed for result in results)):
            return None
        peers: set[str] = set()
        for metrics in await asyncio.gather(
            *map(self._gateway.metrics, ids), return_exceptions=True
        ):
            if isinstance(metrics, PawlError):
                return None
            if isinstance(metrics, BaseException):
                raise metrics
            if "etcd_server_has_leader" not in metrics:
                return None  # Something else has answered, so a missing peer proves nothing.
            peers |= active_peers(metrics)
        return frozenset(peers.difference(ids.values()))

    async def _read_endpoint(self, host: HostConfig, url: str) -> _EndpointResult:
        status, versions, read, listing, alarms = await asyncio.gather(
            self._gateway.status(url),
            self._gateway.versions(url),
            self._gateway.read(url),
            self._gateway.members(url),
            self._gateway.alarms(url),
            return_exceptions=True,
        )
        failures = {
            str(result): what
            for what, result in {
                "status": status,
                "version": versions,
                "linearizable read": read,
                "alarms": alarms,
            }.items()
            if isinstance(result, BaseException)
        }
        for result in (status, versions, read, listing, alarms):
            if isinstance(result, BaseException) and not isinstance(result, PawlError):
                raise result
        unread = tuple(
            Unread(source=f"etcd {what} at {host.name}", why=why) for why, what in failures.items()
        )
        return _EndpointResult(
            host=host,
            url=url,
            status=status if isinstance(status, Status) else None,
            versions=versions if isinstance(versions, Versions) else None,
            healthy=isinstance(read, Range),
            is_closed=isinstance(status, PawlError)
            and root_cause(status) == os.strerror(errno.ECONNREFUSED),
            listing=listing if isinstance(listing, MemberList) else None,
            alarms=()
            if isinstance(alarms, BaseException)
            else tuple((a.member, a.alarm) for a in alarms.alarms),
            unread=unread,
            requires_user=isinstance(read, EtcdUserRequired),
        )


@dataclass(frozen=True)
class _EndpointResult:
    """The responses of one etcd endpoint. A field is None if its request failed."""

    host: HostConfig
    url: str
    status: Status | None
    versions: Versions | None
    healthy: bool
    is_closed: bool
    listing: MemberList | None
    alarms: tuple[tuple[int, str], ...]
    unread: tuple[Unread, ...]
    requires_user: bool

    @property
    def cluster_id(self) -> int:
        return self.status.header.cluster_id if self.status else 0


def _cluster_id(results: Sequence[_EndpointResult]) -> int:
    """Return the ID of the cluster that most endpoints belong to, or 0 if none reports one."""
    votes = Counter(a.cluster_id for a in results if a.cluster_id)
    # A cluster of one loses a tie, because the other endpoint may be the last of the real members.
    alone = {a.cluster_id for a in results if a.listing and len(a.listing.members) == 1}
    return max(votes, key=lambda each: (votes[each], each not in alone), default=0)


def _unlisted_member(
    result: _EndpointResult, silent_peers: frozenset[str] | None, cluster_id: int
) -> EtcdMember:
    is_foreign = result.cluster_id not in (0, cluster_id)
    return EtcdMember(
        name=result.host.name,
        host=result.host.name,
        member_id="",
        client_url=result.url,
        cluster_id=hex_id(result.cluster_id) if result.cluster_id else "",
        version=parse_reported_version(result.status.version) if result.status else None,
        cluster_version=(result.versions.cluster or None) if result.versions else None,
        healthy=result.healthy and not is_foreign,
        endpoint="foreign" if is_foreign else "closed" if result.is_closed else "",
        # Without the member list, a connected peer could be any of the members that do not respond.
        is_connected=False if silent_peers == frozenset() and not result.status else None,
    )


def _unmatched_member_reason(entry: MemberEntry, running: Collection[str]) -> str:
    urls = ", ".join(entry.peer_urls)
    if entry.name in running:
        return (
            f"another member with this name is running, and no host has this member's URLs "
            f"({urls}); if the member is stale, remove it: etcdctl member remove "
            f"{hex_id(entry.id)}"
        )
    return (
        f"its URLs ({urls}) do not match any host with the role etcd; add the host to pawl.yaml, "
        "or its client URL to etcd.endpoints; if its machine is gone, remove it: etcdctl member "
        f"remove {hex_id(entry.id)}"
    )


def _member(
    entry: MemberEntry,
    host: HostConfig | None,
    endpoint_result: _EndpointResult | None,
    alarms: Sequence[str],
    cluster_id: int,
) -> EtcdMember:
    status = (endpoint_result and endpoint_result.status) or Status()
    versions = (endpoint_result and endpoint_result.versions) or Versions()
    # Ignore the response if a member with a different ID serves this address.
    id_matches = status.header.member_id == entry.id
    identity = (status.header.member_id, status.header.cluster_id)
    is_foreign = identity not in ((0, 0), (entry.id, cluster_id))
    is_closed = endpoint_result is not None and endpoint_result.is_closed
    if not id_matches:
        status, versions = Status(), Versions()
    return EtcdMember(
        name=entry.name,
        host=host.name if host else "",
        member_id=hex_id(entry.id),
        client_url=endpoint_result.url if endpoint_result else next(iter(entry.client_urls), ""),
        cluster_id=hex_id(status.header.cluster_id) if id_matches else "",
        peer_urls=entry.peer_urls,
        version=parse_reported_version(status.version),
        cluster_version=versions.cluster or None,
        storage_version=(versions.storage or status.storage_version or "") if id_matches else None,
        downgrade_target=status.downgrade.target if status.downgrade.enabled else "",
        learner=entry.learner,
        leader=not is_foreign and status.leader == entry.id,
        healthy=bool(endpoint_result and endpoint_result.healthy and id_matches and not is_foreign),
        endpoint="foreign" if is_foreign else "closed" if is_closed else "",
        term=status.term,
        raft_index=status.raft_index,
        applied_index=status.applied,
        db_size=status.db_size,
        db_in_use=status.db_in_use,
        alarms=tuple(alarms),
    )
