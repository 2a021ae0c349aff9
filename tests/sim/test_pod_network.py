"""Tests of the pod network check in full runs."""

import pytest

from pawl.app.operator_commands import accept_regressions
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan as compute_plan
from pawl.app.reporting.report import report_on
from pawl.core.model.events import Aborted, NetworkBaseline, Resumed
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.plan import Plan, Target
from pawl.core.model.pod_network import PATH_NAMES, NetworkPath
from pawl.core.planning import render
from pawl.core.report.pod_network import pod_network_notes
from pawl.simulator.cluster import SimCluster
from support.groups import replacing
from support.sim.add_ons import CILIUM, with_add_ons
from support.sim.harness import RUN, build_plan, resume, run_plan, virtual
from support.sim.maintenance import cluster_with, cordoned
from support.sim.rollback import planned_rollback

ADD_ON_ONLY, IN_PLACE = Target(kubernetes="1.36.0"), Target(kubernetes="1.36.1")
REPLACE = replacing(Target(kubernetes="1.36.1"))
NODE_UPGRADES = pytest.mark.parametrize(
    ("target", "node"), [(IN_PLACE, "worker-1"), (REPLACE, "default-new-1")]
)


def small_cluster(*, kubeadm: bool = False, workers: int = 2) -> SimCluster:
    return cluster_with(etcd=1, control_planes=1, kubeadm=kubeadm, workers=workers)


def break_add_on(cluster: SimCluster, workload: str, path: NetworkPath) -> SimCluster:
    """Make a path fail on all nodes while the add-on runs another image than now."""
    add_on = cluster.world.add_ons[workload]
    working = add_on.images
    cluster.world.network.broken_paths = lambda _: [path] * (add_on.images != working)
    return cluster


def with_broken_cni(path: NetworkPath = "pod") -> SimCluster:
    return break_add_on(with_add_ons(small_cluster(), CILIUM), CILIUM.workload, path)


def with_broken_new_nodes() -> SimCluster:
    cluster = small_cluster()
    nodes = cluster.world.nodes
    cluster.world.network.broken_paths = lambda n: ["pod"] if nodes[n].kubelet == "1.36.1" else []
    return cluster


def notes(cluster: SimCluster) -> list[str]:
    return pod_network_notes(cluster.journal.events(RUN))


async def plan_rollback(cluster: SimCluster) -> Plan:
    return await planned_rollback(cluster.session())


async def roll_back(cluster: SimCluster) -> None:
    result = await run_plan(cluster, await plan_rollback(cluster), run="run-back")
    assert result.outcome == "done", result.why


@pytest.mark.parametrize("path", PATH_NAMES)
@virtual
async def test_add_on_that_breaks_a_path_pauses_the_run(path: NetworkPath) -> None:
    cluster = with_broken_cni(path)
    result = await run_plan(cluster, build_plan(cluster, ADD_ON_ONLY))
    assert result.outcome == "paused"
    assert [p for p, name in PATH_NAMES.items() if name in result.why] == [path]
    assert "A rollback is available: cilium" in result.why
    await roll_back(cluster)


@virtual
async def test_kube_proxy_that_breaks_services_pauses_before_the_first_worker() -> None:
    cluster = break_add_on(small_cluster(kubeadm=True), KUBE_PROXY, "service")
    result = await run_plan(cluster, build_plan(cluster, IN_PLACE))
    assert "Service traffic fails on cp-1" in result.why
    assert cluster.world.nodes["worker-1"].kubelet == "1.36.0"


@pytest.mark.parametrize(("start", "end", "outcome"), [(2, 6, "done"), (4, 999, "paused")])
@virtual
async def test_only_a_lasting_failure_pauses_even_if_it_begins_in_the_soak(
    start: int, end: int, outcome: str
) -> None:
    """The baseline runs test pods 0 and 1, and the test after the rollout begins with 2 and 3."""
    cluster, pods = with_add_ons(small_cluster(), CILIUM), iter(range(999))
    cluster.world.network.broken_paths = lambda _: ["dns"] if start <= next(pods) < end else []
    assert (await run_plan(cluster, build_plan(cluster, ADD_ON_ONLY))).outcome == outcome


