"""Which sources the control loop reads again, and which earlier results it may keep."""

from collections.abc import Collection
from types import SimpleNamespace
from typing import Any, NamedTuple

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.active_steps import ActiveSteps
from pawl.core.engine.host_sampling import HostSampler
from pawl.core.engine.state_cache import StateCache
from pawl.core.model.actions import RepairComponent, ReplaceMachine, Soak, StageBinaries
from pawl.core.model.actions.action import Action
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.plan import Step
from pawl.core.ports.observer import ALL_PARTS, Sample
from support.cluster_states import cluster
from support.sim.harness import virtual
from support.sim.step_context import Edit, edit

STATE = cluster(workers=12)
ALL_HOSTS = {host.name for host in STATE.hosts}
SOAK = Soak(scope="test", seconds=1)
REMOVAL = ReplaceMachine(
    group="g",
    machine="i-1",
    host="worker-1",
    node="worker-1",
    role="worker",
    source="1.36.0",
    target="1.36.1",
)


def restart(host: str) -> Action:
    return RepairComponent(host=host, component="kubelet", source="1.36.0", target="1.36.0")


class Poll(NamedTuple):
    """One read. `nodes` is None if it lists all nodes instead of relying on the watch."""

    is_full: bool
    hosts: set[str]
    nodes: Collection[str] | None


class Loop:
    """A `StateCache` with a cluster that records how it is read."""

    def __init__(self, *running: Action, state: ClusterState = STATE) -> None:
        steps = {
            str(n): Step(id=str(n), phase="nodes", action=action)
            for n, action in enumerate(running)
        }
        self.live, self.state = ActiveSteps(steps=steps), state
        self.compared: list[set[str]] = []
        observer: Any = self
        outages: Any = SimpleNamespace(observe=self._compare)
        self.cache = StateCache(observer, self.live, outages)

    def _compare(self, state: ClusterState, hosts: Collection[str] | None) -> None:
        self.compared.append(ALL_HOSTS if hosts is None else set(hosts))

    async def observe(self, known: ClusterState | None, sample: Sample | None) -> ClusterState:
        hosts, nodes = sample or (ALL_HOSTS, None)
        self.last = Poll(True, set(hosts), nodes)
        return replace(self.state)

    async def refresh(self, state: ClusterState, *hosts: str, nodes: Any) -> ClusterState:
        self.last = Poll(False, set(hosts), nodes)
        return replace(self.state)

    async def poll(self, after: float = 1, **options: bool) -> Poll:
        await anyio.sleep(after)
        self.live.over.set()
        self.compared.clear()
        assert await self.cache.refresh(self.state, **options) is self.cache.state
        assert (self.cache.age, self.live.over.is_set()) == (0, False)
        assert self.compared == [self.last.hosts]
        assert self.cache.readings.satisfied_since(lambda _: None, ALL_PARTS) is not None
        return self.last


async def started(*running: Action, state: ClusterState = STATE) -> Loop:
    loop = Loop(*running, state=state)
    await anyio.sleep(1)
    await loop.cache.observe_all()
    return loop


@pytest.mark.parametrize(
    ("action", "host", "nodes"),
    [
        (restart("cp-1"), "cp-1", None),
        (restart("etcd-1"), "etcd-1", None),
        (restart("worker-1"), "worker-1", ["worker-1"]),
        (StageBinaries(host="cp-1", component="kubelet", version="1.36.1"), "cp-1", []),
    ],
)
@virtual
async def test_node_watch_is_not_trusted_while_an_api_server_or_etcd_restarts(
    action: Action, host: str, nodes: list[str] | None
) -> None:
    loop = await started(action, SOAK)
    assert await loop.poll() == Poll(False, {host}, nodes)
    assert (await loop.poll(after=30)).nodes == nodes


