"""Tests of rollback plans for runs that were killed during a step.

test_rollback_after_each_step.py covers rollbacks after each completed step.
"""

import pytest
from msgspec.structs import replace

from pawl.app.rollback_selection import find_rollback
from pawl.core.model.errors import Refused
from pawl.core.model.events import Aborted
from pawl.core.model.facts import edits
from pawl.core.model.plan import Origin, Target
from pawl.core.model.upgrade_record import PreviousVersions
from pawl.core.planning.planner import plan_rollback
from pawl.simulator.cluster import SimCluster
from support.groups import replacing
from support.sim.groups import assert_settled
from support.sim.harness import FULL_UPGRADE, RUN, build_plan, run_plan, versions, virtual
from support.sim.rollback import (
    FAST_POLICY,
    crash_upgrade,
    follow_rollback,
    offered_rollbacks,
    roll_back,
    rollback_plan_for,
)

OLD = {
    "etcd": {"3.5.33"},
    "kube-apiserver": {"1.36.0"},
    "emulates": {"1.36"},
    "controllers": {"1.36.0"},
    "kubelet": {"1.36.0"},
    "kube-proxy": {"1.36.0"},
}


@virtual
async def test_etcd_is_rolled_back_from_mixed_versions() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    target = Target(etcd="3.6.14", only=("etcd",))
    await crash_upgrade(cluster, target, "etcd/3.6.14/upgrade/etcd-3", "stop")
    await roll_back(cluster)
    assert versions(cluster)["etcd"] == {"3.5.33"}


@pytest.mark.parametrize(
    ("step", "effect"),
    [("etcd/3.5.33/enable-downgrade", "enable-downgrade"), ("etcd/3.5.33/upgrade/etcd-2", "start")],
)
def test_rollback_cancels_a_started_etcd_downgrade(step: str, effect: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY, etcd_version="3.6.14")
        await crash_upgrade(cluster, Target(etcd="3.5.33", only=("etcd",)), step, effect)
        assert str(cluster.world.etcd.cluster) == "3.5"
        await roll_back(cluster)
        assert versions(cluster)["etcd"] == {"3.6.14"}
        assert cluster.world.etcd.downgrade is None
        assert str(cluster.world.etcd.cluster) == "3.6"

    scenario()


@virtual
async def test_plan_that_only_cancels_a_downgrade_needs_no_binaries() -> None:
    cluster = SimCluster(policy=FAST_POLICY, etcd_version="3.6.14")
    down = Target(etcd="3.5.33", only=("etcd",))
    await crash_upgrade(cluster, down, "etcd/3.5.33/enable-downgrade", "enable-downgrade")
    up = build_plan(cluster, Target(etcd="3.6.14", only=("etcd",)))
    assert up.steps[1].id == "etcd/cancel-downgrade"
    up = replace(up, binaries=()).with_digest()
    result = await run_plan(cluster, up, holder="up", run="run-up")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert cluster.world.etcd.downgrade is None


@virtual
async def test_api_servers_can_be_rolled_back_before_finalization() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    target = Target(kubernetes="1.37.0", only=("control-plane",))
    await crash_upgrade(cluster, target, "control-plane/1.37.0/upgrade/cp-3", "start")
    assert versions(cluster)["kube-apiserver"] >= {"1.37.0"}
    await roll_back(cluster)
    assert versions(cluster) == OLD


