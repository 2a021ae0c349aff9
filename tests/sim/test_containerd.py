"""Upgrades and rollbacks of containerd, alone and in the same drain as the kubelet."""

from collections import Counter

import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.model.events import Rollback, of_type
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.config import Config
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.virtual import run_virtual
from support.sampling import full
from support.sim.faults import request_abort
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    build_plan,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.outcomes import count_changes
from support.sim.rollback import FAST_POLICY, crash_upgrade, roll_back, rollback_plan_for

OLD, NEW = "1.7.28", "2.2.0"
ALONE = Target(containerd=NEW)
TOGETHER = Target(kubernetes="1.37.0", containerd=NEW)


def make_cluster(*, kubeadm: bool = True, planes: int = 3) -> SimCluster:
    return SimCluster(
        kubeadm=kubeadm,
        etcd=planes,
        control_planes=planes,
        workers=2,
        etcd_version="3.6.14",
        containerd=OLD,
        elections=None,
        policy=FAST_POLICY,
    )


def runtimes(cluster: SimCluster) -> dict[str, str]:
    """Return the containerd version of each Ready node, which its host must confirm."""
    state = cluster.state()
    for node in state.nodes:
        assert node.ready
        assert node.containerd == state.installed(node.host, "containerd").running_version
    return {node.name: node.containerd for node in state.nodes}


def drains(cluster: SimCluster) -> Counter[str]:
    return Counter(c.target for c in cluster.world.changes if c.verb == "cordon")


async def complete(cluster: SimCluster, planned: Plan) -> None:
    result = await run_plan(cluster, planned)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


async def complete_with_crashes(cluster: SimCluster, planned: Plan, run: str = RUN) -> None:
    hook = CrashAtEachEffect()
    for attempt in range(2000):
        try:
            result = await run_plan(cluster, planned, hook=hook, holder=f"p{attempt}", run=run)
        except Crash:
            continue
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert attempt > 10
        return
    pytest.fail("the run made no progress")


@pytest.mark.parametrize(
    ("target", "kubeadm", "planes"),
    [(ALONE, True, 3), (ALONE, True, 1), (TOGETHER, True, 3), (TOGETHER, False, 3)],
)
@virtual
async def test_every_node_gets_containerd_in_one_drain(
    target: Target, kubeadm: bool, planes: int
) -> None:
    cluster = make_cluster(kubeadm=kubeadm, planes=planes)
    planned = build_plan(cluster, target)
    assert sum("Removes the sandboxes" in s.why for s in planned.steps) == len(cluster.world.nodes)
    await complete(cluster, planned)
    assert set(runtimes(cluster).values()) == {NEW}
    assert versions(cluster)["kubelet"] == {target.kubernetes or "1.36.0"}
    assert drains(cluster) == dict.fromkeys(cluster.world.nodes, 1)
    assert [s.id for s in build_plan(cluster, target).steps] == ["verify"]


@pytest.mark.parametrize("target", [ALONE, full(replace(TOGETHER, reboot="always"))])
@virtual
async def test_upgrade_survives_a_crash_around_every_effect(target: Target) -> None:
    baseline, cluster = make_cluster(), make_cluster()
    await complete(baseline, build_plan(baseline, target))
    await complete_with_crashes(cluster, build_plan(cluster, target))
    assert set(runtimes(cluster).values()) == {NEW}
    expected = count_changes(baseline)
    assert not {k: n for k, n in count_changes(cluster).items() if n > max(1, expected[k])}


@pytest.mark.parametrize("target", [ALONE, full(Target(kubernetes="1.36.1", containerd=NEW))])
@virtual
async def test_rollback_survives_a_crash_around_every_effect(target: Target) -> None:
    cluster = make_cluster()
    upgrade = build_plan(cluster, target)
    await complete(cluster, upgrade)
    await complete_with_crashes(cluster, rollback_plan_for(cluster, upgrade), "run-back")
    assert set(runtimes(cluster).values()) == {OLD}


@virtual
async def test_rejected_configuration_stops_the_run_before_any_other_change() -> None:
    cluster = make_cluster()
    cluster.world.refused_configurations["worker-2", NEW] = "It would ignore registry.mirrors."
    result = await run_plan(cluster, build_plan(cluster, TOGETHER))
    assert result.outcome == "failed"
    assert "on worker-2: It would ignore registry.mirrors." in result.why
    assert {c.verb for c in cluster.world.changes} == {"stage"}


@virtual
async def test_configuration_that_changes_after_staging_is_validated_again() -> None:
    cluster = make_cluster(kubeadm=False)
    refused = cluster.world.refused_configurations
    cluster.world.on(
        "after",
        "start",
        "worker-1/containerd",
        lambda _: refused.update({("worker-2", NEW): "Broken."}),
    )
    result = await run_plan(cluster, build_plan(cluster, ALONE))
    assert (result.outcome, runtimes(cluster)) == ("failed", {"worker-1": NEW, "worker-2": OLD})
    assert ("stop", "worker-2/kubelet") not in count_changes(cluster)


