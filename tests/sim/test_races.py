"""Tests of races: operator commands during a run, parallel drains, and stale observations."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.drain.execution.drain import evict
from pawl.core.drain.state import watch_cache
from pawl.core.engine import state_cache
from pawl.core.model.conditions import HOLDS, Verdict
from pawl.core.model.errors import Unreachable
from pawl.core.model.events import (
    Drained,
    InternalError,
    StepDone,
    StepStarted,
)
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.ports.kube import EvictionResult
from pawl.core.ports.pod import Pod
from pawl.simulator import observer
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sim.clusters import FAST_POLICY, prepare_node_upgrade
from support.sim.faults import request_abort
from support.sim.harness import RUN, build_plan, pause, resume, run_plan, versions, virtual

TWO_AT_A_TIME = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=2))


def five_workers(policy: PolicyConfig = TWO_AT_A_TIME) -> tuple[SimCluster, Plan]:
    """Return a cluster with five workers and a plan that upgrades two of them at a time.

    worker-1 is the canary, worker-2 starts the ramp-up, and worker-3 and worker-4 start together.
    """
    cluster = SimCluster(policy=policy, workers=5)
    return cluster, build_plan(cluster, prepare_node_upgrade(cluster))


def session_with_late_drain(cluster: SimCluster) -> SimSession:
    """Return a session in which the drain of worker-4 stalls until worker-3's kubelet stops."""
    session, stopped = cluster.session(), anyio.Event()
    pods_on = session.kube.pods_on
    cluster.world.on("after", "stop", "worker-3/kubelet", lambda _: stopped.set())

    async def later(node: str) -> tuple[Pod, ...]:
        if node == "worker-4":
            with anyio.fail_after(60.0):
                await stopped.wait()
        return await pods_on(node)

    session.kube.pods_on = later  # type: ignore[method-assign]
    return session


def start_count(cluster: SimCluster, step: str) -> int:
    return sum(isinstance(e, StepStarted) and step in e.step for e in cluster.journal.entries)


# -- operator commands -------------------------------------------------------------------------


@virtual
async def test_run_continues_when_a_pause_is_lifted_before_it_takes_full_effect() -> None:
    """One node has already stopped at a safe point, while the other is still being upgraded."""
    cluster, plan = five_workers()

    def pause_and_resume(world: World) -> None:
        pause(cluster)
        world.later(1.0, lambda: resume(cluster))

    cluster.world.on("after", "stop", "worker-3/kubelet", pause_and_resume)
    result = await run_plan(cluster, plan, session=session_with_late_drain(cluster))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert start_count(cluster, "upgrade/worker-4") == 2, "the paused step was not restarted"
    assert versions(cluster)["kubelet"] == {"1.37.0"}


@virtual
async def test_abort_fails_while_the_nodes_are_unreadable_and_can_be_retried() -> None:
    cluster, plan = five_workers()
    world = cluster.world

    def abort_and_hide_nodes(_: World) -> None:
        request_abort(cluster)
        world.silent.add("nodes")

    world.on("after", "evict", "shop/web-1", abort_and_hide_nodes)
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "could not be reverted: nodes could not be read" in result.why
    assert [n.name for n in world.nodes.values() if n.unschedulable] == ["worker-1"]
    world.silent.clear()
    result = await run_plan(cluster, plan)
    assert result.outcome == "aborted", result.why
    assert not [n for n in world.nodes.values() if n.unschedulable]


@virtual
async def test_abort_retries_when_the_nodes_are_briefly_unreadable() -> None:
    cluster, plan = five_workers()
    world = cluster.world

    def abort_and_hide_nodes(_: World) -> None:
        request_abort(cluster)
        closed = world.nodes["worker-2"]
        closed.unschedulable, closed.cordoned_by = True, f"pawl:{RUN}"
        world.briefly(5.0, world.silent, "nodes")

    world.on("after", "evict", "shop/web-1", abort_and_hide_nodes)
    result = await run_plan(cluster, plan)
    assert result.outcome == "aborted", result.why
    assert not [n for n in world.nodes.values() if n.unschedulable]


