"""Which components and machines a repair changes, and to which version."""

from functools import partial

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import RepairComponent, RepairMachine, StageBinaries
from pawl.core.model.binaries import Binaries
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProgress, GroupRole, Machine, Replacement
from pawl.core.model.plan import Target
from pawl.core.model.run_state import RunState
from pawl.core.model.upgrade_record import PreviousVersions, TemplateChange
from pawl.core.planning import repair
from pawl.core.planning.draft import Draft
from pawl.core.planning.rollback.progress import next_command
from pawl.core.rules.diagnosis import diagnose
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import API_SERVER as API
from pawl.simulator.cluster import SimCluster
from support.cluster_states import TAKEN_AT, cluster, config
from support.sim.groups import grouped
from support.sim.harness import build_plan, virtual
from support.sim.step_context import Edit, edit, edited, lose_members

SCHEDULER = "kube-scheduler"
STATE = cluster(stacked=True, control_plane_nodes=True, kubernetes="1.36.2", etcd="3.6.14")
BACK = Target(kubernetes="1.36.1", etcd="3.6.13", previous=PreviousVersions())
FORWARD = Target(kubernetes="1.36.3")
installed = partial(edit, edits.installed, "cp-1")


def crash(component: str, *numbers: int) -> Edit:
    """Make a component crash on these hosts, by default on cp-1."""

    def change(state: ClusterState) -> ClusterState:
        for host in (f"cp-{n}" for n in numbers or (1,)):
            if component == "etcd":
                state = edits.member(state, host, healthy=False)
            elif component == API:
                state = edits.api_server(state, host, ready=False)
            state = edits.controller(state, component, host, healthy=False)
            state = edits.installed(state, host, component, state="starting", restarts=2)
        return state

    return change


def cluster_version(version: str | None) -> Edit:
    return lambda s: replace(
        s, members=tuple(replace(m, cluster_version=version) for m in s.members)
    )


LOCAL_ETCD = installed(API, flags=("--etcd-servers=https://127.0.0.1:2379",))
LOCAL_API = edit(edits.host, "cp-2", api_server_urls={SCHEDULER: "https://127.0.0.1:6443"})
STOPPED = edit(edits.api_server_down, "cp-2")
FLOOR = edit(edits.api_server, "cp-2", min_compatibility_version="1.36")
FAILS_CHECK = edit(edits.balancer, "cp-1", check="down")
FLAPS = installed(API, restarts=2, since=TAKEN_AT - 30)
LACKS_FILE = edit(edits.host, "cp-1", missing={"/etc/policy.yaml": API})
API_BACK, ETCD_BACK = f"cp-1 {API} 1.36.1", "cp-1 etcd 3.6.13"


