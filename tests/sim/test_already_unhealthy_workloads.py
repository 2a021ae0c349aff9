"""Workloads that were broken before the run cause warnings and do not hold up the upgrade."""

from math import inf

import pytest

from pawl.core.model.errors import Refused
from pawl.core.model.findings import Severity
from pawl.core.model.waivers import Waiver
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import SimPod
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sim.clusters import fast_cluster, prepare_node_upgrade
from support.sim.harness import plan_with_drain_forecast, run_plan, virtual


def with_workloads(*deployments: Deployment) -> SimCluster:
    """Return a cluster in which the pods of these Deployments have finished starting."""
    cluster = fast_cluster()
    cluster.world.pods.deployments.extend(deployments)
    cluster.world.settle()
    for pod in cluster.world.pods.pods.values():
        pod.ready_at = inf if pod.ready_at == inf else 0.0
    return cluster


def break_pod(world: World, deployment: Deployment, node: str) -> None:
    next(p for p in world.pods.pods_of(deployment) if p.node == node).ready_at = inf


@pytest.mark.parametrize(("replicas", "minimum"), [(2, None), (2, 1), (1, 1)])
@virtual
async def test_workload_without_ready_pods_is_a_warning(replicas: int, minimum: int | None) -> None:
    cluster = with_workloads(Deployment("dev", "broken", replicas, minimum, starts=inf))
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    (found,) = [f for f in plan.findings if "/broken" in f.subject]
    assert found.severity is Severity.WARNING
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why


@virtual
async def test_workload_that_breaks_between_plan_and_run_is_not_waited_for() -> None:
    app = Deployment("dev", "app", replicas=3)
    cluster = with_workloads(app)
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    break_pod(cluster.world, app, "worker-3")
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why


@virtual
async def test_workload_that_breaks_during_the_run_pauses_it() -> None:
    app = Deployment("dev", "app", replicas=3)
    cluster = with_workloads(app)
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    cluster.world.on(
        "after", "stage", "worker-1/kubelet 1.37.0", lambda w: break_pod(w, app, "worker-3")
    )
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "dev/Deployment/app" in result.why


@pytest.mark.parametrize(("minimum", "surges"), [(2, False), (2, True), (3, True)])
@virtual
async def test_broken_pod_that_exhausts_a_pdb_is_one_blocker(minimum: int, surges: bool) -> None:
    app = Deployment("dev", "app", replicas=3, minimum=minimum, surges=surges)
    cluster = with_workloads(app)
    break_pod(cluster.world, app, "worker-3")
    with pytest.raises(Refused) as refused:
        plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    assert [r.split()[0] for r in refused.value.reasons] == ["PAWL-W103"]


@virtual
async def test_job_that_cannot_pull_its_image_is_evicted() -> None:
    cluster = with_workloads()
    cluster.world.pods.pods["job"] = SimPod(
        "dev", "backup-1", "job", "worker-2", "Job/backup", inf, waiting="ImagePullBackOff"
    )
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    assert [f.code for f in plan.findings if "backup" in f.subject] == ["PAWL-W117"]
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why


@pytest.mark.parametrize(
    ("name", "codes"),
    [
        ("kube-scheduler-worker-2", []),
        ("kube-vip-worker-2", ["PAWL-W117"]),
        ("etcd-backup-worker-2", ["PAWL-W117"]),
    ],
)
@virtual
async def test_unready_mirror_pod_is_reported_unless_it_belongs_to_the_control_plane(
    name: str, codes: list[str]
) -> None:
    cluster = with_workloads()
    pod = SimPod("kube-system", name, "static", "worker-2", f"Static/{name}", inf)
    cluster.world.pods.pods["static"] = pod
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    assert [f.code for f in plan.findings if name in f.subject] == codes


@virtual
async def test_lived_in_cluster_needs_one_waiver_and_its_run_completes() -> None:
    cluster = with_workloads(
        Deployment("dev", "abandoned", replicas=1, starts=inf),
        Deployment("dev", "crashing", replicas=1, starts=inf),
        Deployment("dev", "unschedulable", replicas=1, volume_node="no-such-node"),
        Deployment("dev", "parked", replicas=0, minimum=1),
        Deployment("tools", "dashboard", replicas=1),
        Deployment("tools", "db", replicas=1, surges=False, volume_node="worker-1"),
    )
    cluster.world.pods.pods["debug"] = SimPod("dev", "debug", "debug", "worker-2", "", 0.0)
    target = prepare_node_upgrade(cluster)
    with pytest.raises(Refused) as refused:
        plan_with_drain_forecast(cluster, target)
    assert [r.partition(":")[0] for r in refused.value.reasons] == ["PAWL-W105 pod dev/debug"]

    waiver = Waiver(
        code="PAWL-W105", subject="pod dev/debug", owner="ada", expires="2099-01-31", reason="Old."
    )
    plan = plan_with_drain_forecast(cluster, target, waivers=(waiver,))
    (downtime,) = [f for f in plan.findings if f.subject.endswith("/db")]
    assert downtime.code == "PAWL-W121"
    assert "worker-1" in downtime.message
    assert "Predicted downtime: " in downtime.message
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert {n.kubelet for n in cluster.world.nodes.values()} == {"1.37.0"}
