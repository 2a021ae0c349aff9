"""kube-proxy follows the concurrency of its pool, after a canary."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import Waiting
from pawl.core.model.facts.add_ons import KUBE_PROXY, release_of
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import LimitConfig
from pawl.simulator.cluster import SimCluster
from support.sim.clusters import FAST_POLICY
from support.sim.group_runs import At, changes
from support.sim.harness import RUN, Crash, build_plan, run_plan, virtual
from support.sim.rollback import planned_rollback

TARGET = Target(kubernetes="1.36.1")


def cluster_with(workers: int) -> SimCluster:
    timeouts = replace(FAST_POLICY.timeouts, daemonsets_ready=30.0)
    policy = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=4), timeouts=timeouts)
    return SimCluster(
        kubeadm=True, etcd=1, control_planes=1, workers=workers, workloads=False, policy=policy
    )


def batches(cluster: SimCluster) -> list[list[str]]:
    return [target.split() for target in changes(cluster, "replace-proxies")]


@virtual
async def test_batches_respect_the_limit_and_zones_in_an_upgrade_and_its_rollback() -> None:
    cluster = cluster_with(16)
    nodes = cluster.world.nodes
    for i, node in enumerate(nodes.values()):
        node.zone = "ab"[i % 2]
    plan = build_plan(cluster, TARGET)
    assert (await run_plan(cluster, plan)).outcome == "done"
    (step,) = (s for s in plan.steps if s.phase == "add-ons")
    ran = read_run_state(cluster.journal, RUN).step(step.id)
    assert ran.ended_at - ran.started_at == pytest.approx(step.seconds, rel=0.25)
    forward, session = batches(cluster), cluster.session("back")
    back = await planned_rollback(session)
    assert (await run_plan(cluster, back, run="back")).outcome == "done"
    assert release_of(cluster.state().add_on(KUBE_PROXY)) == "1.36.0"
    for rollout in (forward, batches(cluster)[len(forward) :]):
        assert (len(rollout[0]), max(map(len, rollout))) == (1, 3)  # The controller replaces one.
        assert all(len({nodes[name].zone for name in batch}) == 1 for batch in rollout)


@virtual
async def test_resumed_rollout_replaces_no_pod_twice() -> None:
    def crash() -> None:
        raise Crash

    cluster = cluster_with(7)
    plan = build_plan(cluster, TARGET)
    with suppress(Crash):
        await run_plan(cluster, plan, hook=At("after", "replace-proxies", crash))
    assert len(batches(cluster)) == 1
    assert (await run_plan(cluster, plan, holder="second")).outcome == "done"
    deleted = [name for batch in batches(cluster) for name in batch]
    assert len(set(deleted)) == len(deleted) > 1


@pytest.mark.parametrize("fault", ["crash loop", "network", "at the gate"])
@virtual
async def test_no_pod_is_deleted_after_a_failure(fault: str) -> None:
    cluster = cluster_with(5)
    proxy = cluster.world.add_ons[KUBE_PROXY]
    if fault == "crash loop":
        proxy.broken.add("1.36.1")
    elif fault == "network":
        cluster.world.network.broken_paths = lambda _: ["service"] * bool(proxy.complete_at)
    hook = At("before", "replace-proxies", lambda: setattr(proxy, "complete_at", float("inf")))
    result = await run_plan(cluster, build_plan(cluster, TARGET), hook=hook)
    assert (result.outcome, batches(cluster)) == ("paused" if fault == "network" else "failed", [])


@virtual
async def test_run_reports_that_unavailable_pods_suspend_the_batches() -> None:
    cluster = cluster_with(5)
    world = cluster.world
    observe = world.observe_add_on

    def fail_two_pods() -> None:
        world.observe_add_on = lambda add_on: replace(observe(add_on), unready=2)  # type: ignore[method-assign]

    hook = At("before", "replace-proxies", fail_two_pods)
    await run_plan(cluster, build_plan(cluster, TARGET), hook=hook)
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any("pawl starts no batch" in why for why in waits)