@pytest.mark.parametrize(
    ("target", "changes", "expected"),
    [
        (BACK, [], []),
        (BACK, [crash(API)], [API_BACK]),
        (BACK, [crash(API), LACKS_FILE], []),
        (BACK, [FLAPS, crash(API, 2)], [f"cp-2 {API} 1.36.1", API_BACK]),
        (BACK, [installed(SCHEDULER, restarts=2, since=TAKEN_AT - 30)], []),
        (BACK, [crash(API), installed(API, selected_version="")], []),
        (BACK, [crash(API), installed(API, pod=True)], [API_BACK]),
        (BACK, [crash(API), installed("kubelet", state="down")], [API_BACK]),
        (BACK, [crash(API), installed(API, pod=True), installed("kubelet", state="down")], []),
        (BACK, [crash(API, 1, 2), installed(API, selected_version="")], [f"cp-2 {API} 1.36.1"]),
        (BACK, [crash(API, 1, 2), installed(API, selected_version="1.36.1")],
         [f"cp-2 {API} 1.36.1"]),
        (replace(BACK, etcd="3.5.33"), [crash("etcd"), cluster_version("3.5.0")], []),
        (replace(BACK, etcd="3.5.33"),
         [crash("etcd"), cluster_version("3.5.0"), edit(edits.member, "cp-1", version=None)],
         ["cp-1 etcd 3.5.33"]),
        (replace(BACK, etcd="3.5.32"),
         [crash("etcd"), cluster_version("3.5.0"), installed("etcd", selected_version="3.5.33")],
         ["cp-1 etcd 3.5.32"]),
        (BACK, [STOPPED], []),
        (BACK, [STOPPED, crash(SCHEDULER, 2), LOCAL_API], []),
        (replace(BACK, etcd=""), [crash("etcd"), crash(API, 1, 2), LOCAL_ETCD],
         [f"cp-2 {API} 1.36.1"]),
        (BACK, [crash(API), STOPPED], [API_BACK, f"cp-2 {API} 1.36.1"]),
        (BACK, [crash("etcd"), crash(API), LOCAL_ETCD], [ETCD_BACK, f"cp-1 {API} 1.36.2"]),
        (replace(BACK, etcd=""), [crash("etcd"), crash(API), LOCAL_ETCD], []),
        (replace(BACK, kubernetes=""), [crash("etcd"), crash(API)], [ETCD_BACK]),
        (replace(BACK, kubernetes=""), [crash("etcd"), STOPPED], [ETCD_BACK, f"cp-2 {API} 1.36.2"]),
        (BACK, [crash(API, 1, 2, 3), crash(SCHEDULER, 3), installed(API, state="failed")],
         [API_BACK, f"cp-2 {API} 1.36.1", f"cp-3 {API} 1.36.1", f"cp-3 {SCHEDULER} 1.36.1"]),
        (replace(BACK, only=("nodes",)), [crash(API), crash("etcd", 2)], []),
        (replace(BACK, only=("controllers",)), [crash(API)], []),
        (replace(BACK, only=("controllers",)), [crash(SCHEDULER)], [f"cp-1 {SCHEDULER} 1.36.1"]),
        (replace(BACK, emulate=True), [crash(API)], []),
        (replace(BACK, emulate=True), [crash(SCHEDULER)], [f"cp-1 {SCHEDULER} 1.36.1"]),
        (replace(BACK, kubernetes="1.36.3"), [crash(API)], []),
        (replace(BACK, kubernetes="1.35.0"), [crash(API)], [f"cp-1 {API} 1.35.0"]),
        (replace(BACK, kubernetes="1.35.0"), [crash(API), FLOOR], []),
        (replace(BACK, etcd="3.5.33"), [crash("etcd")], []),
        (replace(BACK, etcd="3.5.33"), [crash("etcd"), edit(replace, members=())], []),
        (FORWARD, [crash(API)], [f"cp-1 {API} 1.36.3"]),
        (FORWARD, [crash(API), installed(API, restarts=1)], []),
        (FORWARD, [crash(API), installed(API, restarts=0, state="down")], []),
        (FORWARD, [crash(API), installed(API, restarts=0, state="up")], []),
        (FORWARD, [crash(API), installed(API, restarts=0, state="up"), FAILS_CHECK],
         [f"cp-1 {API} 1.36.3"]),
        (replace(FORWARD, kubernetes="1.37.0"), [crash(API)], []),
        (replace(FORWARD, kubernetes="1.36.1"), [crash(API)], []),
    ],
)  # fmt: skip
def test_repair_changes_only_what_is_down_and_can_start(
    target: Target, changes: list[Edit], expected: list[str]
) -> None:
    found = repair.find_repairs(edited(STATE, *changes), target)
    assert [f"{it.host} {it.component} {it.target}" for it in found] == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([], ""),
        ([STOPPED], ""),
        ([crash(API, 1, 2)], f"{API} 1.36.2 is in a crash loop on cp-1, cp-2"),
        ([crash(API), installed(API, state="down")], f"{API} 1.36.2 is not running on cp-1"),
        ([crash(API), LOCAL_ETCD, edit(edits.member, "cp-1", healthy=False)], ""),
    ],
)
def test_outage_is_described_by_its_cause(changes: list[Edit], expected: str) -> None:
    causes = diagnose(edited(STATE, *changes))
    assert "".join(cause.summary for cause in causes).removesuffix(".") == expected


