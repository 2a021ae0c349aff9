"""How many hosts are observed concurrently, and when each host's deadline starts."""

import asyncio
import resource
from contextlib import AsyncExitStack
from typing import Any

from msgspec.structs import replace

from pawl.app.session.complete import Session
from pawl.core.adapters.hosts import Inventory
from pawl.core.adapters.observer import live
from pawl.core.adapters.observer.live import LiveObserver
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.observer import ALL_PARTS
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import VirtualClock, run_virtual

HOSTS = [HostConfig(name=f"n-{i}", address=f"198.18.9.{i}", roles=("worker",)) for i in range(500)]


class SlowHostReader:
    """A fake HostReader whose reads get slower as more of them run concurrently."""

    def __init__(self) -> None:
        self.now = self.most = self.reads = 0

    async def read(self, host: HostConfig, known: Host | None = None) -> Host:
        self.now += 1
        self.reads += 1
        self.most = max(self.most, self.now)
        await asyncio.sleep(0.05 * self.now)
        self.now -= 1
        return Host(name=host.name, address=host.address, reachable=True)


def test_many_hosts_are_observed_without_timeouts() -> None:
    reader = SlowHostReader()

    async def read() -> ClusterState:
        none: Any = None
        observer = LiveObserver(
            SimCluster().config,
            inventory=Inventory(HOSTS),
            hosts=reader,  # type: ignore[arg-type]
            etcd=none,
            kube=none,
            balancer=none,
            clock=VirtualClock(),
        )
        nothing = ClusterState(cluster="sim", taken_at=0.0)
        return await observer.refresh(nothing, parts=frozenset[Any]() & ALL_PARTS)

    state = run_virtual(read())
    assert len(state.hosts) == len(HOSTS)
    assert state.complete
    assert reader.most == live.MAX_CONCURRENT_HOSTS


def test_concurrent_polls_share_a_read_that_starts_after_them() -> None:
    reader = SlowHostReader()

    async def poll() -> None:
        none: Any = None
        observer = LiveObserver(
            SimCluster().config,
            inventory=Inventory(HOSTS[:1]),
            hosts=reader,  # type: ignore[arg-type]
            etcd=none,
            kube=none,
            balancer=none,
            clock=VirtualClock(),
        )

        async def after(seconds: float) -> None:
            await asyncio.sleep(seconds)
            nothing = ClusterState(cluster="sim", taken_at=0.0)
            assert (await observer.refresh(nothing, parts=frozenset())).hosts[0].reachable

        await asyncio.gather(*map(after, (0.0, 0.01, 0.02, 0.03)))

    run_virtual(poll())
    assert (reader.reads, reader.most) == (2, 1)


def test_open_file_limit_is_raised_for_many_host_connections() -> None:
    async def connect() -> None:
        none: Any = None
        assert Session(SimCluster().config, none, AsyncExitStack()).connections

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(soft, 256), hard))
        run_virtual(connect())
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (hard, hard)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_rebooted_host_is_read_fully_only_once() -> None:
    """Each poller has its own cluster state from before the reboot."""
    old = Host(name="n-0", address=HOSTS[0].address, reachable=True, boot_id="old")
    reused: list[str | None] = []

    class RebootedHostReader(SlowHostReader):
        async def read(self, host: HostConfig, known: Host | None = None) -> Host:
            reused.append(known and known.boot_id)
            return replace(await super().read(host), boot_id="new")

    reader: Any = RebootedHostReader()

    async def poll() -> None:
        none: Any = None
        sources = {"hosts": reader, "etcd": none, "kube": none, "balancer": none}
        observer = LiveObserver(
            SimCluster().config, inventory=Inventory(HOSTS[:1]), clock=VirtualClock(), **sources
        )
        state = ClusterState(cluster="sim", taken_at=0.0, hosts=(old,))
        full = asyncio.create_task(observer.refresh(state, "n-0", parts=frozenset({"startup"})))
        await asyncio.sleep(0.01)
        await asyncio.gather(full, observer.refresh(state, "n-0", parts=frozenset()))

    run_virtual(poll())
    assert (reused, reader.most) == ([None, "new"], 1)


def test_scoped_read_updates_one_worker_and_records_its_errors() -> None:
    proxy = Installed(component="kube-proxy", running_version="1.37.0")
    hosts = tuple(Host(name=h.name, address=h.address, roles=h.roles) for h in HOSTS[:2])
    nodes = tuple(Node(name=h.name, host=h.name, kubelet="1.36.0") for h in hosts)

    class Sources:
        is_down = True

        async def read(self, host: HostConfig, known: Host) -> Host:
            if self.is_down:
                raise Unreachable("timed out")
            return replace(known, reachable=True, installed=(proxy,))

        async def find(self, *_: object) -> None:
            raise Unreachable("timed out")

    async def poll() -> None:
        fake: Any = Sources()
        sources = {"hosts": fake, "etcd": fake, "kube": fake, "balancer": fake}
        observer = LiveObserver(
            SimCluster().config, inventory=Inventory(HOSTS[:2]), clock=VirtualClock(), **sources
        )
        state = ClusterState(cluster="sim", taken_at=0.0, hosts=hosts, nodes=nodes)
        state = await observer.refresh(state, "n-0", "n-1", parts=frozenset())
        fake.is_down = False
        state = await observer.refresh(state, "n-0", parts=frozenset())
        assert [node.kube_proxy for node in state.nodes] == ["1.37.0", None]
        state = await observer.refresh(state, parts=frozenset(), nodes=["n-0"])
        assert (state.nodes, [u.source for u in state.unread]) == ((), ["host n-1", "nodes"])

    run_virtual(poll())
