"""The health model's verdict on what the etcd reader observes in a real three-member cluster."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from pawl.core.adapters.etcd import EtcdReader, Gateway
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.machines import HostConfig, UnlistedHost
from pawl.core.rules import health, quorum
from support.binaries import binaries
from support.etcd_cluster import HOSTS, Cluster
from support.ports import free_ports

pytestmark = pytest.mark.anyio


@pytest.fixture(params=["3.5.33", "3.6.14"])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    instance = Cluster(tmp_path, binaries("etcd", request.param, tmp_path / "bin") / "etcd")
    for host in HOSTS:
        instance.start(host)
    yield instance
    instance.stop()


async def observe(cluster: Cluster, hosts: Sequence[HostConfig], *expected: str) -> ClusterState:
    """Return the first observation in which the members have the expected statuses."""
    gateway, deadline = Gateway(cluster.config, timeout=3), time.monotonic() + 120
    try:
        while True:
            members, unread = await EtcdReader(gateway, cluster.client).read(hosts)
            state = ClusterState(cluster="test", taken_at=0.0, members=members, unread=unread)
            found = [health.assess(state, host.name, "etcd") for host in hosts]
            if tuple(each.status for each in found) == expected:
                return state
            assert time.monotonic() < deadline, (found, unread)
            await asyncio.sleep(0.2)
    finally:
        await gateway.aclose()


def kill(cluster: Cluster, name: str) -> None:
    cluster.processes[name].kill()
    cluster.processes[name].wait()


async def test_member_is_down_only_if_its_peers_confirm_the_closed_port(cluster: Cluster) -> None:
    await observe(cluster, HOSTS, "healthy", "healthy", "healthy")
    # For the reader, an unused port is the same as a firewall that rejects only its connections.
    first, second, third = HOSTS
    url = f"https://{second.address}:{free_ports(1)[0]}"
    rejecting = UnlistedHost(
        name=second.name, address=second.address, roles=("etcd",), etcd_url=url
    )
    hosts = (first, rejecting, third)

    state = await observe(cluster, hosts, "healthy", "unknown", "healthy")
    assert [m.endpoint for m in state.members] == ["", "closed", ""]

    kill(cluster, third.name)
    state = await observe(cluster, hosts, "healthy", "unknown", "down")
    assert [m.is_connected for m in state.members] == [None, True, False]
    assert quorum.may_break_quorum(state, second.name)
    assert not quorum.may_break_quorum(state, third.name)

    kill(cluster, second.name)
    state = await observe(cluster, hosts, "unknown", "down", "down")
    assert not state.members
    assert not health.has_proven_quorum(state)