def test_repair_leaves_out_the_skipped_hosts() -> None:
    assert repair.find_repairs(edited(STATE, *WORKER_CRASHES), BACK, {"worker-1"}) == []
    found = repair.find_repairs(crash(API, 1, 2)(STATE), BACK, skipped_hosts={"cp-1"})
    assert [it.host for it in found] == ["cp-2"]


@pytest.mark.parametrize(("release", "emulates"), [("1.36.1", "1.35"), ("1.35.0", "")])
def test_repair_does_not_finalize_an_upgrade(release: str, emulates: str) -> None:
    state = edits.emulation(crash(API)(STATE), "cp-1", API, "1.35")
    (action,) = repair.find_repairs(state, replace(BACK, kubernetes=release))
    assert action.emulate == emulates


UNKNOWN, OLD_PEER = cluster_version(None), installed("etcd", running_version="3.5.33")


@pytest.mark.parametrize(
    ("target", "changes", "reason"),
    [
        ("3.6.1", [UNKNOWN], None),
        ("3.5.33", [cluster_version("3.5.0")], None),
        ("3.5.33", [edit(edits.member, "cp-2", cluster_version="3.5.0")], "already 3.6"),
        ("3.5.33", [UNKNOWN], "is unknown"),
        ("3.5.33", [UNKNOWN, OLD_PEER, installed("etcd", since=TAKEN_AT - 60)], None),
        ("3.5.33", [UNKNOWN, OLD_PEER, installed("etcd", since=TAKEN_AT - 59)], "is unknown"),
        ("3.5.33", [UNKNOWN, OLD_PEER, installed("etcd", state="starting")], "is unknown"),
    ],
)
def test_older_etcd_starts_only_on_data_that_it_can_read(
    target: str, changes: list[Edit], reason: str | None
) -> None:
    found = old_binary_blocker(edited(STATE, *changes), "3.6.14", target)
    assert found is None if reason is None else reason in str(found)


REBOOTED = [
    edit(edits.node, "cp-1", ready=False),
    installed("kubelet", state="starting", restarts=2),
    installed(API, pod=True, state="down"),
]


@pytest.mark.parametrize(
    ("target", "changes", "is_repaired"),
    [
        (BACK, [], True),
        (replace(BACK, kubernetes="1.35.0"), [], True),
        (replace(BACK, kubernetes="1.34.0"), [], False),
        (replace(BACK, kubernetes="1.36.2"), [], False),
        (replace(BACK, kubernetes=""), [], False),
        (Target(kubernetes="1.36.1"), [], False),
        (replace(BACK, only=("control-plane",)), [], False),
        (replace(BACK, nodes=("cp-2",)), [], False),
        (BACK, [edit(replace, nodes=())], False),
        (BACK, [installed("kubelet", selected_version="")], False),
        (BACK, [edit(edits.node, "cp-1", ready=True)], False),
        (BACK, [installed(API, state="up")], False),
    ],
)
def test_kubelet_is_reverted_without_a_drain_only_if_its_static_pods_need_it(
    target: Target, changes: list[Edit], is_repaired: bool
) -> None:
    state = edited(STATE, *REBOOTED, *changes)
    draft = Draft(state, target, config(state), {})
    repair.add_kubelet_repairs(draft, repair.find_kubelet_repairs(state, target))
    steps = ["repair/stage/kubelet/cp-1", "repair/kubelet/cp-1"]
    assert [step.id for step in draft.steps] == (steps if is_repaired else [])


WORKER_CRASHES = [
    edit(edits.node, "worker-1", ready=False),
    edit(edits.installed, "worker-1", "kubelet", state="starting", restarts=2),
]


