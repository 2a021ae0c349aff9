"""The check of the links between etcd members, against real etcd 3.4, 3.5 and 3.6."""

import asyncio
import shutil
import time
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from pathlib import Path

import pytest

from pawl.core.adapters.etcd import EtcdReader, Gateway, GatewayEtcd
from pawl.core.adapters.etcd.gateway import Range
from pawl.core.adapters.etcd.peer_traffic import SAMPLE_SECONDS
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.steps.etcd_links import link_blocker, with_link_sampling
from support.binaries import binaries
from support.etcd_cluster import HOSTS
from support.etcd_partitions import PartitionedCluster

pytestmark = [pytest.mark.anyio, pytest.mark.full]
DOWN = "the link between etcd members etcd-2 and etcd-3 is down"


async def attempts() -> AsyncIterator[None]:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        yield
        await asyncio.sleep(0.5)
    pytest.fail("the condition was never met")


class Rig:
    def __init__(self, cluster: PartitionedCluster) -> None:
        self.cluster = cluster
        self.gateway = Gateway(cluster.config, timeout=5)
        self.port = GatewayEtcd(self.gateway, lambda: HOSTS, cluster.client)

    async def expect(self, verdict: str, leader: str = "etcd-1", healthy: int = 3) -> ClusterState:
        """Move the leadership, and wait for this number of healthy members and this verdict."""
        async for _ in attempts():
            members, _ = await EtcdReader(self.gateway, self.cluster.client).read(HOSTS)
            state = ClusterState(cluster="test", taken_at=0.0, members=members)
            if state.leader and state.leader.host != leader:
                # etcd-1 is never partitioned, so the leadership can always move through it.
                target = leader if state.leader.host == "etcd-1" else "etcd-1"
                with suppress(PawlError):
                    await self.port.move_leader(state.leader.host, target, 5)
            elif state.leader and sum(m.healthy for m in members) == healthy:
                reason = await link_blocker(self.port, state) or ""
                if reason.partition(":")[0] == verdict:
                    break
        return state

    async def change_members(self, verb: str, count: int, **request: object) -> None:
        """Repeat a membership change until there are `count` members. etcd rejects it at first."""
        url = f"https://{HOSTS[0].address}:{self.cluster.client}"
        async for _ in attempts():
            with suppress(PawlError):
                await self.gateway.call(url, f"cluster/member/{verb}", request, Range)
            with suppress(PawlError):
                if len((await self.gateway.members(url)).members) == count:
                    return


@pytest.fixture(params=[pytest.param("3.4.16", marks=pytest.mark.conda), "3.5.33", "3.6.14"])
async def rig(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Rig]:
    directory = await asyncio.to_thread(binaries, "etcd", request.param, tmp_path / "bin")
    instance = Rig(PartitionedCluster(tmp_path, directory / "etcd"))
    async with instance.cluster.running(), aclosing(instance.gateway):
        yield instance


async def test_link_is_down_only_during_a_partition(rig: Rig) -> None:
    cluster = rig.cluster
    await rig.expect("")
    cluster.partitioned = {"etcd-2", "etcd-3"}
    await rig.expect(DOWN)
    cluster.partitioned = set()
    await rig.expect("")


async def test_background_sampling_does_not_hide_a_partition(rig: Rig) -> None:
    state = await rig.expect("")

    async def partition() -> None:
        await rig.expect("")
        rig.cluster.partitioned = {"etcd-2", "etcd-3"}
        await asyncio.sleep(SAMPLE_SECONDS)
        assert (await link_blocker(rig.port, state) or "").startswith(DOWN)

    await with_link_sampling(rig.port, state, "etcd-1", partition)


async def test_broken_link_is_named_after_a_restart_and_after_a_transfer(rig: Rig) -> None:
    cluster, host = rig.cluster, HOSTS[2]
    await rig.expect("")
    cluster.partitioned = {"etcd-2", "etcd-3"}
    # A stopped member is not a broken link. After a restart, it has no metric for the link.
    cluster.kill(host)
    await rig.expect("", healthy=2)
    cluster.start(host)
    await rig.expect(DOWN)

    # This is the transfer that the check prevents.
    await rig.expect(DOWN, leader="etcd-2", healthy=2)

    # The report depends on the status of a member that is cut off from its leader.
    async for _ in attempts():
        status = await rig.gateway.status(f"https://{host.address}:{cluster.client}")
        if not status.leader and status.term and status.header.revision:
            break


async def test_metrics_of_a_removed_or_replaced_member_are_ignored(rig: Rig) -> None:
    cluster, host = rig.cluster, HOSTS[2]
    old = (await rig.expect("")).members[2].member_id
    await rig.change_members("remove", 2, ID=str(int(old, 16)))
    cluster.kill(host)
    await rig.expect("", healthy=2)

    shutil.rmtree(cluster.directory / host.name)
    await rig.change_members("add", 3, peerURLs=[cluster.peer_url(host)])
    await rig.expect("", healthy=2)
    cluster.start(host, "--initial-cluster-state=existing")
    assert (await rig.expect("")).members[2].member_id != old
    await rig.expect("", leader="etcd-2")