@pytest.mark.parametrize(("path", "outcome"), [("start", "done"), ("pod", "paused")])
@virtual
async def test_new_plugin_may_delay_pod_startup_but_not_traffic(
    path: NetworkPath, outcome: str
) -> None:
    """The path fails in 20 tests of both nodes, which take 100 simulated seconds."""
    cluster, pods = with_add_ons(small_cluster(), CILIUM), iter(range(999))
    cluster.world.network.broken_paths = lambda _: [path] if 2 <= next(pods) < 42 else []
    assert (await run_plan(cluster, build_plan(cluster, ADD_ON_ONLY))).outcome == outcome


@virtual
async def test_add_on_that_prevents_the_test_pauses_the_run() -> None:
    cluster = with_add_ons(small_cluster(), CILIUM)
    cluster.world.triggers["after", "install-add-on", f"{CILIUM.workload} 1.18.3"] = [
        lambda world: setattr(world.network, "obstacle", "failed calling webhook")
    ]
    result = await run_plan(cluster, build_plan(cluster, ADD_ON_ONLY))
    assert result.outcome == "paused"
    assert "failed calling webhook" in result.why


@NODE_UPGRADES
@virtual
async def test_broken_node_stays_cordoned_until_it_is_repaired(target: Target, node: str) -> None:
    cluster = with_broken_new_nodes()
    plan = build_plan(cluster, target)
    for _ in range(2):
        result = await run_plan(cluster, plan)
        assert (result.outcome, cordoned(cluster)) == ("paused", [node])
        assert f"across nodes fails on {node}" in result.why
        assert cluster.world.nodes["worker-2"].kubelet == "1.36.0"
        resume(cluster)
    cluster.world.network.broken_paths = None
    assert ((await run_plan(cluster, plan)).outcome, cordoned(cluster)) == ("done", [])


@NODE_UPGRADES
@virtual
async def test_broken_node_can_be_rolled_back(target: Target, node: str) -> None:
    cluster = with_broken_new_nodes()
    assert node in (await run_plan(cluster, build_plan(cluster, target))).why
    cluster.world.network.broken_paths = lambda _: ["start"]
    await roll_back(cluster)
    assert {n.kubelet for n in cluster.state().nodes} == {"1.36.0"}
    assert cordoned(cluster) == []


@pytest.mark.parametrize(("is_general", "outcome"), [(True, "done"), (False, "paused")])
@virtual
async def test_acceptance_covers_other_nodes_only_if_the_path_failed_everywhere(
    is_general: bool, outcome: str
) -> None:
    cluster = with_broken_cni() if is_general else with_broken_new_nodes()
    plan = build_plan(cluster, REPLACE)
    assert (await run_plan(cluster, plan)).outcome == "paused"
    accept_regressions(cluster.session(), RUN, by="ana", why="a new firewall rule")
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == outcome
    assert "worker-1" not in cluster.world.nodes


@virtual
async def test_path_that_never_worked_is_reported_and_does_not_pause() -> None:
    cluster = small_cluster()
    cluster.world.network.broken_paths = lambda node: ["dns"] if node == "worker-2" else []
    assert (await run_plan(cluster, build_plan(cluster, IN_PLACE))).outcome == "done"
    assert notes(cluster) == [
        "Not checked on worker-2: DNS resolution (the test already failed before the first change)."
    ]


@pytest.mark.parametrize(
    ("workers", "obstacle", "gap"),
    [(2, "denied", "pod network (denied)"), (1, None, "pod-to-pod traffic across nodes")],
)
@virtual
async def test_plan_and_report_state_that_the_check_cannot_run(
    workers: int, obstacle: str | None, gap: str
) -> None:
    cluster = with_add_ons(small_cluster(workers=workers), CILIUM)
    cluster.world.network.obstacle = obstacle
    plan = await compute_plan(cluster.session(), Goal(kubernetes="1.36.0"))
    assert f"Not checked: {gap}" in render.skipped_checks(plan)[-1]
    assert (await run_plan(cluster, plan)).outcome == "done"
    (note,) = notes(cluster)
    assert gap in note