@pytest.mark.parametrize(
    ("target", "changes", "hosts"),
    [
        (BACK, WORKER_CRASHES, ["worker-1"]),
        (replace(BACK, nodes=("cp-2",)), WORKER_CRASHES, []),
        (BACK, [*WORKER_CRASHES, edit(edits.host, "worker-1", group="workers")], []),
        (BACK, [*WORKER_CRASHES, edit(edits.host, "worker-1", missing={"/a": "kubelet"})], []),
        (BACK, REBOOTED, []),
        (BACK, [*REBOOTED, crash(API, 1, 2, 3), edit(replace, nodes=())], ["cp-1"]),
    ],
)
def test_kubelet_is_repaired_over_ssh_on_a_worker_or_without_the_api(
    target: Target, changes: list[Edit], hosts: list[str]
) -> None:
    found = repair.find_repairs(edited(STATE, *changes), target)
    assert [it.host for it in found if it.component == "kubelet"] == hosts


@pytest.mark.parametrize(("broken", "position"), [((1,), 0), ((1, 2), 2)])
def test_upgrade_announces_its_repair_and_takes_a_snapshot_once_etcd_has_quorum(
    broken: tuple[int, ...], position: int
) -> None:
    state, target = crash("etcd", *broken)(STATE), Target(etcd="3.6.15")
    state = crash(API, 1, 2, 3)(state) if len(broken) > 1 else state
    draft, repairs = Draft(state, target, config(state), {}), repair.find_repairs(state, target)
    repair.add_repairs(draft, repairs)
    assert [i for i, step in enumerate(draft.steps) if "backup" in step.id] == [position]
    assert "skips the checks of an upgrade" in repair.warnings(state, repairs)[0].remedy


def test_host_without_a_node_does_not_prevent_the_repair_of_another_kubelet() -> None:
    state = edited(STATE, *REBOOTED)
    state = replace(state, api_servers=state.api_servers[::-1])
    state = replace(state, nodes=tuple(node for node in state.nodes if node.name != "cp-3"))
    assert [action.node for action in repair.find_kubelet_repairs(state, BACK)] == ["cp-1"]


def broken(role: GroupRole, *numbers: int) -> Edit:
    def change(state: ClusterState) -> ClusterState:
        for n in numbers:
            if role == "etcd":
                state = lose_members(state, *(f"etcd-{each}" for each in numbers))
            else:
                state = edits.api_server(state, f"cp-{n}", ready=False, version=None)
                state = edits.balancer(state, f"cp-{n}", check="down")
        return state

    return change


NO_API = broken("control-plane", 1, 2, 3)
UNHEALTHY = edit(edits.controller, SCHEDULER, "cp-2", healthy=False)
OUTDATED = edit(edits.machines, "control-plane", ["cp-3"], outdated=True)
UNCONFIRMED = edit(edits.balancer, "cp-3", check="unknown")
CLOSED = edit(edits.member, "etcd-2", healthy=False, endpoint="closed", is_connected=False)
DRAINED = edit(edits.balancer, "cp-2", admin="drain", check="unknown")
OLD_ETCD = edit(edits.member, "etcd-3", version="3.5.33")
ETCD_UPGRADE = TemplateChange(previous="3.5.33", installed="3.6.14")
RECORDED = replace(BACK, previous=PreviousVersions(templates={"etcd": ETCD_UPGRADE}))
REPLACING = GroupProgress(
    group="control-plane",
    known=("cp-1", "cp-2", "cp-3"),
    replacements=(Replacement(step="a", machine=Machine(id="cp-1", name="cp-1")),),
)


def in_groups() -> SimCluster:
    return grouped(kubernetes="1.36.2", etcd_version="3.6.14", elections=None)


