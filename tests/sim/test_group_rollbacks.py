"""Rollbacks of a completed minor upgrade of machine groups."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Plan, Target
from pawl.core.planning.rollback.steps import plan_rollback
from pawl.simulator.cluster import SimCluster
from support.sim.group_runs import changes, complete, roll_back
from support.sim.groups import assert_settled, grouped
from support.sim.harness import RUN, build_plan, run_plan, versions, virtual

OLD, NEW = "1.30.14", "1.31.14"
TARGET = Target(kubernetes=NEW)


async def upgrade(cluster: SimCluster, target: Target = TARGET, run: str = RUN) -> Plan:
    plan = build_plan(cluster, target)
    await complete(cluster, plan, run)
    return plan


def rollback_plan(cluster: SimCluster, plan: Plan) -> Plan:
    return plan_rollback(
        plan, read_run_state(cluster.journal, RUN), cluster.state(), cluster.config
    )


def assert_rolled_back(cluster: SimCluster, size: int = 3) -> None:
    running = versions(cluster)
    assert running["kubelet"] == running["kube-apiserver"] == running["controllers"] == {OLD}
    assert {g.version for g in cluster.world.groups.values()} == {OLD}
    assert_settled(cluster, size)


@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_workers_return_before_the_control_plane_canary(surge: bool) -> None:
    cluster = grouped("control-plane", "worker", surge=surge, kubelets=True, kubernetes=OLD)
    rollback = await roll_back(cluster, await upgrade(cluster))
    assert rollback.origin
    assert rollback.origin.from_minor == "1.31"
    assert changes(cluster, "publish")[2:] == [f"default {OLD}", f"control-plane {OLD}"]
    kinds = [s.action.kind for s in rollback.steps if s.phase == "control-plane"]
    assert "readiness" in kinds[0]
    assert kinds[1:5] == ["backup-etcd", "publish-template", "replace-machine", "soak"]
    assert_rolled_back(cluster)


@pytest.mark.parametrize(("role", "kubeadm"), [("control-plane", False), ("worker", True)])
@virtual
async def test_groups_return_with_hosts_in_place(role: GroupRole, kubeadm: bool) -> None:
    cluster = grouped(role, kubernetes=OLD, kubeadm=kubeadm)
    kinds = [s.action.kind for s in (await roll_back(cluster, await upgrade(cluster))).steps]
    assert ("revert-kubeadm-config" in kinds[: kinds.index("publish-template")]) == kubeadm
    assert_rolled_back(cluster)


@virtual
async def test_group_that_another_run_upgraded_returns_too() -> None:
    cluster = grouped("control-plane", "worker", kubernetes=OLD)
    plan = await upgrade(cluster, replace(TARGET, only=("control-plane",)))
    await upgrade(cluster, run="run-nodes")
    await roll_back(cluster, plan)
    assert_rolled_back(cluster)


@virtual
async def test_worker_that_became_newer_after_planning_blocks_the_template() -> None:
    cluster = grouped("control-plane", "worker", kubernetes=OLD)
    plan = await upgrade(cluster, replace(TARGET, only=("control-plane",)))
    rollback = rollback_plan(cluster, plan)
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
    rollback = rollback_plan(cluster, await upgrade(cluster))
    cluster.world.groups["control-plane"].boots = False
    assert (await run_plan(cluster, rollback, run="run-back")).outcome == "failed"
    assert [a.version for a in cluster.state().api_servers if a.ready] == [NEW]
    cluster.world.groups["control-plane"].boots = True
    await complete(cluster, rollback, "run-back")
    assert_rolled_back(cluster, 1)