@pytest.mark.parametrize(
    ("step", "effect"),
    [
        ("etcd/3.6.14/upgrade/etcd", "stop"),
        ("etcd/3.6.14/upgrade/etcd", "switch"),
        ("control-plane/1.37.0/upgrade/cp-2", "drain-balancer"),
        ("control-plane/1.37.0/upgrade/cp-2", "stop"),
        ("control-plane/1.37.0/upgrade/cp-2", "switch"),
        ("control-plane/1.37.0/kube-scheduler/cp-2", "stop"),
        ("nodes/1.37.0/upgrade/worker-2", "cordon"),
        ("nodes/1.37.0/upgrade/worker-2", "evict"),
        ("nodes/1.37.0/upgrade/worker-2", "stop"),
        ("add-ons/1.37.0/kube-proxy/worker-2", "stop"),
    ],
)
def test_rollback_works_after_a_crash_within_a_step(step: str, effect: str) -> None:
    """Roll back as `pawl rollback` does, from a cluster in which a component is still down."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY)
        await crash_upgrade(cluster, FULL_UPGRADE, step, effect)
        await roll_back(cluster)
        assert not [n for n in cluster.state().nodes if n.unschedulable]

    scenario()


@virtual
async def test_rollback_restarts_a_stopped_component_before_changing_another_machine() -> None:
    """Regression test: the rollback waited for a controller that only a later step started."""
    cluster, target = SimCluster(policy=FAST_POLICY, elections=None), Target(kubernetes="1.36.4")
    plan = build_plan(cluster, target)
    *_, last = (s.id for s in plan.steps if s.action.kind == "upgrade-controller")
    await crash_upgrade(cluster, target, last, "switch")
    await roll_back(cluster)
    assert versions(cluster) == OLD


@pytest.mark.parametrize("goes", ["back", "on by a new plan"])
def test_machine_left_down_by_a_killed_run_is_the_only_reported_blocker(
    goes: str,
) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY, elections=None, kubeadm=True)
        target = Target(kubernetes="1.37.0")
        ids = [s.id for s in build_plan(cluster, target).steps if "/finalize/" in s.id]
        step = ids[-1] if goes == "back" else ids[0]
        plan = await crash_upgrade(cluster, target, step, "set-flags")
        with pytest.raises(Refused) as refused:
            rollback_plan_for(cluster, plan) if goes == "back" else build_plan(cluster, target)
        (reason,) = refused.value.reasons
        assert reason.startswith(f"PAWL-P004 {step.rpartition('/')[2]} was left out of service")
        assert "pawl runs abort" in reason

    scenario()


@virtual
async def test_rollback_is_rejected_if_nothing_changed() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    target = Target(etcd="3.6.14", only=("etcd",))
    await crash_upgrade(cluster, target, "etcd/3.6.14/stage", "stage")
    with pytest.raises(Refused, match=r"PAWL-P008 There is nothing.*\n +pawl runs abort"):
        await find_rollback(cluster.session())


@pytest.mark.parametrize("effect", ["surge", "cordon", "retire-machine", "delete-node"])
def test_partially_replaced_node_is_rolled_back(effect: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY)
        api = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
        assert (await run_plan(cluster, api, run="run-0")).outcome == "done"
        target = replacing(Target(kubernetes="1.37.0", only=("nodes",)))
        await crash_upgrade(cluster, target, "nodes/1.37.0/default/replace/worker-2", effect)
        await roll_back(cluster)
        assert versions(cluster)["kubelet"] == {"1.36.0"}
        assert_settled(cluster)

    scenario()


@pytest.mark.parametrize("effect", ["set-flags", "start"])
def test_interrupted_finalization_counts_as_past_the_point_of_no_return(effect: str) -> None:
    """The API server may already have stored objects in the format of the new minor."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY)
        target = Target(kubernetes="1.37.0", only=("control-plane",))
        await crash_upgrade(cluster, target, "control-plane/1.37.0/finalize/cp-1", effect)
        assert (await offered_rollbacks(cluster))[-1].snapshot
        origin = (await roll_back(cluster)).origin
        assert origin
        assert origin.from_minor == "1.37"
        assert {server.version for server in cluster.state().api_servers} == {"1.36.0"}

    scenario()


@virtual
async def test_upgrade_step_that_changed_nothing_needs_no_rollback() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    api = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    assert (await run_plan(cluster, api, run="run-0")).outcome == "done"
    nodes = Target(kubernetes="1.37.0", only=("nodes",))
    plan = await crash_upgrade(cluster, nodes, "nodes/1.37.0/upgrade/worker-1", "cordon")
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="late.", by="test"))
    assert (await run_plan(cluster, plan)).outcome == "aborted"
    assert (await find_rollback(cluster.session())).plan is None


@virtual
async def test_online_etcd_downgrade_is_only_an_alternative() -> None:
    """After the etcd upgrade, emulating API servers roll back alone or with an etcd downgrade."""
    cluster = SimCluster(policy=FAST_POLICY)
    await crash_upgrade(cluster, FULL_UPGRADE, "control-plane/1.37.0/upgrade/cp-2", "start")
    near, far = await offered_rollbacks(cluster)
    assert (near.etcd, far.etcd) == ("", "3.5.33")
    await follow_rollback(cluster, near)
    now = versions(cluster)
    assert (now["etcd"], now["kube-apiserver"]) == ({"3.6.14"}, {"1.36.0"})


@virtual
async def test_node_rollback_keeps_the_control_plane_upgraded() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    await crash_upgrade(cluster, FULL_UPGRADE, "nodes/1.37.0/upgrade/worker-2", "start")
    await roll_back(cluster, only=("nodes",))
    assert versions(cluster)["kubelet"] == {"1.36.0"}
    assert versions(cluster)["kube-apiserver"] == {"1.37.0"}
    assert not [n for n in cluster.state().nodes if n.unschedulable]


@virtual
async def test_control_plane_kubelets_are_rolled_back_in_a_safe_order() -> None:
    """The holder of the virtual IP is last, and the plan shows that its API server restarts."""
    cluster = SimCluster(kubeadm=True, elections=None, policy=FAST_POLICY)
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    assert (await run_plan(cluster, plan)).outcome == "done"
    state = edits.balancer(cluster.state(), "cp-2", has_virtual_ip=True)
    target = Target(kubernetes="1.36.0", previous=PreviousVersions())
    back = plan_rollback(state, target, cluster.config, Origin())
    assert back is not None
    steps = back.steps
    control_plane_steps = [s for s in steps if s.id.startswith("rollback/nodes/1.36.0/upgrade/cp-")]
    assert control_plane_steps[-1].action.node == "cp-2"
    assert all("kube-apiserver" in s.disruption for s in control_plane_steps)