@virtual
async def test_abort_deletes_the_test_pod_of_a_killed_process() -> None:
    cluster = with_broken_new_nodes()
    plan = build_plan(cluster, IN_PLACE)
    await run_plan(cluster, plan)
    cluster.world.network.test_pods.append("Pod/pawl-network-check-left")
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="enough.", by="test"))
    assert (await run_plan(cluster, plan)).outcome == "aborted"
    assert cluster.world.network.test_pods == []


@NODE_UPGRADES
@virtual
async def test_node_that_can_no_longer_be_tested_stays_cordoned(target: Target, node: str) -> None:
    cluster = small_cluster()
    cluster.world.network.is_blocked = lambda n: cluster.world.nodes[n].kubelet == "1.36.1"
    result = await run_plan(cluster, build_plan(cluster, target))
    assert (result.outcome, cordoned(cluster)) == ("paused", [node])
    assert "the test can no longer run: no route to port 10250" in result.why


@pytest.mark.parametrize(("was_blocked", "outcome"), [(False, "paused"), (True, "done")])
@virtual
async def test_add_on_that_prevents_the_test_on_one_node_pauses_the_run(
    was_blocked: bool, outcome: str
) -> None:
    cluster = with_add_ons(small_cluster(), CILIUM)
    add_on = cluster.world.add_ons[CILIUM.workload]
    old = add_on.images
    cluster.world.network.is_blocked = lambda n: (
        n == "worker-2" and (was_blocked or add_on.images != old)
    )
    assert (await run_plan(cluster, build_plan(cluster, ADD_ON_ONLY))).outcome == outcome


@virtual
async def test_node_returns_to_service_if_its_cordon_prevents_the_test_everywhere() -> None:
    cluster = small_cluster()
    cluster.world.network.is_blocked = lambda _: cluster.world.nodes["worker-1"].unschedulable
    assert (await run_plan(cluster, build_plan(cluster, IN_PLACE))).outcome == "done"
    assert "could not run on worker-1" in report_on(cluster.session(), RUN).verdict.summary


@pytest.mark.parametrize("has_baseline", [True, False])
@virtual
async def test_broken_network_pauses_a_rollback_after_its_last_change(has_baseline: bool) -> None:
    cluster = small_cluster(kubeadm=True)
    assert (await run_plan(cluster, build_plan(cluster, IN_PLACE))).outcome == "done"
    if not has_baseline:
        cluster.journal.append(NetworkBaseline(at=0.0, run=RUN, results=()))
    cluster.world.network.broken_paths = lambda _: ["service"]
    plan = await plan_rollback(cluster)
    result = await run_plan(cluster, plan, run="run-back")
    assert result.outcome == "paused"
    assert "The rollback is unfinished" in result.why
    assert "Service traffic fails" in result.why
    assert ({n.kubelet for n in cluster.state().nodes}, cordoned(cluster)) == ({"1.36.0"}, [])
    accept_regressions(cluster.session(), "run-back", by="ana", why="a new firewall rule")
    cluster.journal.append(Resumed(at=0.0, run="run-back", by="ana"))
    assert (await run_plan(cluster, plan, run="run-back")).outcome == "done"


@virtual
async def test_rollback_waits_until_traffic_recovers() -> None:
    """The path fails in 20 tests of both nodes, which take 100 simulated seconds."""
    cluster, pods = with_broken_cni(), iter(range(999))
    await run_plan(cluster, build_plan(cluster, ADD_ON_ONLY))
    cluster.world.network.broken_paths = lambda _: ["pod"] if next(pods) < 40 else []
    await roll_back(cluster)
    assert next(pods) > 40


@pytest.mark.parametrize("gap", ["none", "no DNS pod", "no baseline", "broken before"])
@virtual
async def test_cluster_without_workers_is_rolled_back(gap: str) -> None:
    cluster = small_cluster(kubeadm=True, workers=0)
    if gap != "none":
        cluster.world.network.broken_paths = lambda _: ["dns"]
        cluster.world.network.obstacle = None if gap == "broken before" else "no Ready CoreDNS pod"
    assert (await run_plan(cluster, build_plan(cluster, IN_PLACE))).outcome == "done"
    if gap == "no baseline":
        cluster.journal.append(NetworkBaseline(at=0.0, run=RUN, results=()))
    await roll_back(cluster)
