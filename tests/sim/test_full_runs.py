"""Tests of full upgrades on a simulated cluster that checks its invariants continuously."""

from __future__ import annotations

import os

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.dates import iso_date
from pawl.core.model.plan import Target
from pawl.core.model.waivers import Waiver
from pawl.output.live import JsonLines, PlainLines
from pawl.simulator.cluster import SimCluster
from support.sim.harness import UP, drive, planned, versions, virtual
from support.sim.outcomes import NEW


@virtual
async def test_all_components_are_upgraded_in_place() -> None:
    cluster = SimCluster()
    ids = {m.host: m.member_id for m in cluster.state().members}
    ended = await drive(cluster, planned(cluster))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert versions(cluster) == NEW
    state = cluster.state()
    assert {m.host: m.member_id for m in state.members} == ids
    assert {m.cluster_version for m in state.members} == {"3.6.0"}
    assert not [n for n in state.nodes if n.unschedulable or n.taints]
    assert {b.admin for b in state.balancer} == {"ready"}


@virtual
async def test_etcd_leadership_moves_only_once() -> None:
    cluster = SimCluster(elections=None)
    ended = await drive(cluster, planned(cluster, Target(etcd="3.6.14", only=("etcd",))))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert cluster.world.etcd.leader_changes == 1


@pytest.mark.parametrize("screen", ["lines", "json"])
def test_run_continues_when_its_output_pipe_is_closed(screen: str) -> None:
    """As with `pawl run | head`, the reader closes the pipe during the run."""
    read, write = os.pipe()
    os.close(read)
    with os.fdopen(write, "w") as out:

        @virtual
        async def go() -> None:
            cluster = SimCluster()
            plan = planned(cluster)
            lines = PlainLines(plan, set(), out) if screen == "lines" else JsonLines(out)
            ended = await drive(cluster, plan, narrator=lines)
            assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why

        go()
        out.write("and nothing fails for it at the end\n")


@pytest.mark.parametrize("part", ["etcd", "control-plane", "nodes", "all"])
def test_upgrade_by_machine_replacement_completes(part: str) -> None:
    @virtual
    async def go() -> None:
        cluster = SimCluster()
        target = replace(
            UP,
            etcd_strategy="replace" if part in ("etcd", "all") else "in-place",
            control_plane_strategy="replace" if part in ("control-plane", "all") else "in-place",
            node_strategy="replace" if part in ("nodes", "all") else "in-place",
        )
        ended = await drive(cluster, planned(cluster, target))
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
        assert versions(cluster) == NEW
        assert len(cluster.state().nodes) == 3

    go()


@virtual
async def test_etcd_can_be_upgraded_and_downgraded_alone() -> None:
    cluster = SimCluster()
    up = planned(cluster, Target(etcd="3.6.14", only=("etcd",)))
    assert (await drive(cluster, up)).outcome == "done"
    down = planned(cluster, Target(etcd="3.5.33", only=("etcd",)))
    ended = await drive(cluster, down, run="run-2")
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert versions(cluster)["etcd"] == {"3.5.33"}
    assert {m.cluster_version for m in cluster.state().members} == {"3.5.0"}


@pytest.mark.parametrize("size", [1, 5])
def test_clusters_with_one_or_five_members_are_upgraded(size: int) -> None:
    @virtual
    async def go() -> None:
        cluster = SimCluster(etcd=size, control_planes=size, workers=2)
        ended = await drive(cluster, planned(cluster))
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
        assert versions(cluster) == NEW

    go()


@virtual
async def test_waiver_that_expired_before_the_run_blocks_it() -> None:
    cluster = SimCluster()
    the_plan = planned(cluster)
    waiver = Waiver(
        code="PAWL-U001", owner="ada", expires=iso_date(cluster.world.now), reason="4711", where="*"
    )
    the_plan = replace(the_plan, waivers=(waiver,))
    await anyio.sleep(25 * 3600)
    ended = await drive(cluster, the_plan)
    assert ended.outcome == "failed"
    assert "the waiver of PAWL-U001 by ada ended on" in ended.why
