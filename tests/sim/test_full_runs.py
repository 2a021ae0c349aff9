"""Tests of full upgrades on a simulated cluster that checks its invariants continuously."""

import os

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.dates import iso_date
from pawl.core.model.plan import Target
from pawl.core.model.waivers import Waiver
from pawl.output.live import JsonLines, PlainLines
from pawl.simulator.cluster import SimCluster
from support.groups import ALL_ROLES, replacing
from support.sim.harness import FULL_UPGRADE, build_plan, run_plan, versions, virtual
from support.sim.outcomes import UPGRADED_VERSIONS


@virtual
async def test_all_components_are_upgraded_in_place() -> None:
    cluster = SimCluster()
    ids = {m.host: m.member_id for m in cluster.state().members}
    result = await run_plan(cluster, build_plan(cluster))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster) == UPGRADED_VERSIONS
    state = cluster.state()
    assert {m.host: m.member_id for m in state.members} == ids
    assert {m.cluster_version for m in state.members} == {"3.6.0"}
    assert not [n for n in state.nodes if n.unschedulable or n.taints]
    assert {b.admin for b in state.balancer} == {"ready"}


@virtual
async def test_etcd_leadership_moves_only_once() -> None:
    cluster = SimCluster(elections=None)
    result = await run_plan(cluster, build_plan(cluster, Target(etcd="3.6.14", only=("etcd",))))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert cluster.world.etcd.leader_changes == 1


@pytest.mark.parametrize("screen", ["lines", "json"])
def test_run_continues_when_its_output_pipe_is_closed(screen: str) -> None:
    """As with `pawl run | head`, the reader closes the pipe during the run."""
    read, write = os.pipe()
    os.close(read)
    with os.fdopen(write, "w") as out:

        @virtual
        async def scenario() -> None:
            cluster = SimCluster()
            plan = build_plan(cluster)
            lines = PlainLines(plan, set(), out) if screen == "lines" else JsonLines(out)
            result = await run_plan(cluster, plan, listener=lines)
            assert (result.outcome, cluster.world.violations) == ("done", []), result.why

        scenario()
        out.write("and nothing fails for it at the end\n")


@pytest.mark.parametrize("part", ["etcd", "control-plane", "worker", "all"])
def test_upgrade_by_machine_replacement_completes(part: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster()
        target = replacing(FULL_UPGRADE, *(r for r in ALL_ROLES if part in (r, "all")))
        result = await run_plan(cluster, build_plan(cluster, target))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert versions(cluster) == UPGRADED_VERSIONS
        assert len(cluster.state().nodes) == 3

    scenario()


@virtual
async def test_etcd_can_be_upgraded_and_downgraded_alone() -> None:
    cluster = SimCluster()
    up = build_plan(cluster, Target(etcd="3.6.14", only=("etcd",)))
    assert (await run_plan(cluster, up)).outcome == "done"
    down = build_plan(cluster, Target(etcd="3.5.33", only=("etcd",)))
    result = await run_plan(cluster, down, run="run-2")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["etcd"] == {"3.5.33"}
    assert {m.cluster_version for m in cluster.state().members} == {"3.5.0"}


@pytest.mark.parametrize("size", [1, 5])
def test_clusters_with_one_or_five_members_are_upgraded(size: int) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(etcd=size, control_planes=size, workers=2)
        result = await run_plan(cluster, build_plan(cluster))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert versions(cluster) == UPGRADED_VERSIONS

    scenario()


@virtual
async def test_waiver_that_expired_before_the_run_blocks_it() -> None:
    cluster = SimCluster()
    the_plan = build_plan(cluster)
    waiver = Waiver(
        code="PAWL-U001", owner="ada", expires=iso_date(cluster.world.now), reason="4711", where="*"
    )
    the_plan = replace(the_plan, waivers=(waiver,))
    await anyio.sleep(25 * 3600)
    result = await run_plan(cluster, the_plan)
    assert result.outcome == "failed"
    assert "the waiver of PAWL-U001 by ada expired on" in result.why
