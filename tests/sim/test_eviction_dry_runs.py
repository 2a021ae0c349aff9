"""A denied eviction stops a plan or a run before its first irreversible step."""

import pytest

from pawl.app.operator_commands import accept_regressions
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import RUN, plan_with_drain_forecast, resume, run_plan, virtual
from support.sim.maintenance import cluster_with
from support.sim.rollback import FAST_POLICY

TARGET = Target(kubernetes="1.37.0")
DENIAL = 'admission webhook "freeze.example" denied the request'


def deny_evictions(cluster: SimCluster) -> None:
    pods = cluster.world.pods
    pods.denied_evictions[pods.deployments[0].namespace] = DENIAL


@virtual
async def test_plan_is_refused() -> None:
    cluster = cluster_with(policy=FAST_POLICY, etcd_version="3.6.14")
    deny_evictions(cluster)
    with pytest.raises(Refused, match=f"PAWL-W130 .*{DENIAL}"):
        await plan(cluster.session(), Goal(kubernetes="1.37.0"))


@virtual
async def test_denial_after_planning_stops_the_run_before_any_change() -> None:
    cluster = cluster_with(policy=FAST_POLICY, etcd_version="3.6.14")
    planned = plan_with_drain_forecast(cluster, TARGET)
    deny_evictions(cluster)
    ended = await run_plan(cluster, planned)
    assert (ended.outcome, cluster.world.changes) == ("failed", [])
    assert DENIAL in ended.why


@virtual
async def test_denial_after_the_preflight_pauses_before_the_finalization() -> None:
    cluster = cluster_with(policy=FAST_POLICY, etcd_version="3.6.14")
    planned, world = plan_with_drain_forecast(cluster, TARGET), cluster.world
    world.on("after", "start", "cp-1/kube-apiserver", lambda _: deny_evictions(cluster))
    ended = await run_plan(cluster, planned)
    assert (ended.outcome, world.emulates("cp-1")) == ("paused", "1.36")
    assert DENIAL in ended.why

    accept_regressions(cluster.session(), RUN, by="ana", why="It ends with the cordon.")
    world.on("after", "cordon", "worker-1", lambda w: w.pods.denied_evictions.clear())
    resume(cluster)
    assert (await run_plan(cluster, planned)).outcome == "done"
