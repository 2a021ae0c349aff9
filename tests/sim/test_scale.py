"""The work per node does not grow with the cluster, and the caches do not change any decision.

The tests count executed lines and requests. bench/scale.py measures time.
"""

import gc
import random
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import replace as replace_field
from types import FrameType, SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.adapters.kube.port import MAX_CONCURRENT_REPLICA_READS, ApiKube
from pawl.core.decision.completion import Completion
from pawl.core.decision.decide import Start, decide
from pawl.core.drain.planning.planner import DrainPlanner
from pawl.core.engine.run_journal import CONCURRENCY_LIMIT, RunListener
from pawl.core.model import replay, run_state
from pawl.core.model.actions import Soak
from pawl.core.model.events import AnyEvent, Quarantined, RunStarted, StepDone, StepStarted
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.planning import planner
from pawl.core.ports.kube import ReplicaStatus
from pawl.core.ports.shared_call import SharedCall
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.kube import SimKube
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.observer import SimObserver
from pawl.simulator.ports import SimWorkloads
from support.groups import replacing
from support.sim.clusters import FAST_POLICY, prepare_node_upgrade, with_deployments
from support.sim.harness import build_plan, run_plan, virtual

POLICY = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=4, max_surge=4))


def executed_lines(function: Callable[[], object]) -> int:
    """Return the number of lines of Python that a call of the function executes."""
    count, previous = 0, sys.gettrace()

    def trace(_frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal count
        count += event == "line"
        return trace

    sys.settrace(trace)
    try:
        function()
    finally:
        sys.settrace(previous)
    return count


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_planning_work_is_linear_in_the_number_of_workers(kubeadm: bool) -> None:
    def lines(workers: int) -> int:
        cluster = SimCluster(workers=workers, kubeadm=kubeadm, workloads=False, policy=POLICY)
        state, target = cluster.state(), Target(kubernetes="1.37.0")
        return executed_lines(lambda: planner.plan(state, target, cluster.config))

    lines(2)  # This loads the release data.
    small, medium, large = lines(20), lines(40), lines(60)
    assert large - medium < 1.01 * (medium - small)


@virtual
async def test_a_decision_evaluates_only_the_steps_of_changed_workers() -> None:
    def lines(workers: int) -> int:
        cluster = SimCluster(workers=workers, workloads=False, policy=POLICY)
        target = prepare_node_upgrade(cluster)
        plan, state = build_plan(cluster, target), cluster.state()
        completion, view = Completion(plan), run_state.RunState()
        decide(plan, view, state, state.taken_at, POLICY, completion)
        changed = edits.node(state, "worker-2", pods=7)
        return executed_lines(
            lambda: decide(plan, view, changed, state.taken_at, POLICY, completion)
        )

    few, many = lines(10), lines(60)
    assert many - few <= 2 * 50  # Only a check of each node's readiness remains.


def with_external_change(state: ClusterState, plan: Plan, rng: random.Random) -> ClusterState:
    """Return the cluster state after a random change outside pawl."""
    node, version = rng.choice(state.nodes), rng.choice(("1.35.0", "1.36.0", "1.37.0"))
    server = rng.choice(state.api_servers).host
    return rng.choice(
        (
            edits.node(state, node.name, kubelet=version),
            edits.node(state, node.name, kube_proxy=version),
            edits.node(state, node.name, ready=False),
            edits.api_server(state, server, version=version),
            edits.api_server_down(state, server),
            replace(state, nodes=tuple(n for n in state.nodes if n is not node)),
            replace(state, nodes=(), unread=(Unread(source="nodes", why="timed out"),)),
            replace(state, groups=(), unread=(Unread(source="machines", why="timed out"),)),
            replace(state, taken_at=state.taken_at + 3600),
            rng.choice(plan.steps).action.after(state),
        )
    )


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
@pytest.mark.parametrize("kubeadm", [False, True])
@pytest.mark.parametrize("seed", range(3))
@virtual
async def test_a_shared_completion_gives_the_same_decisions_as_a_new_one(
    strategy: Any, kubeadm: bool, seed: int
) -> None:
    cluster = SimCluster(workers=6, kubeadm=kubeadm, policy=POLICY)
    plan = build_plan(cluster, replacing(Target(kubernetes="1.37.0"), method=strategy))
    rng, shared = random.Random(seed), Completion(plan)
    state, view, now, starts = cluster.state(), run_state.RunState(), cluster.world.now, 0
    for step in plan.steps:
        events: list[AnyEvent] = [
            StepStarted(at=now, run="r", step=step.id, attempt=1),
            StepDone(at=now, run="r", step=step.id),
        ]
        if rng.random() < 0.1:
            events.append(RunStarted(at=now + 1, run="r", plan=plan.digest, operator="me"))
        if step.action.node == "worker-3" and seed == 0:
            events.insert(1, Quarantined(at=now, run="r", step=step.id, node="worker-3", why="."))
        for event in events:
            view = replay.apply(view, event)
            state = step.action.after(state) if isinstance(event, StepDone) else state
            for seen in (state, with_external_change(state, plan, rng), state):
                fresh = Completion(plan)
                expected = decide(plan, view, seen, now, POLICY, fresh)
                assert decide(plan, view, seen, now, POLICY, shared) == expected
                assert (shared.done, shared.ready) == (fresh.done, fresh.ready)
                starts += isinstance(expected, Start)
    assert starts > len(plan.steps)


class CountedWorkloads(SimWorkloads):
    """Counts the reads of all workloads, which are slow as they are in a large cluster."""

    reads = 0

    async def read(self) -> Workloads:
        self.reads += 1
        await self._process.spend(20.0)
        return await super().read()


@virtual
async def test_concurrent_drains_share_one_read_of_the_workloads() -> None:
    policy = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=8))
    cluster = SimCluster(workers=20, policy=policy)
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    session = cluster.session()
    session.workloads = workloads = CountedWorkloads(session.process)
    ended = await run_plan(cluster, plan, session=session)
    assert (ended.outcome, cluster.world.violations) == ("done", [])
    assert workloads.reads < 15