@pytest.mark.parametrize(
    ("target", "changes", "expected"),
    [
        (BACK, [], []),
        (BACK, [broken("control-plane", 1, 2)], ["cp-1", "cp-2"]),
        (BACK, [UNHEALTHY], ["cp-2"]),
        (replace(BACK, kubernetes="1.36.2"), [UNHEALTHY], []),
        (replace(BACK, kubernetes="1.36.2"), [broken("control-plane", 1)], []),
        (replace(BACK, kubernetes="1.36.2"), [broken("control-plane", 3), OUTDATED], ["cp-3"]),
        (replace(BACK, kubernetes="1.34.0"), [UNHEALTHY], []),
        (replace(BACK, kubernetes=""), [UNHEALTHY], []),
        (replace(BACK, emulate=True), [UNHEALTHY], []),
        (replace(BACK, only=("nodes",)), [UNHEALTHY], []),
        (Target(kubernetes="1.36.1"), [UNHEALTHY], []),
        (BACK, [UNHEALTHY, edit(replace, progress=(REPLACING,))], []),
        (BACK, [NO_API], ["cp-1"]),
        (BACK, [NO_API, OUTDATED], ["cp-3"]),
        (BACK, [NO_API, UNCONFIRMED], []),
        (BACK, [broken("etcd", 2)], ["etcd-2"]),
        (BACK, [broken("etcd", 2), NO_API], ["cp-1"]),
        (BACK, [broken("etcd", 2, 3), NO_API], ["etcd-2"]),
        (replace(BACK, etcd="3.6.14"), [broken("etcd", 2)], []),
        (replace(BACK, etcd="3.5.33"), [broken("etcd", 2)], []),
        (replace(BACK, etcd="3.5.33"), [broken("etcd", 2, 3), NO_API, UNKNOWN], []),
        (replace(RECORDED, etcd="3.6.13"), [broken("etcd", 1, 2, 3), NO_API], []),
        (BACK, [broken("etcd", 2), edit(edits.member, "etcd-2", is_connected=True)], []),
        (replace(BACK, etcd="3.5.33"), [broken("etcd", 2), cluster_version("3.5.0")], ["etcd-2"]),
        (BACK, [broken("etcd", 2), UNHEALTHY], ["etcd-2", "cp-2"]),
        (replace(BACK, etcd="3.6.14"), [broken("etcd", 2), UNHEALTHY], ["cp-2"]),
        (replace(BACK, etcd="3.5.33"), [broken("etcd", 2), UNKNOWN, OLD_ETCD, UNHEALTHY], ["cp-2"]),
        (replace(BACK, kubernetes="1.36.3"), [UNHEALTHY], []),
        (replace(BACK, kubernetes="1.36.2"), [broken("control-plane", 2, 3), OUTDATED], []),
        (replace(BACK, etcd="3.6.14"), [broken("etcd", 2, 3), NO_API], []),
        (replace(BACK, etcd="3.4.16"), [broken("etcd", 2), cluster_version("3.4.0")], ["etcd-2"]),
        (replace(BACK, etcd="3.5.33"), [CLOSED, cluster_version("3.5.0")], []),
        (BACK, [UNHEALTHY, edit(edits.api_server, "cp-2", version="1.36.1")], []),
        (
            BACK,
            [
                NO_API,
                UNHEALTHY,
                DRAINED,
                edit(edits.machines, "control-plane", ["cp-2"], outdated=True),
            ],
            ["cp-1"],
        ),
        (replace(RECORDED, etcd="3.6.14"), [broken("etcd", 1, 2, 3), NO_API], []),
    ],
)
@virtual
async def test_repair_replaces_the_broken_machines_or_the_fewest_that_restore_the_api(
    target: Target, changes: list[Edit], expected: list[str]
) -> None:
    simulated = in_groups()
    draft = Draft(edited(simulated.state(), *changes), target, simulated.config, {})
    repair.add_machine_repairs(draft)
    assert [s.action.host for s in draft.steps if s.id.startswith("repair/")] == expected
    assert "PAWL-P008" not in [problem.code for problem in draft.problems]


