"""Tests that transient problems at the start of a run do not fail the run."""

import pytest

from pawl.core.model.settings.pace import Pace
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.clusters import prepare_node_upgrade, with_deployments
from support.sim.harness import (
    FULL_UPGRADE,
    build_plan,
    plan_with_drain_forecast,
    run_plan,
    virtual,
)


@pytest.mark.parametrize("seconds", [30.0, 200.0])
@virtual
async def test_run_waits_for_a_workload_rollout_in_progress(seconds: float) -> None:
    cluster = SimCluster()
    plan = build_plan(cluster, FULL_UPGRADE)
    pod = next(p for p in cluster.world.pods.pods.values() if p.name.startswith("web-"))
    pod.ready_at = cluster.world.now + seconds
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@virtual
async def test_transient_alarm_does_not_fail_a_waiting_run() -> None:
    cluster = SimCluster()
    plan, world = build_plan(cluster, FULL_UPGRADE), cluster.world
    pod = next(p for p in world.pods.pods.values() if p.name.startswith("web-"))
    pod.ready_at = world.now + 120.0
    world.later(60.0, lambda: setattr(world.etcd, "alarms", ("CORRUPT",)))
    world.later(66.0, lambda: setattr(world.etcd, "alarms", ()))
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@pytest.mark.parametrize("surges", [True, False])
@pytest.mark.parametrize("starting", [1, 3])
@virtual
async def test_temporarily_exhausted_pdb_needs_no_new_plan(starting: int, surges: bool) -> None:
    cluster = with_deployments(
        Deployment(namespace="shop", name="web", replicas=3, minimum=2, surges=surges), pace=Pace()
    )
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    for pod in list(cluster.world.pods.pods.values())[:starting]:
        pod.ready_at = cluster.world.now + 60.0
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