@pytest.mark.parametrize(
    ("action", "nodes"),
    [(restart("cp-1"), None), (SOAK, None), (REMOVAL, None), (restart("worker-1"), ["worker-1"])],
)
@pytest.mark.parametrize("delay", [1, 120])
@virtual
async def test_result_of_a_step_is_read_once_after_it_ends(
    action: Action, nodes: list[str] | None, delay: int
) -> None:
    loop = await started()
    loop.cache.touch(action)
    poll = await loop.poll(after=delay)
    assert (poll.nodes, poll.hosts >= set(action.affected_hosts)) == (nodes, True)
    assert await loop.poll() == Poll(False, set(), [])


@pytest.mark.parametrize(
    ("running", "for_cluster", "interval"),
    [([], False, 120), ([], True, 5), ([SOAK], False, 30), ([SOAK, REMOVAL], False, 120)],
)
@virtual
async def test_whole_cluster_is_read_at_the_interval_of_the_runs_activity(
    running: list[Action], for_cluster: bool, interval: int
) -> None:
    loop = await started(*running)
    polls = [await loop.poll(wait, for_cluster=for_cluster) for wait in (interval - 1, 1, 1)]
    assert [poll.is_full for poll in polls] == [False, True, False]
    assert (await Loop().poll()).is_full


@pytest.mark.parametrize(
    ("sources", "running", "is_full", "nodes"),
    [
        (["host worker-1"], [], False, []),
        (["host worker-1", "host cp-1"], [], True, None),
        (["nodes"], [], True, None),
        (["host cp-1"], [restart("cp-1")], False, None),
    ],
)
@virtual
async def test_unread_source_other_than_a_worker_is_read_again_at_once(
    sources: list[str], running: list[Action], is_full: bool, nodes: list[str] | None
) -> None:
    unread = tuple(Unread(source=source, why="timed out") for source in sources)
    poll = await (await started(*running, state=replace(STATE, unread=unread))).poll()
    assert (poll.is_full, poll.nodes) == (is_full, nodes)


@pytest.mark.parametrize(("count", "polled"), [(9, 10), (10, 1)])
@virtual
async def test_many_concurrent_steps_poll_their_own_workers(count: int, polled: int) -> None:
    workers = (restart(f"worker-{n + 1}") for n in range(count))
    poll = await (await started(restart("cp-1"), *workers)).poll()
    assert (len(poll.hosts), "cp-1" in poll.hosts) == (polled, True)


@pytest.mark.parametrize("name", ["worker-12", "node-12"])
@virtual
async def test_step_may_name_a_node_or_its_host(name: str) -> None:
    nodes = (*STATE.nodes[:-1], replace(STATE.nodes[-1], name="node-12"))
    poll = await (await started(restart(name), state=replace(STATE, nodes=nodes))).poll(after=30)
    assert ("worker-12" in poll.hosts, poll.nodes) == (True, ["node-12"])


def test_healthy_workers_are_read_in_turn() -> None:
    sampler = HostSampler()
    skipped = [ALL_HOSTS - sampler.next_hosts(STATE) for _ in range(2)]
    assert skipped == [{"worker-11", "worker-12"}, {"worker-9", "worker-10"}]
    assert sampler.next_hosts(cluster(workers=0)) == {n for n in ALL_HOSTS if "worker" not in n}


@pytest.mark.parametrize(
    "change",
    [
        edit(edits.host, "worker-12", reachable=False),
        edit(edits.host, "worker-12", roles=("worker", "etcd")),
        edit(edits.node, "worker-12", ready=False),
        edit(replace, nodes=STATE.nodes[:-1]),
        edit(edits.installed, "worker-12", "kubelet", state="down"),
        edit(edits.installed, "worker-12", "kube-proxy", state="failed"),
    ],
)
def test_every_poll_reads_a_host_that_is_not_a_healthy_worker(change: Edit) -> None:
    assert ALL_HOSTS - HostSampler().next_hosts(change(STATE)) == {"worker-11"}


@virtual
async def test_step_on_a_worker_and_a_control_plane_host_is_not_local() -> None:
    loop = await started()
    action: Any = SimpleNamespace(affected_hosts=("worker-1", "cp-1"), REMOVES_MACHINE=False)
    loop.cache.touch(action)
    assert (await loop.poll()).nodes is None
