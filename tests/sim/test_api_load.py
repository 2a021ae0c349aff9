"""What a run asks of the Kubernetes API: whole lists by the phase, not by the node."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest
from _simapi import session_over_api
from msgspec.structs import replace

from pawl.core.drain.inventory.kinds import PATHS
from pawl.core.model.actions import RetireNode, UpgradeNode
from pawl.simulator.cluster import SimCluster
from support.sim.clusters import QUICK, nodes_only
from support.sim.harness import drive, plan_with_drain_forecast, virtual

BY_MACHINE = {PATHS["Node"], "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"}
"""Lists that are as long as there are machines, and are read on every tick."""
BEFORE_AN_EFFECT = {PATHS["VolumeAttachment"]}
"""Read right before a machine goes; the API selects none by their node."""


async def lists(directory: Path, workers: int, strategy: str) -> tuple[Counter[str], int]:
    """Return how often each list was begun in a run that empties so many nodes, and how many it has
    emptied."""
    directory.mkdir()
    cluster = SimCluster(workers=workers, etcd=1, control_planes=1, policy=QUICK)
    target = replace(nodes_only(cluster), node_strategy=strategy)
    plan = plan_with_drain_forecast(cluster, target)
    session, api = session_over_api(cluster, directory)
    ended = await drive(cluster, plan, session=session)
    assert ended.outcome == "done", ended.why
    moved = [s for s in plan.steps if isinstance(s.action, UpgradeNode | RetireNode)]
    return Counter({p: n for p, n in api.lists.items() if p not in BY_MACHINE}), len(moved)


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
@virtual
async def test_an_emptied_node_costs_no_list_of_the_whole_cluster(
    tmp_path: Path, strategy: str
) -> None:
    few, two = await lists(tmp_path / "few", 2, strategy)
    many, six = await lists(tmp_path / "many", 6, strategy)
    assert (two, six) == (2, 6)
    assert few[PATHS["Pod"]], "nothing was read by way of the API"
    more = {path: n - few[path] for path, n in many.items() if path not in BEFORE_AN_EFFECT}
    assert {path: n for path, n in more.items() if n > 0} == {}