@virtual
async def test_successor_must_join_the_cluster_of_the_surviving_etcd_member() -> None:
    simulated = in_groups()
    state = edited(simulated.state(), broken("etcd", 2, 3), NO_API)
    draft = Draft(edits.member(state, "etcd-2", cluster_id=""), BACK, simulated.config, {})
    repair.add_machine_repairs(draft)
    assert isinstance(action := draft.steps[-1].action, RepairMachine)
    assert action.etcd_cluster == state.members[0].cluster_id != ""


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([broken("control-plane", 1), edit(edits.api_server, "cp-2", version="1.36.1")], True),
        ([broken("etcd", 2)], False),
    ],
)
@virtual
async def test_group_can_be_repaired_while_any_api_server_is_newer(
    changes: list[Edit], expected: bool
) -> None:
    assert repair.can_repair(edited(in_groups().state(), *changes), BACK) is expected


@pytest.mark.parametrize(("kubelet", "problems"), [("1.37.0", 0), ("1.38.0", 1)])
@virtual
async def test_kubelet_that_only_its_node_reports_limits_the_repair(
    kubelet: str, problems: int
) -> None:
    simulated = in_groups()
    state = edits.node(UNHEALTHY(simulated.state()), "worker-1", kubelet=kubelet)
    draft = Draft(state, BACK, simulated.config, {})
    repair.add_machine_repairs(draft)
    assert len(draft.problems) == problems


@pytest.mark.parametrize(
    ("changes", "advice"),
    [
        ([], None),
        ([UNHEALTHY], f"{SCHEDULER} on cp-2 is not healthy."),
        ([NO_API], "All API servers are down."),
        ([NO_API, UNCONFIRMED], None),
        ([NO_API, UNHEALTHY], f"{SCHEDULER} on cp-2 is not healthy."),
        ([broken("control-plane", 1)], None),
    ],
)
@virtual
async def test_advice_names_a_rollback_that_would_repair_a_group(
    changes: list[Edit], advice: str | None
) -> None:
    before = grouped(kubernetes="1.36.1", etcd_version="3.6.14")
    plan, state = build_plan(before, FORWARD), edited(in_groups().state(), *changes)
    command = " To repair it with the previous version:\n    pawl rollback"
    assert next_command(plan, RunState(run="r"), state) == (advice and f"{advice}{command} r --yes")
    rollback = replace(plan, kind="rollback", target=replace(BACK, etcd=""))
    found = next_command(rollback, RunState(run="r"), state) or ""
    assert found.endswith(f"{command} --to 1.36.1 --yes") is repair.can_repair(state, BACK)
    assert next_command(plan, RunState(run="r"), UNHEALTHY(before.state())) is None
    assert next_command(plan, RunState(run="r"), broken("control-plane", 1)(before.state())) is None
    assert not repair.can_repair(broken("control-plane", 1)(before.state()), BACK)


@virtual
async def test_advice_needs_a_crash_loop_that_the_previous_version_would_end() -> None:
    plan = build_plan(SimCluster(kubernetes="1.36.1", etcd_version="3.6.14"), FORWARD)
    assert "pawl rollback r" in str(next_command(plan, RunState(run="r"), crash(API)(STATE)))
    outage = edited(STATE, NO_API, crash(API, 1, 2, 3))
    assert "is in a crash loop" in str(next_command(plan, RunState(run="r"), outage))
    assert next_command(plan, RunState(run="r"), edited(STATE, *REBOOTED, UNHEALTHY)) is None
    assert next_command(plan, RunState(run="r"), NO_API(STATE)) is None
    assert next_command(plan, RunState(run="r"), crash("etcd")(STATE)) is None
    assert next_command(plan, RunState(run="r"), UNHEALTHY(STATE)) is None
    assert repair.can_repair(edited(STATE, *REBOOTED), replace(BACK, only=("etcd",)))
    assert not repair.can_repair(crash(API)(STATE), replace(BACK, kubernetes=""))