@virtual
async def test_abort_reverts_other_changes_when_a_step_cannot_be_completed() -> None:
    """A machine fails while its kubelet is stopped, and another node is cordoned."""
    cluster, plan = five_workers()
    world = cluster.world

    def fail_host(_: World) -> None:
        world.excused.add("worker-4")
        world.power_off("worker-4")
        cordoned = world.nodes["worker-2"]
        cordoned.unschedulable, cordoned.cordoned_by = True, f"pawl:{RUN}"

    world.on("after", "stop", "worker-4/kubelet", fail_host)
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed", result.why
    step = "nodes/1.37.0/upgrade/worker-4"
    cluster.journal.append(StepStarted(at=0.0, run=RUN, step=step, attempt=9))
    request_abort(cluster)
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "Cannot complete the interrupted step nodes/1.37.0/upgrade/worker-4" in result.why
    assert not world.nodes["worker-2"].unschedulable


# -- stale observations ------------------------------------------------------------------------


@virtual
async def test_observation_from_before_a_step_completed_does_not_restart_it() -> None:
    """A full poll of a thousand machines takes seconds, so a step can complete during the poll."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(state_cache, "FULL_INTERVAL_SECONDS", 0.0)
        patch.setattr(observer, "OBSERVE", 4.0)
        cluster, plan = five_workers()
        cluster.world.slow_reads = True
        result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    retried = [
        e.step for e in cluster.journal.entries if isinstance(e, StepStarted) and e.attempt > 1
    ]
    assert retried == []


# -- two drains ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("replicas", "least"), [(5, 4), (10, 8)])
@pytest.mark.parametrize("surges", [True, False])
def test_parallel_drains_share_the_limits_of_a_workload(
    replicas: int, least: int, surges: bool
) -> None:
    """No PDB covers these pods, so only pawl limits how many move at once."""

    @virtual
    async def scenario() -> None:
        cluster, _ = five_workers()
        pods = cluster.world.pods
        store = Deployment(namespace="shop", name="store", replicas=replicas, surges=surges)
        pods.deployments[:] = [store]
        pods.pods.clear()
        cluster.world.settle()
        for pod in pods.pods.values():
            pod.ready_at = 0.0
        cluster.world.violations.clear()
        result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        moved = [event.times for event in cluster.journal.find(Drained)]
        assert len(moved) == 5
        assert [m.node for m in moved if m.peak > m.cap] == []
        assert pods.lowest["store"] >= least
        assert max(m.seconds for m in moved) < watch_cache.RECHECK, (
            "a waiting drain should be notified when a slot is free"
        )

    scenario()


def pod(name: str) -> Pod:
    return Pod(namespace="shop", name=name, uid=name, node="n")


@virtual
async def test_failed_eviction_does_not_cancel_concurrent_evictions() -> None:
    done: list[str] = []

    class Kube:
        async def evict(self, pod: Pod) -> EvictionResult:
            if pod.name == "lost":
                raise Unreachable("the API does not answer.")
            await anyio.sleep(1.0)
            return EvictionResult(ok=True)

    @asynccontextmanager
    async def effect(name: str, target: str, *, on_host: bool) -> AsyncIterator[int]:
        yield 1
        done.append(target)

    async def holds(**_: object) -> Verdict:
        return HOLDS

    cluster, plan = five_workers()
    ctx: Any = SimpleNamespace(
        ports=SimpleNamespace(kube=Kube()),
        effect=effect,
        plan=plan,
        state=cluster.state(),
        view=RunState,
        now=anyio.current_time,
        fence=SimpleNamespace(check=holds),
        drains=SimpleNamespace(evictions=anyio.Semaphore(3)),
    )
    with pytest.raises(Unreachable):
        await evict(ctx, [pod("a"), pod("lost"), pod("b")], holds)
    assert done == ["shop/a", "shop/b"]


# -- isolation between steps -------------------------------------------------------------------


@virtual
async def test_bug_in_one_step_does_not_interrupt_another() -> None:
    cluster, plan = five_workers()
    session = session_with_late_drain(cluster)
    pods_on = session.kube.pods_on

    async def failing_pods_on(node: str) -> tuple[Pod, ...]:
        if node == "worker-4" and not cluster.world.runs("worker-3", "kubelet"):
            raise KeyError("items")
        return await pods_on(node)

    session.kube.pods_on = failing_pods_on  # type: ignore[method-assign]
    result = await run_plan(cluster, plan, session=session)
    assert result.outcome == "failed"
    assert "upgrade/worker-4: this is a bug in pawl" in result.why
    assert "KeyError('items')" in result.why
    done = [e.step for e in cluster.journal.entries if isinstance(e, StepDone)]
    assert "nodes/1.37.0/upgrade/worker-3" in done, "the kubelet of worker-3 was left stopped"
    evidence = [e.traceback for e in cluster.journal.find(InternalError)]
    assert any("in failing_pods_on" in t for t in evidence)