@pytest.mark.parametrize("fault", ["crashing", "never_ready"])
@pytest.mark.parametrize("host", ["cp-2", "worker-1"])
@virtual
async def test_broken_containerd_is_rolled_back_and_the_run_can_resume(
    fault: str, host: str
) -> None:
    cluster = make_cluster()
    faults = getattr(cluster.world, fault)
    faults.add((f"containerd@{host}", NEW))
    upgrade = build_plan(cluster, ALONE)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, cluster.world.violations) == ("failed", []), result.why
    (record,) = of_type(cluster.journal.events(RUN), Rollback)
    assert (record.host, record.component, record.version, record.error) == (
        host,
        "containerd",
        OLD,
        "",
    )
    assert runtimes(cluster)[host] == OLD
    assert all(cluster.state().is_serving(f"cp-{i}") for i in (1, 2, 3))

    faults.clear()
    resume(cluster)
    await complete(cluster, upgrade)
    assert set(runtimes(cluster).values()) == {NEW}
    assert set(drains(cluster).values()) == {1}


@virtual
async def test_rollback_of_one_node_reverts_its_kubelet_and_then_its_containerd() -> None:
    cluster = make_cluster()
    upgrade = await plan(
        cluster.session(),
        Goal(kubernetes="1.37.0", etcd="keep", containerd=NEW),
        without=("changelog",),
    )
    assert {b.version for b in upgrade.binaries if b.component == "containerd"} == {OLD, NEW}
    await complete(cluster, upgrade)
    last = [s for s in upgrade.steps if s.action.node][-1]
    assert f"containerd is rolled back to {OLD}" in last.rollback.description
    node = last.action.node
    del cluster.world.changes[:]

    await roll_back(cluster, only=("nodes",), nodes=(node,))
    assert runtimes(cluster) == dict.fromkeys(cluster.world.nodes, NEW) | {node: OLD}
    switches = [c.target for c in cluster.world.changes if c.verb == "switch"]
    assert switches == [f"{node}/kubelet to 1.36.0", f"{node}/containerd to {OLD}"]
    assert drains(cluster) == {node: 1}


@pytest.mark.parametrize("effect", ["stop", "switch", "start"])
@pytest.mark.parametrize(
    ("target", "step"), [(ALONE, "control-plane/maintain/"), (TOGETHER, "nodes/1.37.0/upgrade/")]
)
@virtual
async def test_rollback_after_a_crash_restores_the_node(
    target: Target, step: str, effect: str
) -> None:
    cluster = make_cluster(kubeadm=target is ALONE)
    upgrade = await crash_upgrade(cluster, target, step, effect)
    if effect == "stop":  # Nothing has changed yet, so there is nothing to roll back.
        request_abort(cluster)
        assert (await run_plan(cluster, upgrade)).outcome == "aborted"
    else:
        await roll_back(cluster, only=("nodes",))
        assert set(runtimes(cluster).values()) == {OLD}
    assert runtimes(cluster)
    assert not any(node.unschedulable for node in cluster.state().nodes)
    assert all(cluster.state().is_serving(f"cp-{i}") for i in (1, 2, 3))


@virtual
async def test_control_plane_waits_while_another_etcd_member_is_down() -> None:
    cluster = make_cluster()
    world, upgrade = cluster.world, build_plan(cluster, ALONE)
    first = next(s.action.host for s in upgrade.steps if s.action.node)
    other = next(name for name in world.etcd.members if name != first)
    controller = f"{first}/kube-scheduler"
    world.on("after", "stop", controller, lambda _: world.reboot(other, seconds=90))
    await complete(cluster, upgrade)
    stopped = next(c.at for c in world.changes if c.identity == ("stop", f"{first}/containerd"))
    assert stopped > world.hosts[other].booted > 0


@virtual
async def test_pool_limits_the_upgrade() -> None:
    cluster = make_cluster()
    await complete(cluster, build_plan(cluster, replace(ALONE, pool="default")))
    assert {name for name, version in runtimes(cluster).items() if version == NEW} == {
        "worker-1",
        "worker-2",
    }


def test_dry_run_includes_containerd() -> None:
    async def prepare() -> tuple[Plan, ClusterState, Config]:
        cluster = make_cluster()
        return build_plan(cluster, ALONE), cluster.state(), cluster.config

    ended, changes, violations = simulate_run(*run_virtual(prepare()))
    assert (ended.outcome, violations) == ("done", ()), ended.why
    assert ("switch", f"cp-1/containerd to {NEW}") in {c.identity for c in changes}
