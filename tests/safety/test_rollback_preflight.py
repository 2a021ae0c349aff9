"""The host problems that block a rollback, and those that are only warnings."""

from __future__ import annotations

from functools import partial

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.plan import Origin
from pawl.core.preflight.rollback_checks import rollback_preflight
from pawl.simulator.cluster import SimCluster
from support.sim.harness import build_plan, virtual
from support.sim.step_context import PATCH, Edit, edit, edited

FINALIZED = Origin(from_minor="1.37")
host = partial(edit, edits.host)
FULL = host("cp-1", disk_free={"/": 0})
DUPLICATE = [
    edit(edits.installed, "cp-1", "kube-apiserver", pod=True),
    host("cp-1", manifests={"kube-apiserver": ("a.yaml", "b.yaml")}),
]


@pytest.mark.parametrize(
    ("origin", "changes", "expected"),
    [
        (FINALIZED, [], {}),
        (FINALIZED, [FULL], {"PAWL-H004": True}),
        (FINALIZED, DUPLICATE, {"PAWL-B008": True}),
        (Origin(), [FULL, *DUPLICATE], {"PAWL-H004": False, "PAWL-C020": False}),
        (None, [FULL], {"PAWL-H004": False}),
        (FINALIZED, [FULL, host("cp-1", reachable=False)], {}),
        (FINALIZED, [FULL, host("cp-1", group="g")], {}),
        (FINALIZED, [host("worker-1", disk_free={"/": 0})], {}),
        (FINALIZED, [host("etcd-1", disk_free={"/": 0})], {}),
    ],
)
@virtual
async def test_only_hosts_that_restart_in_place_after_finalization_block_a_rollback(
    origin: Origin | None, changes: list[Edit], expected: dict[str, bool]
) -> None:
    cluster = SimCluster(workers=1, workloads=False)
    plan = replace(build_plan(cluster, replace(PATCH, only=("control-plane",))), origin=origin)
    found = rollback_preflight(plan, edited(cluster.state(), *changes), cluster.config)
    assert {each.code: each.is_blocking for each in found} == expected
