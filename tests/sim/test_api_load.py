"""Tests that the number of full list requests in a run does not grow with the number of nodes."""

from collections import Counter
from pathlib import Path

import pytest
from _simapi import session_over_api

from pawl.core.model.actions import ReplaceMachine, UpgradeNode
from pawl.core.model.kube.kinds import PATHS
from pawl.simulator.cluster import SimCluster
from support.groups import replacing
from support.sim.clusters import FAST_POLICY, prepare_node_upgrade
from support.sim.harness import plan_with_drain_forecast, run_plan, virtual


async def count_list_requests(
    directory: Path, workers: int, strategy: str
) -> tuple[Counter[str], int]:
    """Run a node upgrade and return the request count per list and the number of drained nodes."""
    directory.mkdir()
    cluster = SimCluster(workers=workers, etcd=1, control_planes=1, policy=FAST_POLICY)
    target = replacing(prepare_node_upgrade(cluster), method=strategy)
    plan = plan_with_drain_forecast(cluster, target)
    session, api = session_over_api(cluster, directory)
    result = await run_plan(cluster, plan, session=session)
    assert result.outcome == "done", result.why
    moved = [s for s in plan.steps if isinstance(s.action, UpgradeNode | ReplaceMachine)]
    return api.lists, len(moved)


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
@virtual
async def test_draining_a_node_needs_no_cluster_wide_list(tmp_path: Path, strategy: str) -> None:
    few, two = await count_list_requests(tmp_path / "few", 2, strategy)
    many, six = await count_list_requests(tmp_path / "many", 6, strategy)
    assert (two, six) == (2, 6)
    assert few[PATHS["Pod"]], "the run sent no requests to the API"
    more = {path: n - few[path] for path, n in many.items()}
    assert more.pop("/apis") <= 4 * (six - two)  # Discovery of storage systems lists no objects.
    if strategy == "replace":  # The checks around a deletion match all nodes to their machines.
        assert more.pop(PATHS["Node"]) <= 16 * (six - two)
    assert {path: n for path, n in more.items() if n > 0} == {}
