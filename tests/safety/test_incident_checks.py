"""The preflight checks of a rollback or a repair: what blocks it, and what is only a warning."""

from collections.abc import Iterator
from functools import partial
from typing import get_args

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import UpgradeNode
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.facts.startup import StartupProblem
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Origin, PlanKind, Step
from pawl.core.preflight import checks
from pawl.core.preflight.checks.facts import CHECKS, Exempt, Facts, check
from pawl.core.preflight.incident import incident_findings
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
NO_POLICY = host("cp-1", missing={"/audit.yaml": "kube-apiserver"})
CRASHED = edit(edits.installed, "cp-1", "kube-apiserver", state="failed")
HARMLESS = StartupProblem(
    component="kube-apiserver", kind="invalid", path="/a", detail="is empty", warning="it is unused"
)
INCIDENTS = [kind for kind in get_args(PlanKind) if kind != "upgrade"]


def outage(state: ClusterState) -> ClusterState:
    """Stop etcd, the API and a worker, in the middle of an upgrade."""
    for member in state.members:
        state = edits.member(state, member.host, healthy=False, version=None, leader=False)
        state = edits.installed(state, member.host, "etcd", state="failed")
    for server in state.api_servers:
        state = edits.api_server_down(state, server.host)
    state = edits.installed(state, "cp-1", "kube-apiserver", selected_version="1.37.0")
    state = edits.host(state, "worker-1", reachable=False)
    return replace(state, nodes=(), unread=(Unread(source="nodes", why="connection refused"),))


@pytest.mark.parametrize(
    ("origin", "changes", "expected"),
    [
        (FINALIZED, [], {}),
        (FINALIZED, [NO_POLICY], {"PAWL-B008": True}),
        (FINALIZED, [NO_POLICY, CRASHED], {}),
        (FINALIZED, [host("cp-1", startup_problems=(HARMLESS,))], {}),
        (FINALIZED, [host("cp-1", clock_offset=600.0)], {"PAWL-H005": False}),
        (FINALIZED, [host("cp-1", epoch=1 << 30)], {"PAWL-H010": False}),
        (FINALIZED, [host("cp-1", missing_tools=("tar",))], {"PAWL-H031": False}),
        (FINALIZED, [host("cp-1", awaits_reboot=True, can_run_watchdog=False)], {}),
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
    plan = build_plan(cluster, replace(PATCH, only=("control-plane",)))
    plan = replace(plan, kind="rollback", origin=origin)
    found = incident_findings(plan, edited(cluster.state(), *changes), cluster.config)
    assert {each.code: each.is_blocking for each in found} == expected


@pytest.mark.parametrize("kind", INCIDENTS)
@virtual
async def test_outage_causes_no_finding(kind: PlanKind) -> None:
    cluster = SimCluster(workers=1, workloads=False)
    plan = replace(build_plan(cluster, PATCH), kind=kind, origin=FINALIZED, findings=())
    assert list(incident_findings(plan, outage(cluster.state()), cluster.config)) == []


@virtual
async def test_finding_of_the_planner_is_not_repeated() -> None:
    cluster = SimCluster(workers=1, workloads=False)
    plan, state = replace(build_plan(cluster, PATCH), kind="rollback"), FULL(cluster.state())
    (found,) = incident_findings(plan, state, cluster.config)
    assert list(incident_findings(replace(plan, findings=(found,)), state, cluster.config)) == []


@pytest.mark.parametrize(
    ("exempt", "expected"),
    [
        (None, {"upgrade": True, "rollback": False, "repair": False, "rollback-repair": False}),
        (Exempt.RUNNING_CLUSTER, {"upgrade": True, "rollback": False}),
        (Exempt.CAN_WAIT, {"upgrade": True}),
    ],
)
@virtual
async def test_new_check_runs_for_every_kind_of_plan_unless_it_is_exempt(
    exempt: Exempt | None, expected: dict[str, bool]
) -> None:
    cluster = SimCluster(workers=1, workloads=False)
    plan, state, config = build_plan(cluster, PATCH), cluster.state(), cluster.config

    @check(exempt)
    def new_check(facts: Facts) -> Iterator[Finding]:
        yield finding(Code.TOOL_MISSING, "new check", "lacks a tool.")

    try:
        found = {"upgrade": checks.run(Facts(state, PATCH, config))}
        for kind in INCIDENTS:
            found[kind] = tuple(incident_findings(replace(plan, kind=kind), state, config))
    finally:
        del CHECKS[new_check]
    blocks = {k: f.is_blocking for k in found for f in found[k] if f.subject == "new check"}
    assert blocks == expected


@virtual
async def test_step_of_a_node_changes_its_host_under_another_name() -> None:
    cluster = SimCluster(workers=1, workloads=False)
    action = UpgradeNode(node="node-1", source="1.36.1", target="1.36.0")
    steps = (Step(id="node", phase="nodes", action=action),)
    plan = replace(build_plan(cluster, PATCH), kind="rollback", origin=FINALIZED, steps=steps)
    state = host("worker-1", disk_free={"/": 0})(cluster.state())
    state = replace(state, nodes=(replace(state.nodes[-1], name="node-1"),))
    assert Code.DISK_FULL in [each.code for each in incident_findings(plan, state, cluster.config)]
