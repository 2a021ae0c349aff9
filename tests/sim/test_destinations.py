"""The checks before a drain: destinations, copies, storage, load balancers and unfinished work."""

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import accept_regressions
from pawl.core.formats.workloads.storage_systems import STORAGE_RESOURCES, storage_items
from pawl.core.model.conditions import Unknown, Verdict, Violated
from pawl.core.model.errors import Refused
from pawl.core.model.events import Aborted, Resumed
from pawl.core.model.kube.facts import PodShape
from pawl.core.model.kube.storage import StorageItem
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import LimitConfig, TimeoutConfig
from pawl.core.model.waivers import Waiver
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import SimPod
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sim.clusters import prepare_node_replacement, prepare_node_upgrade
from support.sim.harness import (
    RUN,
    Crash,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
)
from support.sim.maintenance import cluster_with, cordoned
from support.sim.rollback import FAST_POLICY, KillAt, planned_rollback

GPU = "nvidia.com/gpu"
SSD = PodShape(node_selector=(("disktype", "ssd"),))
DEGRADED = StorageItem(system="Longhorn", name="volume storage/orders", state="degraded")


def with_database(
    shape: PodShape | None = None, *, workers: int = 2, service: str = "ClusterIP", at_once: int = 1
) -> SimCluster:
    """Return a cluster whose only pod is a database on worker-1."""
    timeouts = TimeoutConfig(daemonsets_ready=30.0, eviction=60.0, service_load_balancers=5.0)
    policy = replace(FAST_POLICY, timeouts=timeouts, limits=LimitConfig(max_unavailable=at_once))
    cluster = cluster_with(workers=workers, policy=policy)
    pods = cluster.world.pods
    pods.pods.clear()
    pods.deployments[:] = [
        Deployment("shop", "db", 1, kind="StatefulSet", service=True, shape=shape)
    ]
    pods.deployments[0].service_type = service
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.node, pod.ready_at = "worker-1", 0.0
    return cluster


def plan_for(cluster: SimCluster, change: str, *waived: str) -> Plan:
    prepare = {"retire-machine": prepare_node_replacement, "switch": prepare_node_upgrade}
    target = (
        Target(reboot="always", pool="default") if change == "reboot" else prepare[change](cluster)
    )
    waivers = [Waiver(code=c, owner="shop", expires="2999-01-01", reason="Tested.") for c in waived]
    return plan_with_drain_forecast(cluster, target, waivers=tuple(waivers))


def times(cluster: SimCluster, verb: str) -> list[float]:
    return [c.at for c in cluster.world.changes if c.verb == verb]


async def complete(cluster: SimCluster, plan: Plan) -> None:
    ended = await run_plan(cluster, plan, holder="last")
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why


async def pause_reason(cluster: SimCluster, plan: Plan) -> str:
    ended = await run_plan(cluster, plan)
    assert (ended.outcome, cordoned(cluster)) == ("paused", []), ended.why
    return ended.why


def replicas(*numbers: int) -> list[StorageItem]:
    return [replace(DEGRADED, state="", node=f"worker-{n}") for n in numbers]


@pytest.mark.parametrize("labeled", [1, 2])
@virtual
async def test_successor_without_a_selected_label_pauses_before_the_eviction(labeled: int) -> None:
    cluster = with_database(SSD)
    for number in range(labeled):
        cluster.world.nodes[f"worker-{number + 1}"].labels["disktype"] = "ssd"
    why = await pause_reason(cluster, plan_for(cluster, "retire-machine"))
    assert "pod db-0" in why
    assert "Unlike worker-1, node default-new-1 lacks the label disktype=ssd" in why
    assert not times(cluster, "evict")


@virtual
async def test_differences_that_no_pod_needs_are_ignored() -> None:
    cluster = with_database(PodShape(cpu=100))
    for node in cluster.world.nodes.values():
        node.labels, node.devices, node.cpu = {"disktype": "ssd"}, {GPU: 1}, 2 * node.cpu
    await complete(cluster, plan_for(cluster, "retire-machine"))


@virtual
async def test_only_pod_stays_if_its_destination_was_lost_after_planning() -> None:
    cluster = with_database(SSD)
    for node in cluster.world.nodes.values():
        node.labels["disktype"] = "ssd"
    plan = plan_for(cluster, "switch")
    cluster.world.nodes["worker-2"].labels.clear()
    assert "1 lack disktype=ssd" in await pause_reason(cluster, plan)
    assert not times(cluster, "evict")


