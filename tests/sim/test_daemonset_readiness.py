"""Tests that a new machine receives pods only after its DaemonSet pods are Ready.

DaemonSets that were already broken do not block the run.
"""

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import accept_regressions
from pawl.core.model.errors import Refused
from pawl.core.model.events import RunEnded, StepDone, Waiting
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.plan import Plan
from pawl.core.model.waivers import Waiver
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import DaemonSet
from support.groups import replacing
from support.sim.clusters import FAST_POLICY, fast_cluster, prepare_node_upgrade
from support.sim.group_runs import At, abort, changes, complete, target_for
from support.sim.groups import grouped
from support.sim.harness import (
    RUN,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
    waiving_unread,
)

DEADLINE = 40.0


def with_daemons(*daemons: DaemonSet, deadline: float = DEADLINE) -> tuple[SimCluster, Plan]:
    cluster = fast_cluster()
    timeouts = replace(FAST_POLICY.timeouts, daemonsets_ready=deadline)
    cluster.config = replace(cluster.config, policy=replace(FAST_POLICY, timeouts=timeouts))
    pods = cluster.world.pods
    pods.daemons[:] = daemons
    cluster.world.settle()
    for pod in pods.pods.values():
        if pod.ready_at < float("inf"):
            pod.ready_at = 0.0
    target = replacing(prepare_node_upgrade(cluster))
    return cluster, plan_with_drain_forecast(cluster, target)


def moved_pods(cluster: SimCluster) -> list[str]:
    return [c.target for c in cluster.world.changes if c.verb in ("evict", "restart")]


def notes(cluster: SimCluster) -> list[str]:
    return [
        e.note
        for e in cluster.journal.events(RUN)
        if isinstance(e, StepDone) and "/replace/" in e.step
    ]


def cni_ready_times(cluster: SimCluster) -> dict[str, float]:
    """Return the time at which the CNI pod becomes Ready, by node name."""
    pods = cluster.world.pods.pods.values()
    return {p.node: p.ready_at for p in pods if p.owner == "DaemonSet/cni"}


async def run_and_accept_lost_pod(cluster: SimCluster, plan: Plan) -> RunEnded:
    """Run a plan that replaces a Ready pod of the DaemonSet with a broken one."""
    assert (await run_plan(cluster, plan)).outcome == "paused"
    accepted = accept_regressions(cluster.session(), RUN, by="ana", why="known")
    assert accepted == ("kube-system/DaemonSet/cni",)
    resume(cluster)
    return await run_plan(cluster, plan)


@virtual
async def test_no_pod_moves_to_a_new_machine_before_its_daemonset_pods_are_ready() -> None:
    cluster, plan = with_daemons(DaemonSet(namespace="kube-system", name="cni", starts=8.0))
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    ready = cni_ready_times(cluster)
    cordons = [c.at for c in cluster.world.changes if c.verb == "cordon"]
    assert len(cordons) == 3
    for number, at in enumerate(cordons, 1):
        assert at >= ready[f"default-new-{number}"]
    assert not [n for n in notes(cluster) if "DaemonSet" in n]


@virtual
async def test_daemonset_that_fails_only_on_the_new_node_pauses_the_run() -> None:
    cluster, plan = with_daemons(
        DaemonSet(namespace="kube-system", name="cni", broken=("default-new-1",)),
        DaemonSet(namespace="logs", name="agent"),
    )
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    (pod,) = [p for p in cluster.world.pods.pods.values() if p.ready_at == float("inf")]
    assert f"pod kube-system/{pod.name} on {pod.node} is not Ready; 3 of 3 pods" in result.why
    assert f"for {DEADLINE:.0f} s" in result.why
    assert "pawl run" in result.why
    assert moved_pods(cluster) == []
    pod.ready_at = 0.0
    cluster.world.pods.daemons[0].broken = ()
    resume(cluster)
    result = await run_plan(cluster, plan, holder="after fixing")
    assert result.outcome == "done", result.why


@virtual
async def test_daemonset_that_is_broken_everywhere_is_reported_without_waiting() -> None:
    cluster, plan = with_daemons(
        DaemonSet(namespace="kube-system", name="cni", broken=("worker-", "default-"))
    )
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert all("DaemonSet kube-system/cni: pod" in n for n in notes(cluster))
    assert "0 of 3 pods on other nodes are Ready" in notes(cluster)[0]
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert not [w for w in waits if "DaemonSet" in w]