@virtual
async def test_replacement_of_a_worker_rarely_lists_all_nodes() -> None:
    cluster = SimCluster(workers=6, workloads=False, elections=None, policy=FAST_POLICY)
    target = prepare_node_upgrade(cluster)
    cluster.add_group("worker")
    plan, session = build_plan(cluster, target), cluster.session()

    class CountedLists(SimObserver):
        lists = 0

        async def refresh(self, state: ClusterState, *hosts: str, **options: Any) -> ClusterState:
            self.lists += options.get("nodes") is None and "nodes" in options.get(
                "parts", ["nodes"]
            )
            return await super().refresh(state, *hosts, **options)

    session.observer = observer = CountedLists(session.process)
    assert (await run_plan(cluster, plan, session=session)).outcome == "done"
    # Six checks before the deletions list the nodes, and so does the control loop after them.
    assert observer.lists <= 11 * 6


@virtual
async def test_soak_samples_workers_but_finds_a_crash_on_any_of_them_at_its_end() -> None:
    cluster = SimCluster(workers=24, workloads=False, kubeadm=True, policy=POLICY)
    plan, session = build_plan(cluster, prepare_node_upgrade(cluster)), cluster.session()
    soak, skipped = next(s for s in plan.steps if isinstance(s.action, Soak)), list[str]()

    class CrashOutsideSample(SimObserver):
        async def refresh(self, state: ClusterState, *hosts: str, **options: Any) -> ClusterState:
            if options.get("nodes") == () and not skipped:
                skipped.extend(sorted(cluster.world.hosts.keys() - set(hosts)))
                cluster.world.hosts[skipped[-1]].units["kubelet"].restarts += 1
            return await super().refresh(state, *hosts, **options)

    session.observer = CrashOutsideSample(session.process)
    ended = await run_plan(cluster, plan, session=session)
    assert len(skipped) >= 13
    assert f"{soak.id}: kubelet on {skipped[-1]} has crashed" in ended.why


