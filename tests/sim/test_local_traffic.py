"""Runs with an ingress whose Service has `externalTrafficPolicy: Local` (metallb/metallb#2274)."""

import pytest

from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION
from pawl.core.model.errors import Refused
from pawl.core.model.events import Resumed, outages
from pawl.core.model.facts.markers import DELETION_TAINT, LOAD_BALANCER_EXCLUSION
from pawl.core.model.settings.pace import Pace
from pawl.core.model.waivers import Waiver
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.clusters import prepare_node_replacement, prepare_node_upgrade, with_deployments
from support.sim.harness import RUN, plan_with_drain_forecast, run_plan, virtual


def with_ingress(replicas: int = 1) -> SimCluster:
    """Return a cluster with one ingress pod on each worker except the last."""
    ingress = Deployment("ingress", "nginx", replicas, service=True, starts=20.0)
    ingress.service_type, ingress.traffic_policy = "LoadBalancer", "Local"
    return with_deployments(ingress, pace=Pace(), workers=replicas + 1)


@virtual
async def test_move_to_an_excluded_node_blocks_the_plan_and_pauses_the_run() -> None:
    cluster = with_ingress()
    excluded, target = cluster.world.nodes["worker-2"], prepare_node_upgrade(cluster)
    excluded.load_balancer_exclusion = "other"
    with pytest.raises(Refused, match=f"W129 ingress/Service/nginx.*{LOAD_BALANCER_EXCLUSION}"):
        plan_with_drain_forecast(cluster, target)

    waiver = Waiver(code="PAWL-W129", owner="edge", expires="2999-01-01", reason="Unlikely.")
    plan = plan_with_drain_forecast(cluster, target, waivers=(waiver,))
    for _ in range(2):  # Resuming does not accept the outage.
        ended = await run_plan(cluster, plan)
        assert "only on nodes that load balancers do not use (worker-2)" in ended.why
        cluster.journal.append(Resumed(at=0.0, run=RUN, by="ana"))

    excluded.load_balancer_exclusion = ""
    assert (await run_plan(cluster, plan)).outcome == "done"
    (outage,) = outages(cluster.journal.events(RUN))
    assert (outage.subject, outage.expected) == ("ingress/Service/nginx", "")
    assert outage.ended


@virtual
async def test_replaced_node_stays_in_the_load_balancer_until_its_endpoint_has_moved() -> None:
    cluster = with_ingress()
    old_nodes = list(cluster.world.nodes.values())
    plan = plan_with_drain_forecast(cluster, prepare_node_replacement(cluster))
    ended = await run_plan(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert not outages(cluster.journal.events(RUN))
    assert all(DELETION_TAINT in node.taints for node in old_nodes)


@pytest.mark.parametrize("accepts_downtime", [False, True])
@virtual
async def test_last_pod_that_the_load_balancer_reaches_is_not_evicted(
    accepts_downtime: bool,
) -> None:
    cluster = with_ingress(replicas=2)
    excluded = cluster.world.nodes["worker-3"]
    excluded.load_balancer_exclusion = "other"
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    ended = await run_plan(cluster, plan)
    assert "that the load balancer of ingress/Service/nginx can reach" in ended.why
    assert not outages(cluster.journal.events(RUN))

    if accepts_downtime:
        cluster.world.pods.deployments[0].annotations[MOVE_ANNOTATION] = "evict"
    else:
        excluded.load_balancer_exclusion = ""
    cluster.journal.append(Resumed(at=0.0, run=RUN, by="ana"))
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "done", ended.why
    assert bool(outages(cluster.journal.events(RUN))) == accepts_downtime


@virtual
async def test_announced_downtime_permits_the_eviction_of_the_last_reachable_pod() -> None:
    cluster = with_ingress(replicas=2)
    cluster.world.nodes["worker-2"].load_balancer_exclusion = "other"
    waiver = Waiver(code="PAWL-W129", owner="edge", expires="2999-01-01", reason="Unlikely.")
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster), waivers=(waiver,))
    assert [downtime.workload for downtime in plan.downtime] == ["ingress/Service/nginx"]
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "done", ended.why
