"""Rollbacks of a completed minor upgrade of machine groups."""

import pytest
from msgspec.structs import replace

from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster
from support.sim.group_runs import At, changes, complete, kill, target_for
from support.sim.groups import assert_settled, grouped
from support.sim.harness import RUN, Crash, build_plan, run_plan, versions, virtual
from support.sim.rollback import roll_back, rollback_plan_for

OLD, NEW = "1.30.14", "1.31.14"
TARGET = Target(kubernetes=NEW)


async def upgrade(cluster: SimCluster, target: Target = TARGET, run: str = RUN) -> Plan:
    plan = build_plan(cluster, target)
    await complete(cluster, plan, run)
    return plan


def assert_rolled_back(cluster: SimCluster, size: int = 3) -> None:
    running = versions(cluster)
    assert running["kubelet"] == running["kube-apiserver"] == running["controllers"] == {OLD}
    assert {g.version for g in cluster.world.groups.values()} == {OLD}
    assert_settled(cluster, size)


@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_workers_return_before_the_control_plane_canary(surge: bool) -> None:
    cluster = grouped("control-plane", "worker", surge=surge, kubelets=True, kubernetes=OLD)
    await upgrade(cluster)
    rollback = await roll_back(cluster)
    assert rollback.origin
    assert rollback.origin.from_minor == "1.31"
    assert changes(cluster, "publish")[2:] == [f"default {OLD}", f"control-plane {OLD}"]
    kinds = [s.action.kind for s in rollback.steps if s.phase == "control-plane"]
    assert "readiness" in kinds[1]
    assert kinds[2:6] == ["backup-etcd", "publish-template", "replace-machine", "soak"]
    assert_rolled_back(cluster)


@pytest.mark.parametrize(("role", "kubeadm"), [("control-plane", False), ("worker", True)])
@virtual
async def test_groups_return_with_hosts_in_place(role: GroupRole, kubeadm: bool) -> None:
    cluster = grouped(role, kubernetes=OLD, kubeadm=kubeadm)
    await upgrade(cluster)
    kinds = [s.action.kind for s in (await roll_back(cluster)).steps]
    assert ("sync-kubeadm-config" in kinds[: kinds.index("publish-template")]) == kubeadm
    assert_rolled_back(cluster)


@virtual
async def test_group_that_another_run_upgraded_returns_too() -> None:
    cluster = grouped("control-plane", "worker", kubernetes=OLD)
    await upgrade(cluster, replace(TARGET, only=("control-plane",)))
    await upgrade(cluster, run="run-nodes")
    await roll_back(cluster)
    assert_rolled_back(cluster)


@virtual
async def test_worker_that_became_newer_after_planning_blocks_the_template() -> None:
    cluster = grouped("control-plane", "worker", kubernetes=OLD)
    plan = await upgrade(cluster, replace(TARGET, only=("control-plane",)))
    rollback = rollback_plan_for(cluster, plan)
    workers = cluster.world.groups["default"]
    workers.publish(cluster.world, NEW)
    workers.size += 1
    workers.fill(cluster.world)
    await cluster.session().clock.sleep(120)
    ended = await run_plan(cluster, rollback, run="run-back")
    assert "is newer than 1.30" in ended.why
    assert cluster.world.groups["control-plane"].version == NEW


@virtual
async def test_failed_canary_keeps_the_new_control_plane_and_can_be_retried() -> None:
    cluster = grouped("control-plane", kubernetes=OLD, control_planes=1)
    rollback = rollback_plan_for(cluster, await upgrade(cluster))
    cluster.world.groups["control-plane"].boots = False
    assert (await run_plan(cluster, rollback, run="run-back")).outcome == "failed"
    assert [a.version for a in cluster.state().api_servers if a.ready] == [NEW]
    cluster.world.groups["control-plane"].boots = True
    await complete(cluster, rollback, "run-back")
    assert_rolled_back(cluster, 1)


@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_workers_that_are_not_ready_are_replaced_first(surge: bool) -> None:
    cluster = grouped("worker", surge=surge, kubernetes=OLD, kubeadm=True, workloads=surge)
    plan = await upgrade(cluster)
    broken = sorted(m.name for m in cluster.state().groups[0].active)[1:]
    for name in broken:
        cluster.world.hosts[name].units["kubelet"].state = "failed"
    await cluster.session().clock.sleep(120)
    rollback = rollback_plan_for(cluster, plan)
    for name in broken if surge else ():  # Their pods may still be running.
        ended = await run_plan(cluster, rollback, run="run-back")
        assert f"node {name} is not Ready and still has" in ended.why
        await cluster.session().kube.delete_node(name)
    await complete(cluster, rollback, "run-back")
    assert [s.action.host for s in rollback.steps if s.action.REMOVES_MACHINE][:2] == broken
    assert_rolled_back(cluster)


@virtual
async def test_last_etcd_machine_is_verified_after_the_journal_is_lost() -> None:
    cluster, target = grouped("etcd", surge=False), target_for("etcd")
    with pytest.raises(Crash):
        await complete(
            cluster, build_plan(cluster, target), hook=At("after", "retire-machine", kill, 3)
        )
    cluster.journal = type(cluster.journal)()
    await cluster.session().clock.sleep(600)
    assert versions(cluster)["etcd"] == {target.etcd}
    before = cluster.state().groups[0].machines
    await upgrade(cluster, target)
    assert cluster.state().groups[0].machines == before
    assert not any(p.replacements for p in cluster.state().progress)
    assert_settled(cluster)
