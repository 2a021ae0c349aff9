"""The etcd adapter against real members of etcd 3.4 to 3.7, also while their versions differ."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.etcd import EtcdReader, Gateway, GatewayEtcd
from pawl.core.adapters.etcd.gateway import EtcdBusy, Range, RangePage
from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.forwarded import SshTunnelTransport
from pawl.core.adapters.hosts.tunnels import Stream, Tunnels
from pawl.core.model.facts.cluster import EtcdMember
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import Minor
from support.binaries import binaries
from support.etcd_cluster import HOSTS, Cluster

pytestmark = [pytest.mark.anyio, pytest.mark.conda]
RELEASES = ("3.4.16", "3.5.33", "3.6.14", "3.7.0")


class Rig:
    """A cluster whose members can be restarted with any of `RELEASES`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.gateway = Gateway(cluster.config, timeout=10)
        self.port = GatewayEtcd(self.gateway, lambda: HOSTS, cluster.client)
        self.urls = [f"https://{host.address}:{cluster.client}" for host in HOSTS]

    async def restart(self, host: HostConfig, release: str) -> None:
        directory = self.cluster.directory / release
        if not directory.exists():
            await asyncio.to_thread(binaries, "etcd", release, directory)
        self.cluster.processes[host.name].terminate()
        self.cluster.processes[host.name].wait()
        self.cluster.binary = directory / "etcd"
        self.cluster.start(host)

    async def members(self, cluster_release: str) -> tuple[EtcdMember, ...]:
        """Return the members once all are healthy and report this release's cluster version."""
        expected, deadline = f"{Minor.parse(cluster_release)}.0", time.monotonic() + 120
        while True:
            found, unread = await EtcdReader(self.gateway, self.cluster.client).read(HOSTS)
            if not unread and {(m.healthy, m.cluster_version) for m in found} == {(True, expected)}:
                return found
            assert time.monotonic() < deadline, (found, unread)
            await asyncio.sleep(0.2)

    async def write(self, method: str, **request: Any) -> int:
        """Send a write to the first member, and return its revision."""
        response = await self.gateway.call(self.urls[0], f"kv/{method}", request, Range)
        return response.header.revision

    async def compact_at_a_deletion(self) -> None:
        """Releases differ in whether such a compaction keeps the tombstone (etcd-io/etcd#18274)."""
        await self.write("put", key=b"deleted", value=b"x")
        revision = await self.write("deleterange", key=b"deleted")
        await self.write("compaction", revision=str(revision), physical=True)
        await self.write("put", key=b"later", value=str(revision).encode())

    async def common_hash(self) -> tuple[int, int]:
        """Return the hash and the compaction revision, which all members must share."""
        hashes = await self.port.hashes()
        assert len(hashes) == len(HOSTS)
        (common,) = {(h.hash, h.compact_revision) for h in hashes}
        return common


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    instance = Cluster(tmp_path, binaries("etcd", RELEASES[0], tmp_path / RELEASES[0]) / "etcd")
    for host in HOSTS:
        instance.start(host)
    yield instance
    instance.stop()


@pytest.fixture
async def rig(cluster: Cluster) -> AsyncIterator[Rig]:
    instance = Rig(cluster)
    await instance.members(RELEASES[0])
    await instance.write("put", key=b"first", value=b"written by 3.4")
    yield instance
    await instance.gateway.aclose()


@pytest.mark.parametrize("last", [RELEASES[2], pytest.param(RELEASES[3], marks=pytest.mark.full)])
async def test_hashes_are_equal_at_every_step_from_3_4(rig: Rig, last: str) -> None:
    seen, previous = set(), RELEASES[0]
    for release in RELEASES[1 : RELEASES.index(last) + 1]:
        for host in HOSTS:
            await rig.restart(host, release)
            await rig.members(release if host is HOSTS[-1] else previous)
            seen.add(await rig.common_hash())
            await rig.compact_at_a_deletion()
            await rig.common_hash()
        previous = release
    assert min(revision for _, revision in seen) == -1
    assert len({value for value, _ in seen}) > len(RELEASES)
    stored = await rig.gateway.call(rig.urls[0], "kv/range", {"key": b"first"}, RangePage)
    assert stored.kvs[0].value == b"written by 3.4"


async def test_member_that_led_with_3_5_returns_to_3_4(rig: Rig) -> None:
    old, new = RELEASES[:2]
    await rig.restart(HOSTS[0], new)
    leader = next(m.host for m in await rig.members(old) if m.leader)
    if leader != HOSTS[0].name:
        await rig.port.move_leader(leader, HOSTS[0].name, 10)
    await rig.compact_at_a_deletion()
    before = await rig.common_hash()
    await rig.restart(HOSTS[0], old)
    assert {m.version for m in await rig.members(old)} == {old}
    assert await rig.common_hash() == before


async def test_3_4_is_hashed_at_its_current_revision_after_compactions(
    rig: Rig,
) -> None:
    for _ in range(2):
        await rig.compact_at_a_deletion()
    _, compacted = await rig.common_hash()
    assert await rig.port.hashes(only_ready=True) == ()
    with pytest.raises(EtcdBusy, match="returned no hash"):
        await rig.gateway.hash_kv(rig.urls[0], compacted - 1, 10)


async def test_grpc_fallback_works_with_the_transport_for_ssh_forwarding(rig: Rig) -> None:
    class DirectTunnels(Tunnels):
        calls = 0

        async def open(self, address: str, port: int) -> Stream:
            self.calls += 1
            return await asyncio.open_connection(address, port)

    connections = Connections(None, Inventory(()))
    connections.tunnels = tunnels = DirectTunnels(connections.logins, connections.inventory)
    revision = await rig.write("put", key=b"k")
    gateway = Gateway(rig.cluster.config, 10, partial(SshTunnelTransport, connections))
    response = await gateway.hash_kv(rig.urls[0], revision, 10)
    await gateway.aclose()
    assert response == await rig.gateway.hash_kv(rig.urls[0], revision, 10)
    await connections.aclose()
    assert tunnels.calls == 2  # the gateway, then gRPC