@pytest.mark.parametrize("returns", [False, True])
@virtual
async def test_next_reboot_waits_for_the_gpu_of_the_previous_node(returns: bool) -> None:
    cluster = with_database(PodShape(extended=((GPU, 1),)), workers=3)
    world, first = cluster.world, cluster.world.nodes["worker-1"].devices
    for node in world.nodes.values():
        node.devices[GPU] = 1
    plan = plan_for(cluster, "reboot")
    world.on("after", "evict", "shop/db-0", lambda _: first.clear())
    if returns:
        world.on(
            "after", "cordon", "worker-2", lambda w: w.later(20, lambda: first.update({GPU: 1}))
        )
        await complete(cluster, plan)
        assert times(cluster, "reboot")[1] > times(cluster, "cordon")[1] + 20
    else:
        assert f"node worker-1 has 0 {GPU} instead of 1" in await pause_reason(cluster, plan)
        assert len(times(cluster, "reboot")) == 1


@pytest.mark.parametrize(
    ("change", "node", "verdict"),
    [
        ("retire-machine", "default-new-1", Violated("db:15 was not found")),
        ("switch", "worker-2", Unknown("db:15 is not admitted")),
    ],
)
@virtual
async def test_last_pod_needs_a_working_copy_or_an_acceptance(
    change: str, node: str, verdict: Verdict
) -> None:
    cluster = with_database()
    cluster.world.pods.pod_checks[node] = verdict
    plan = plan_for(cluster, change)
    assert " it: db:15" in await pause_reason(cluster, plan)
    assert not times(cluster, "evict")
    accept_regressions(cluster.session(), RUN, by="ana", why="The image was copied.")
    resume(cluster)
    await complete(cluster, plan)


@pytest.mark.parametrize("change", ["switch", "retire-machine"])
@virtual
async def test_rollback_needs_an_acceptance_for_an_untested_pod(change: str) -> None:
    cluster = with_database()
    await complete(cluster, plan_for(cluster, change))
    nodes = (f"{name}-{n}" for name in ("worker", "default-new") for n in range(1, 5))
    cluster.world.pods.pod_checks = dict.fromkeys(nodes, Unknown("no test pod is admitted"))
    back = await planned_rollback(cluster.session())
    assert "could not confirm" in (await run_plan(cluster, back, run="back")).why
    accept_regressions(cluster.session(), "back", by="ana", why="The image is cached.")
    cluster.journal.append(Resumed(at=0.0, run="back", by="ana"))
    ended = await run_plan(cluster, back, run="back")
    assert ended.outcome == "done", ended.why


@pytest.mark.parametrize(
    ("change", "stop"), [("reboot", "reboot"), ("retire-machine", "delete-node")]
)
@virtual
async def test_node_leaves_load_balancers_between_its_drain_and_its_stop(
    change: str, stop: str
) -> None:
    cluster = with_database(service="LoadBalancer")
    await complete(cluster, plan_for(cluster, change))
    pairs = [*zip(times(cluster, "exclude"), times(cluster, stop), strict=True)]
    assert [stopped - excluded >= 5 for excluded, stopped in pairs] == [True, True]
    assert times(cluster, "evict")[0] < pairs[0][0]
    assert not any(n.load_balancer_exclusion for n in cluster.world.nodes.values())


@pytest.mark.parametrize(
    ("change", "service", "label"),
    [
        ("switch", "LoadBalancer", ""),
        ("reboot", "NodePort", ""),
        ("reboot", "LoadBalancer", "other"),
    ],
)
@virtual
async def test_label_is_not_set_needlessly_or_on_the_last_node(
    change: str, service: str, label: str
) -> None:
    cluster = with_database(service=service)
    cluster.world.nodes["worker-1"].load_balancer_exclusion = label
    await complete(cluster, plan_for(cluster, change))
    assert not times(cluster, "exclude")


@virtual
async def test_abort_removes_the_label_of_a_killed_process() -> None:
    cluster = with_database(service="LoadBalancer")
    plan = plan_for(cluster, "reboot")
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillAt("", "exclude-from-load-balancers"))
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="test", by="test"))
    assert (await run_plan(cluster, plan, holder="next")).outcome == "aborted"
    assert not any(n.load_balancer_exclusion for n in cluster.world.nodes.values())


