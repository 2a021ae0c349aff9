"""Tests that transient problems at the start of a run do not fail the run."""

from __future__ import annotations

import pytest

from pawl.core.model.settings.pace import Pace
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.clusters import nodes_only, running
from support.sim.harness import UP, drive, plan_with_drain_forecast, planned, virtual


@pytest.mark.parametrize("seconds", [30.0, 200.0])
@virtual
async def test_run_waits_for_a_workload_rollout_in_progress(seconds: float) -> None:
    cluster = SimCluster()
    plan = planned(cluster, UP)
    pod = next(p for p in cluster.world.pods.pods.values() if p.name.startswith("web-"))
    pod.ready_at = cluster.world.now + seconds
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why


@virtual
async def test_transient_alarm_does_not_fail_a_waiting_run() -> None:
    cluster = SimCluster()
    plan, world = planned(cluster, UP), cluster.world
    pod = next(p for p in world.pods.pods.values() if p.name.startswith("web-"))
    pod.ready_at = world.now + 120.0
    world.later(60.0, lambda: setattr(world.etcd, "alarms", ("CORRUPT",)))
    world.later(66.0, lambda: setattr(world.etcd, "alarms", ()))
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why


@pytest.mark.parametrize("surges", [True, False])
@pytest.mark.parametrize("starting", [1, 3])
@virtual
async def test_temporarily_exhausted_pdb_needs_no_new_plan(starting: int, surges: bool) -> None:
    cluster = running(
        Deployment(namespace="shop", name="web", replicas=3, minimum=2, surges=surges), pace=Pace()
    )
    plan = plan_with_drain_forecast(cluster, nodes_only(cluster))
    for pod in list(cluster.world.pods.pods.values())[:starting]:
        pod.ready_at = cluster.world.now + 60.0
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