@pytest.mark.parametrize(("has_members", "codes"), [(True, ["B022"]), (False, ["G017", "B022"])])
@virtual
async def test_deletion_without_the_api_needs_a_waiver_and_the_location_of_etcd(
    has_members: bool, codes: list[str]
) -> None:
    simulated = in_groups()
    state = NO_API(simulated.state())
    state = replace(state, groups=tuple(replace(g, identity="arn:1") for g in state.groups))
    draft = Draft(state, BACK, simulated.config, {})
    repair.add_machine_repairs(draft)
    plan = replace(build_plan(simulated, FORWARD), kind="repair", steps=tuple(draft.steps))
    found = repair.repair_blockers(state if has_members else replace(state, members=()), plan)
    assert [each.code.removeprefix("PAWL-") for each in found] == codes
    assert "from group arn:1 " in found[-1].message
    without_identity = tuple(replace(g, identity="") for g in state.groups)
    for unnamed in (STATE, replace(state, groups=without_identity)):
        assert "from group control-plane " in repair.repair_blockers(unnamed, plan)[-1].message
    assert (
        next_command(replace(plan, kind="rollback-repair", target=BACK), RunState(run="r"), state)
        is None
    )


def restart(component: str, source: str, target: str) -> RepairComponent:
    return RepairComponent(host="cp-1", component=component, source=source, target=target)


@pytest.mark.parametrize(
    ("repairs", "steps", "warnings"),
    [
        ([restart(API, "1.36.2", "1.36.2")], [f"repair/{API}/cp-1"], []),
        (
            [restart(API, "1.36.2", "1.36.1")],
            [f"repair/stage/{API}/cp-1", f"repair/{API}/cp-1"],
            [False],
        ),
        (
            [restart("etcd", "3.6.14", "3.6.14"), restart(API, "1.36.2", "1.35.0")],
            [
                "repair/etcd/cp-1",
                "control-plane/1.35.0/backup",
                f"repair/stage/{API}/cp-1",
                f"repair/{API}/cp-1",
            ],
            [True],
        ),
    ],
)
def test_only_an_older_minor_version_needs_a_snapshot_and_a_warning_about_the_nodes(
    repairs: list[RepairComponent], steps: list[str], warnings: list[bool]
) -> None:
    state = crash(API)(STATE)
    draft = Draft(state, BACK, config(state), {})
    repair.add_repairs(draft, repairs)
    assert [step.id for step in draft.steps] == steps
    assert [s.phase == "etcd" for s in draft.steps] == ["/etcd/" in step for step in steps]
    found = repair.warnings(state, repairs)
    assert ["version skew" in each.message for each in found] == warnings
    assert not any(each.is_blocking for each in found)


def test_any_repair_that_lowers_the_minor_version_counts() -> None:
    def replaces(source: str) -> RepairMachine:
        role: GroupRole = "control-plane"
        return RepairMachine(
            group=role, role=role, source=source, target="1.35.0", machine="a", host="cp-1"
        )

    assert repair.lowers_served_version(STATE, [replaces("1.36.0")])
    assert not repair.lowers_served_version(STATE, [replaces("1.35.1")])
    repairs = [restart(API, "1.36.2", version) for version in ("1.36.2", "1.35.0")]
    assert repair.lowers_served_version(STATE, repairs)


def test_staged_binary_is_still_checked_against_the_flags() -> None:
    files = {API: "0" * 64}
    state = installed(API, staged={"1.36.1": files})(STATE)
    action = StageBinaries(host="cp-1", component=API, version="1.36.1")
    binaries = (Binaries(component=API, version="1.36.1", files=files),)
    assert action.is_staged(state, binaries)
    draft = Draft(state, BACK, config(state), {}, binaries=binaries)
    repair.add_staging(draft, action)
    assert [step.action for step in draft.steps] == [action]