@virtual
async def test_replicas_need_a_waiver_that_does_not_cover_the_last_one() -> None:
    cluster = with_database()
    storage = cluster.world.pods.storage = replicas(1, 2)
    with pytest.raises(Refused, match="PAWL-W126 storage system Longhorn"):
        plan_for(cluster, "retire-machine")
    plan = plan_for(cluster, "retire-machine", "PAWL-W126")
    cluster.world.on("after", "cordon", "worker-2", lambda _: storage.remove(storage[0]))
    assert "only healthy replica on worker-2" in await pause_reason(cluster, plan)
    assert len(times(cluster, "delete-node")) == 1


@virtual
async def test_storage_nodes_are_drained_one_at_a_time_after_each_rebuild() -> None:
    cluster = with_database(workers=4, at_once=3)
    storage = cluster.world.pods.storage = replicas(1, 2, 3, 4)
    storage.append(replace(DEGRADED, name="volume storage/always-degraded"))
    plan = plan_for(cluster, "switch", "PAWL-W127")

    def degrade(world: World) -> None:
        storage.append(DEGRADED)
        world.later(40, lambda: storage.remove(DEGRADED))

    for node in cluster.world.nodes:
        cluster.world.on("after", "cordon", node, degrade)
    await complete(cluster, plan)
    cordons = times(cluster, "cordon")
    assert [cordons[i + 1] - cordons[i] >= 40 for i in range(3)] == [True] * 3


@pytest.mark.parametrize(
    ("item", "message"),
    [
        (DEGRADED, "orders (degraded) lacks healthy replicas"),
        (replace(DEGRADED, state="unknown", error="forbidden"), "could not be read: forbidden"),
        (replace(DEGRADED, state="", checked="08:00"), "has not updated its status"),
    ],
)
@virtual
async def test_storage_that_does_not_recover_pauses_the_run(
    item: StorageItem, message: str
) -> None:
    cluster = with_database()
    storage = cluster.world.pods.storage = replicas(1, 2)
    cluster.world.on("after", "cordon", "worker-1", lambda _: storage.append(item))
    assert message in await pause_reason(cluster, plan_for(cluster, "switch"))
    assert len(times(cluster, "cordon")) == 1


@pytest.mark.parametrize("owner", ["EphemeralRunner/build", ""])
@virtual
async def test_pod_that_runs_to_completion_is_awaited_with_a_limit(owner: str) -> None:
    cluster = with_database()
    plan, pods = plan_for(cluster, "switch"), cluster.world.pods
    pods.pods["build"] = SimPod("ci", "build", "build", "worker-1", owner, 0.0)
    pods.pods["build"].runs_to_completion = True
    pods.pods["build"].kept = "karpenter.sh/do-not-disrupt"
    assert "pod ci/build is running to completion" in await pause_reason(cluster, plan)
    cluster.world.later(30, lambda: pods.pods.__delitem__("build"))
    resume(cluster)
    await complete(cluster, plan)
    assert "build" not in {c.target for c in cluster.world.changes}


@pytest.mark.parametrize(("change", "waits"), [("reboot", 2), ("retire-machine", 2), ("switch", 0)])
@virtual
async def test_estimate_includes_the_wait_for_load_balancers(change: str, waits: int) -> None:
    plans = (plan_for(with_database(service=s), change) for s in ("ClusterIP", "LoadBalancer"))
    without, balanced = (sum(step.seconds for step in plan.steps) for plan in plans)
    assert 5 * waits <= round(balanced - without) <= 10 * waits


@virtual
async def test_control_plane_node_waits_for_storage() -> None:
    cluster = cluster_with(
        kubeadm=True, etcd_version="3.6.14", policy=with_database().config.policy
    )
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    cluster.world.later(30, lambda: cluster.world.pods.storage.append(DEGRADED))
    assert "pawl does not drain cp-" in await pause_reason(cluster, plan)
    assert not times(cluster, "cordon")


@pytest.mark.parametrize(("status", "states"), [("Online", []), (None, ["no status"])])
def test_mayastor_pool_without_a_status_is_unhealthy(status: str | None, states: list[str]) -> None:
    (row,) = (r for r in STORAGE_RESOURCES if r.system == "Mayastor")
    pool = {"status": {"cr_state": "Created", "pool_status": status}}
    assert [item.state for item in storage_items(row, pool)] == states