@virtual
async def test_staging_follows_each_limit_and_progress_names_it() -> None:
    cluster = SimCluster(workers=12, workloads=False, kubeadm=True, elections=None, policy=POLICY)
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    running, peaks, limits = Counter[str](), Counter[str](), set[str]()

    class Listener(RunListener):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, StepStarted | StepDone) and "/stage/" in event.step:
                kind = plan.step(event.step).action.host.partition("-")[0]
                running[kind] += 1 if isinstance(event, StepStarted) else -1
                peaks[kind] = max(peaks[kind], running[kind])

        def progress(self, step: str, why: str) -> None:
            if step == CONCURRENCY_LIMIT:
                limits.add(why)

    assert (await run_plan(cluster, plan, listener=Listener())).outcome == "done"
    assert peaks == {"cp": 1, "worker": 4}
    assert limits >= {
        "pawl stages 4 releases at once on pool default",
        "the ramp-up allows 2 nodes at once",
        "`policy.limits` allows 4 nodes at once",
    }


@virtual
async def test_slow_analysis_of_the_workloads_does_not_run_continuously() -> None:
    shared, batches = SharedCall[None](rests=True), list[int]()

    async def read(keys: tuple[str, ...]) -> None:
        batches.append(len(keys))
        await anyio.sleep(2)

    async with anyio.create_task_group() as group:
        for node in range(12):
            group.start_soon(shared.call, read, str(node))
            await anyio.sleep(1)
    assert batches == [1, 11]


@virtual
async def test_drain_reads_a_workload_again_only_after_one_of_its_pods_has_changed() -> None:
    async def reads(others: int) -> int:
        """Count the reads of a slow workload, while `others` in its namespace finish one by one."""
        slow = Deployment(namespace="shop", name="slow", replicas=2, starts=14, surges=False)
        rest = [replace_field(slow, name=f"app-{n}", starts=1 + n) for n in range(others)]
        cluster = with_deployments(slow, *rest, pace=Pace(max_starts_ratio=1.0), workers=2)
        target = replace(prepare_node_upgrade(cluster), nodes=("worker-1",))
        session, counts = cluster.session(), Counter[str]()

        class CountedReads(SimKube):
            async def replica_status(self, workload: str) -> ReplicaStatus:
                counts[workload] += 1
                return await super().replica_status(workload)

        session.kube = CountedReads(session.process)
        plan = build_plan(cluster, target)
        assert (await run_plan(cluster, plan, session=session)).outcome == "done"
        return counts["shop/Deployment/slow"]

    assert 0 < await reads(6) <= await reads(0) + 1


@virtual
async def test_drain_does_not_keep_the_state_of_the_whole_cluster() -> None:
    def planners() -> int:
        gc.collect()
        return sum(type(each) is DrainPlanner for each in gc.get_objects())

    web = Deployment(namespace="shop", name="web", replicas=2)
    cluster = with_deployments(web, pace=Pace(), workers=2)
    plan = build_plan(cluster, replace(prepare_node_upgrade(cluster), nodes=("worker-1",)))
    session, before, during = cluster.session(), planners(), list[int]()

    class CountingKube(SimKube):
        async def replica_status(self, workload: str) -> ReplicaStatus:
            if not during:
                during.append(planners())
            return await super().replica_status(workload)

    session.kube = CountingKube(session.process)
    await run_plan(cluster, plan, session=session)
    assert during == [before]


@virtual
async def test_polls_of_many_drains_leave_connections_for_the_lease() -> None:
    requests = 0

    async def hang(*_: object) -> None:
        nonlocal requests
        requests += 1
        await anyio.sleep_forever()

    client: Any = SimpleNamespace(find=hang)
    kube = ApiKube(client)
    with anyio.move_on_after(1):
        async with anyio.create_task_group() as group:
            for number in range(100):
                group.start_soon(kube.replica_status, f"shop/Deployment/app-{number}")
    assert requests == MAX_CONCURRENT_REPLICA_READS
