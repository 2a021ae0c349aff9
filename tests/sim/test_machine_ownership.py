"""A machine belongs to an unfinished run only if the provider records that, and pools keep their
size."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Target
from pawl.core.planning import planner
from pawl.core.planning.rollback.steps import plan_rollback
from pawl.simulator.cluster import SimCluster
from support.sim.harness import Crash, build_plan, run_plan, virtual

REPLACE = Target(kubernetes="1.37.0", node_strategy="replace", control_plane_strategy="replace")


def with_workers(*names: str) -> SimCluster:
    cluster = SimCluster(workers=len(names), elections=None, workloads=False)
    world = cluster.world
    for number, name in enumerate(names, 1):
        host, node = world.hosts.pop(f"worker-{number}"), world.nodes.pop(f"worker-{number}")
        host.name = node.name = node.host = name
        world.hosts[name], world.nodes[name] = host, node
    return cluster


class CrashAfter:
    def __init__(self, name: str, target: str) -> None:
        self._effect = (name, target)

    async def before(self, effect: Effect) -> None:
        return

    async def after(self, effect: Effect) -> None:
        if (effect.name, effect.target) == self._effect:
            raise Crash


def refusal(cluster: SimCluster, state: ClusterState, target: Target) -> str:
    with pytest.raises(Refused) as refused:
        planner.plan(state, target, cluster.config)
    return str(refused.value)


@pytest.mark.parametrize("name", ["gpu-v100", "worker-1-v1360"])
@virtual
async def test_not_ready_node_blocks_the_plan_whatever_its_name(name: str) -> None:
    cluster = with_workers("worker-1-old", name)
    state = edits.node(cluster.state(), name, ready=False)
    assert "PAWL-N001" in refusal(cluster, state, REPLACE)


@virtual
async def test_replacements_are_checked_like_other_machines_once_the_old_ones_are_gone() -> None:
    cluster = with_workers("a", "b")
    assert (await run_plan(cluster, build_plan(cluster, REPLACE))).outcome == "done"
    state, patch = cluster.state(), Target(kubernetes="1.37.1")
    broken: dict[str, Any] = {
        "N001": edits.node(state, "a-v1370", ready=False),
        "C001": edits.api_server(state, "cp-2-v1370", ready=False),
        "C007": edits.controller(state, "kube-scheduler", "cp-2-v1370", healthy=False),
    }
    for code, faulty in broken.items():
        assert f"PAWL-{code}" in refusal(cluster, faulty, patch)


@virtual
async def test_unfinished_replacement_does_not_block_the_plan() -> None:
    cluster = with_workers("a", "b")
    with pytest.raises(Crash):
        await run_plan(cluster, build_plan(cluster, REPLACE), hook=CrashAfter("taint", "a"))
    again = planner.plan(
        edits.node(cluster.state(), "a-v1370", ready=False), REPLACE, cluster.config
    )
    assert "nodes/1.37.0/add/a-v1370" in [s.id for s in again.steps]
    assert again.source.pool_sizes == {"control-plane": 3, "default": 2}


@virtual
async def test_similar_names_keep_the_pool_size_through_upgrade_and_rollback() -> None:
    cluster = with_workers("gpu-v100", "gpu-v620", "gpu")
    plan = build_plan(cluster, REPLACE)
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert sorted(cluster.world.nodes) == ["gpu-v100-v1370", "gpu-v1370", "gpu-v620-v1370"]
    kept = [s.id for s in plan.steps if s.phase == "control-plane"][-1]
    view = read_run_state(cluster.journal, "run-1")
    back = plan_rollback(plan, view, cluster.state(), cluster.config, kept)
    assert sum("/add/" in s.id for s in back.steps) == 3


@pytest.mark.parametrize("names", [("a-v1000", "a-v2000-x", "a-v1500"), ("a", "a-v1360")])
@virtual
async def test_colliding_replacement_names_are_refused(names: tuple[str, ...]) -> None:
    cluster = with_workers(*names)
    assert "PAWL-P007" in refusal(cluster, cluster.state(), REPLACE)
    assert build_plan(cluster, replace(REPLACE, node_strategy="in-place")).steps


@pytest.mark.parametrize(("strategy", "outcome"), [("replace", "failed"), ("in-place", "done")])
@virtual
async def test_final_step_checks_the_pool_size(strategy: str, outcome: str) -> None:
    cluster = with_workers("a", "b")
    plan = build_plan(
        cluster, replace(REPLACE, node_strategy=strategy, control_plane_strategy="in-place")
    )
    source = replace(plan.source, pool_sizes={**plan.source.pool_sizes, "default": 3})
    result = await run_plan(cluster, replace(plan, source=source).with_digest())
    assert result.outcome == outcome
    note = read_run_state(cluster.journal, "run-1").step("verify").note
    assert "Pool default has shrunk from 3 to 2." in result.why + note