@virtual
async def test_partially_broken_daemonset_is_reported_after_waiting() -> None:
    cluster, plan = with_daemons(
        DaemonSet(
            namespace="kube-system",
            name="cni",
            broken=("default-new-1", "default-new-2", "worker-2"),
        )
    )
    result = await run_and_accept_lost_pod(cluster, plan)
    assert result.outcome == "done", result.why
    first = next(n for n in notes(cluster) if "DaemonSet" in n)
    assert "2 of 3 pods on other nodes are Ready" in first
    waits = [e for e in cluster.journal.entries if isinstance(e, Waiting) and "DaemonSet" in e.why]
    assert waits


@virtual
async def test_zero_timeout_skips_the_check_and_unreadable_daemonsets_are_reported() -> None:
    broken = DaemonSet(namespace="kube-system", name="cni", broken=("default-new-1",))
    cluster, plan = with_daemons(broken, deadline=0.0)
    result = await run_and_accept_lost_pod(cluster, plan)
    assert result.outcome == "done", result.why
    assert not [n for n in notes(cluster) if "DaemonSet" in n]
    cluster, plan = with_daemons()
    cluster.world.pods.unread = (Unread(source="DaemonSet", why="forbidden"),)
    plan = waiving_unread(plan, "DaemonSet")
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert all("DaemonSets could not be determined (DaemonSet)" in n for n in notes(cluster))


@virtual
async def test_no_pod_moves_if_daemonsets_become_unreadable() -> None:
    cluster, plan = with_daemons()
    unread = (Unread(source="DaemonSet", why="forbidden"),)
    hook = At("after", "surge", lambda: setattr(cluster.world.pods, "unread", unread))
    result = await run_plan(cluster, plan, hook=hook)
    assert (result.outcome, moved_pods(cluster)) == ("failed", [])
    assert "the DaemonSet list can no longer be read" in result.why


@pytest.mark.parametrize(("surge", "remedy"), [(True, "label"), (True, "accept"), (False, "label")])
@virtual
async def test_successor_that_lacks_a_daemonset_pauses_the_run(surge: bool, remedy: str) -> None:
    cluster = grouped("worker", surge=surge, workloads=False)
    world, labeled = cluster.world, set(cluster.world.nodes)
    world.pods.daemons.append(DaemonSet("edge", "ingress", starts=0.0, labeled=labeled))
    world.settle()
    plan = plan_with_drain_forecast(cluster, target_for("worker"))
    hook = At("before", "delete-node", lambda: labeled.discard("worker-1"))
    for _ in range(2):
        resume(cluster)
        result = await run_plan(cluster, plan, hook=hook)
        assert (result.outcome, len(labeled & world.nodes.keys())) == ("paused", 2 + surge)
        assert "nodes that lack ingress=true" in result.why
    if remedy == "label":
        labeled.update(world.nodes, ("default-new-2", "default-new-3"))
    else:
        accept_regressions(cluster.session(), RUN, by="ana", why="it is obsolete")
    resume(cluster)
    await complete(cluster, plan)


@virtual
async def test_manual_label_stops_a_group_without_a_surge_before_the_first_deletion() -> None:
    cluster, target = grouped("worker", surge=False, workloads=False), target_for("worker")
    world = cluster.world
    world.pods.daemons.append(DaemonSet("edge", "ingress", starts=0.0, labeled={"worker-1"}))
    world.settle()
    plan, node = plan_with_drain_forecast(cluster, target), world.nodes["worker-1"]
    hook = At("after", "publish", lambda: setattr(node, "manual_labels", ("ingress",)))
    result = await run_plan(cluster, plan, hook=hook)
    assert (result.outcome, changes(cluster, "cordon")) == ("paused", [])
    assert "nodes that lack ingress=true" in result.why
    await abort(cluster, plan)
    with pytest.raises(Refused, match="PAWL-W128"):
        plan_with_drain_forecast(cluster, target)
    waiver = Waiver(code="PAWL-W128", owner="edge", expires="2999-01-01", reason="In the template.")
    await complete(cluster, plan_with_drain_forecast(cluster, target, waivers=(waiver,)), "run-2")
