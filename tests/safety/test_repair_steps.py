"""The checks with which a repair step notices that the cluster has changed since its plan."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import RepairComponent, RepairMachine
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts import edits, flags
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.groups import GroupProblem, GroupRole, Machine
from pawl.core.model.plan import Origin, Target
from pawl.core.model.settings.groups import TerraformGroupConfig
from pawl.core.rules.health import API_SERVER as API
from pawl.core.steps.groups.outage_repair import repair_machine
from pawl.core.steps.repair import repair_component
from pawl.simulator.cluster import SimCluster
from support.sim.groups import grouped
from support.sim.harness import virtual
from support.sim.step_context import (
    Edit,
    edit,
    edited,
    lose_members,
    perform_as,
    returning,
    show,
    step_context,
    use,
)

OLD = "1.36.0"
RESTART = RepairComponent(host="cp-2", component=API, source=OLD, target=OLD)
SKIPPED = f"Skipped, because {API} {OLD} works again on cp-2."


def small(**options: Any) -> SimCluster:
    return SimCluster(workers=1, elections=None, **options)


def starts(cluster: SimCluster) -> list[str]:
    return [change.target for change in cluster.world.changes if change.verb == "start"]


def with_short_timeouts(ctx: Context) -> None:
    config = ctx.ports.config
    timeouts = replace(config.policy.timeouts, machine_ready=3, apiserver_ready=10)
    use(ctx, config=replace(config, policy=replace(config.policy, timeouts=timeouts)))


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_component_that_fails_again_ends_the_repair(kubeadm: bool) -> None:
    cluster = small(kubeadm=kubeadm)
    async with step_context(cluster) as ctx:
        perform_as(ctx, RESTART)
        with_short_timeouts(ctx)
        cluster.world.crashing.add((f"{API}@cp-2", OLD))
        cluster.world.crash_loop(cluster.world.hosts["cp-2"], API)
        await ctx.sleep(15)
        with pytest.raises(StepFailed, match="did not become healthy either"):
            await repair_component(RESTART, ctx)
    # A kubelet that has never reached the API starts no new static pod until it restarts.
    again = ["cp-2/kubelet", f"cp-2/{API}"] if kubeadm else []
    assert starts(cluster) == [f"cp-2/{API}", *again]


@virtual
async def test_unreachable_load_balancer_does_not_stop_a_repair() -> None:
    cluster = small()
    async with step_context(cluster) as ctx:
        perform_as(ctx, RESTART)
        cluster.world.balancer_up = False
        assert await repair_component(RESTART, ctx) == SKIPPED
    assert starts(cluster) == []


@pytest.mark.parametrize(
    ("state", "by_pawl", "first"),
    [("down", True, "start"), ("down", False, "stop"), ("starting", True, "stop")],
)
@virtual
async def test_component_is_stopped_first_unless_pawl_has_already_stopped_it(
    state: str, by_pawl: bool, first: str
) -> None:
    cluster = small()
    async with step_context(cluster) as ctx:
        perform_as(ctx, RESTART)
        cluster.world.crash_loop(cluster.world.hosts["cp-2"], API)
        await ctx.sleep(15)
        found = edits.installed(await ctx.observe("cp-2"), "cp-2", API, state=state)
        show(ctx, edits.installed(found, "cp-2", API, stopped_by_pawl=by_pawl))
        stop, start = (returning(StepFailed(f"cannot {verb}")) for verb in ("stop", "start"))
        use(ctx, runtime=SimpleNamespace(stop=stop, start=start))
        with pytest.raises(StepFailed, match=f"cannot {first}"):
            await repair_component(RESTART, ctx)


@virtual
async def test_api_server_keeps_emulating_and_has_its_own_timeout() -> None:
    cluster, action = small(), replace(RESTART, emulate="1.35")
    async with step_context(cluster) as ctx:
        perform_as(ctx, action)
        with_short_timeouts(ctx)
        cluster.world.crash_loop(cluster.world.hosts["cp-2"], API)
        cluster.world.unready.add("cp-2")
        await ctx.sleep(15)
        with pytest.raises(StepFailed, match=" 10 s"):
            await repair_component(action, ctx)
        assert flags.emulated_minor(ctx.state.installed("cp-2", API).flags) == "1.35"


@virtual
async def test_etcd_member_that_completes_the_quorum_must_become_healthy() -> None:
    cluster = small(etcd_version="3.6.14")
    action = RepairComponent(host="etcd-2", component="etcd", source="3.6.14", target="3.6.14")
    async with step_context(cluster) as ctx:
        ctx.plan = replace(ctx.plan, kind="repair")
        perform_as(ctx, action, is_last=True)
        cluster.world.crashing.add(("etcd@etcd-3", "3.6.14"))
        for name in ("etcd-2", "etcd-3"):
            cluster.world.crash_loop(cluster.world.hosts[name], "etcd")
        cluster.world.etcd.stalled.add("etcd-2")
        await ctx.sleep(120)
        with pytest.raises(StepFailed, match="did not become healthy either"):
            await repair_component(action, ctx)


@pytest.mark.parametrize("is_last", [False, True])
@virtual
async def test_api_server_receives_traffic_and_the_last_step_records_the_rollback(
    is_last: bool,
) -> None:
    cluster = small()
    async with step_context(cluster) as ctx:
        perform_as(ctx, RESTART, is_last=is_last)
        ctx.plan = replace(ctx.plan, origin=Origin(from_minor="1.37"))
        cluster.world.balancer["cp-2"].admin = "maint"
        await ctx.observe_all()
        await repair_component(RESTART, ctx)
        is_recorded = any(name.endswith("1.37") for name in cluster.world.records)
    assert cluster.world.balancer["cp-2"].admin == "ready"
    assert is_recorded is is_last


@pytest.mark.parametrize(
    ("has_data", "is_planned", "target", "reason"),
    [
        (False, True, "3.6.14", "does not have its etcd data"),
        (False, False, "3.6.14", "does not have its etcd data"),
        (True, True, "3.5.33", "cluster version is already 3.6"),
    ],
)
@virtual
async def test_etcd_is_not_started_without_data_that_it_can_read(
    has_data: bool, is_planned: bool, target: str, reason: str
) -> None:
    cluster = small(etcd_version="3.6.14")
    action = RepairComponent(host="etcd-2", component="etcd", source="3.6.14", target=target)
    async with step_context(cluster) as ctx:
        host = cluster.world.hosts["etcd-2"]
        cluster.world.crash_loop(host, "etcd")
        host.disk_has_data = has_data
        if not is_planned:
            ctx.plan = replace(ctx.plan, source=replace(ctx.plan.source, disks={}))
        with pytest.raises(StepFailed, match=reason):
            await repair_component(action, ctx)
    assert cluster.world.changes == []


def outage(state: ClusterState, role: GroupRole) -> ClusterState:
    """Return the state with the API down because of the role, whose template has been reverted."""
    for n in (1, 2, 3):
        state = edits.api_server(state, f"cp-{n}", ready=False, version=None)
        state = edits.balancer(state, f"cp-{n}", check="down")
    if role == "etcd":
        state = lose_members(state, "etcd-1", "etcd-2")
    names = [host.name for host in state.hosts]
    return edits.machines(state, role, names, outdated=True)


class Driver:
    """Lists the group of the latest observation, and records the deletions that pass the gate."""

    def __init__(self, ctx: Context, name: str, cluster: SimCluster) -> None:
        self._ctx, self._name, self.cluster = ctx, name, cluster
        self.cached: object = None
        """An outdated listing, which the driver returns until it is asked for a fresh one."""
        self.deleted: list[str] = []
        self.before_gate: list[Edit] = []
        self.afterward: list[Edit] = []

    async def describe(self, *, fresh: bool = False) -> Any:
        self.cached = None if fresh else self.cached
        return self.cached or self._ctx.state.group(self._name)

    async def retire(self, machine: str, _name: str, gate: Any, *, shrink: bool) -> None:
        assert not shrink
        show(self._ctx, edited(self._ctx.state, *self.before_gate))
        await gate()
        self.deleted.append(machine)
        show(self._ctx, edited(self._ctx.state, *self.afterward))


@asynccontextmanager
async def repairing(role: GroupRole) -> AsyncIterator[tuple[Context, Driver, RepairMachine]]:
    cluster = grouped(elections=None, workloads=False, etcd_version="3.6.13")
    async with step_context(cluster, Target(kubernetes="1.36.1", etcd="3.6.14")) as ctx:
        group = ctx.state.group(role)
        assert group is not None
        old, is_etcd = group.machines[0], role == "etcd"
        action = RepairMachine(
            group=role,
            role=role,
            source="3.6.13" if is_etcd else OLD,
            target="3.6.14" if is_etcd else "1.36.1",
            machine=old.id,
            host=old.name,
            disk=old.disk,
            etcd_cluster=ctx.state.members[0].cluster_id,
        )
        driver = Driver(ctx, role, cluster)
        perform_as(ctx, action)
        with_short_timeouts(ctx)
        use(ctx, groups={role: driver})
        show(ctx, outage(ctx.state, role))
        yield ctx, driver, action


def group(role: GroupRole, **changes: object) -> Edit:
    return lambda s: replace(
        s, groups=tuple(replace(g, **changes) if g.role == role else g for g in s.groups)
    )


LAUNCHED = edit(edits.machines, "control-plane", ["cp-2"], outdated=False)
UNCONFIRMED = edit(edits.balancer, "cp-1", check="unknown")


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (LAUNCHED, "has just launched a machine"),
        (group("control-plane", size=4), "has just launched a machine"),
        (UNCONFIRMED, "no longer confirmed to be down"),
        (edit(edits.api_server, "cp-2", ready=True), "no longer confirmed to be down"),
        (edit(edits.balancer, "cp-1", admin="drain", check="unknown"), "no longer confirmed"),
        (edit(edits.installed, "cp-1", "etcd", pod=True), "would lose that member"),
    ],
)
@virtual
async def test_machine_is_kept_if_the_cluster_changes_before_the_gate(
    change: Edit, reason: str
) -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        driver.before_gate = [change]
        with pytest.raises(StepFailed, match=reason):
            await repair_machine(action, ctx)
        assert driver.deleted == []


@virtual
async def test_machine_that_is_the_endpoint_is_kept() -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        api = replace(ctx.ports.config.api, endpoint="https://198.18.2.1:6443")
        use(ctx, config=replace(ctx.ports.config, api=api))
        with pytest.raises(Interrupted, match="PAWL-G023"):
            await repair_machine(action, ctx)
        assert driver.deleted == []


@virtual
async def test_etcd_machine_is_kept_if_its_successor_could_not_read_the_data() -> None:
    async with repairing("etcd") as (ctx, driver, action):
        with pytest.raises(StepFailed, match="cluster version is already"):
            await repair_machine(replace(action, target="3.5.33"), ctx)
        assert driver.deleted == []


@pytest.mark.parametrize(
    ("afterward", "reason"),
    [
        ([], "no machine with 1.36.1 works .* replace any failed machine yourself"),
        ([edit(replace, groups=())], "no machine with 1.36.1 works"),
        ([LAUNCHED, edit(edits.api_server, "cp-2", version=OLD)], "cp-2 runs 1.36.0, not 1.36.1"),
        ([edit(edits.member, "etcd-1", cluster_id="other")], "has founded a new cluster"),
    ],
)
@virtual
async def test_repair_fails_without_a_correct_successor(afterward: list[Edit], reason: str) -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        driver.afterward = afterward
        with pytest.raises(StepFailed, match=reason) as raised:
            await repair_machine(action, ctx)
        assert not isinstance(raised.value, Temporary)
        assert driver.deleted == ["cp-1"]


@virtual
async def test_old_machine_is_no_successor_if_the_template_is_unknown() -> None:
    unknown = GroupProblem(kind="unknown-template", message="", remedy="")
    machines = (Machine(id="cp-1", name="cp-1"), Machine(id="cp-2", name="cp-2"))
    async with repairing("control-plane") as (ctx, driver, action):
        driver.afterward = [group("control-plane", problems=(unknown,), machines=machines)]
        with pytest.raises(StepFailed, match="replace any failed machine"):
            await repair_machine(action, ctx)


MANUAL: dict[str, Any] = {"publish": ()}
BY_VARIABLE = TerraformGroupConfig(directory=".", resource="aws_instance.a", variable="version")


def configure_group(ctx: Context, name: str, settings: dict[str, Any]) -> None:
    config = ctx.ports.config
    groups = (replace(g, **settings) if g.name == name else g for g in config.groups)
    use(ctx, config=replace(config, groups=tuple(groups)))


@pytest.mark.parametrize(
    ("settings", "outdated", "error", "reason"),
    [
        (MANUAL, [], Interrupted, "template"),
        ({}, [], StepFailed, "no machine with 1.36.1 works"),
        (
            MANUAL | {"terraform": BY_VARIABLE, "command": None},
            [],
            StepFailed,
            "no machine with 1.36.1 works",
        ),
        (MANUAL, ["cp-1"], StepFailed, "no machine with 1.36.1 works"),
    ],
)
@virtual
async def test_repair_pauses_until_the_operator_changes_a_template(
    settings: dict[str, Any], outdated: list[str], error: type[Exception], reason: str
) -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        configure_group(ctx, action.group, settings)
        perform_as(ctx, action, is_last=True)
        current = sorted({"cp-1", "cp-2", "cp-3"}.difference(outdated))
        show(ctx, edits.machines(ctx.state, action.group, current, outdated=False))
        with pytest.raises(error, match=reason):
            await repair_machine(action, ctx)
        assert driver.deleted == []


@pytest.mark.parametrize(("admin", "expected"), [("drain", ["cp-2"]), ("ready", []), (None, [])])
@virtual
async def test_successor_is_enabled_early_if_only_the_load_balancer_can_reach_it(
    admin: str | None, expected: list[str]
) -> None:
    enabled = set()

    async def enable(name: str, _epoch: int) -> None:
        enabled.add(name)

    async with repairing("control-plane") as (ctx, _, action):
        config, balancer = ctx.ports.config, SimpleNamespace(enable=enable)
        config = replace(config, api=replace(config.api, direct=False))
        use(ctx, config=config, balancer=balancer if admin else None)
        perform_as(ctx, action, is_last=True)
        show(ctx, edits.balancer(LAUNCHED(ctx.state), "cp-2", admin=admin))
        with pytest.raises(StepFailed, match="replace cp-2 yourself"):
            await repair_machine(action, ctx)
    assert sorted(enabled) == expected


@virtual
async def test_node_of_the_deleted_machine_is_removed_once_the_api_is_back() -> None:
    deleted = []

    async def delete_node(name: str) -> None:
        deleted.append(name)

    async with repairing("control-plane") as (ctx, driver, action):
        lost = Node(name="ip-1", instance_id=action.machine, is_lost=True)
        reused = Node(name=action.machine, host="cp-2", is_lost=True)
        nodes = (lost, reused, replace(lost, name="ip-3", instance_id="cp-3"))
        driver.afterward = [LAUNCHED, edit(replace, nodes=nodes)]
        vars(ctx.ports.kube)["delete_node"] = delete_node
        use(ctx, balancer=None)
        assert "cp-2 of group control-plane runs 1.36.1" in await repair_machine(action, ctx)
    assert deleted == ["ip-1"]


@virtual
async def test_etcd_successor_completes_its_step_before_there_is_a_quorum() -> None:
    async with repairing("etcd") as (ctx, driver, action):
        driver.afterward = [edit(edits.machines, "etcd", [action.host], id="new", outdated=False)]
        assert await repair_machine(action, ctx) == "machine etcd-1 of group etcd runs 3.6.14."
        assert driver.deleted == [action.machine]


@virtual
async def test_deletion_that_the_driver_began_is_completed_without_further_evidence() -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        driver.cached = ctx.state.group(action.group)
        show(ctx, UNCONFIRMED(edits.machines(ctx.state, action.group, ["cp-1"], terminating=True)))
        driver.afterward = [LAUNCHED, edit(edits.api_server, "cp-2", version=OLD)]
        with pytest.raises(StepFailed, match="cp-2 runs"):
            await repair_machine(action, ctx)
        assert driver.deleted == ["cp-1"]


@virtual
async def test_etcd_successor_must_have_the_data_directory_of_the_old_machine() -> None:
    async with repairing("etcd") as (ctx, driver, action):
        vars(ctx.ports.hosts)["file_identity"] = returning("1.100", "2.200")
        vars(driver)["stop"] = returning(True)
        driver.afterward = [edit(edits.machines, "etcd", [action.host], id="new", outdated=False)]
        with pytest.raises(StepFailed, match="came back with another data disk"):
            await repair_machine(action, ctx)


@virtual
async def test_run_can_pause_while_the_last_step_waits_for_the_api() -> None:
    async with repairing("etcd") as (ctx, driver, action):
        perform_as(ctx, action, is_last=True)
        healthy = edit(edits.member, action.host, healthy=True, version=action.target)
        successor = edit(edits.machines, "etcd", [action.host], id="new", outdated=False)
        driver.afterward = [successor, healthy]
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(pause_after, ctx, 1.0)
            with pytest.raises(Interrupted):
                await repair_machine(action, ctx)


async def pause_after(ctx: Context, seconds: float) -> None:
    await anyio.sleep(seconds)
    ctx.pause("tested", "the operator")


@virtual
async def test_changes_that_no_host_can_fence_try_to_renew_the_lease() -> None:
    on_hosts, added = set(), []

    async def check(*, on_host: bool) -> None:
        on_hosts.add(on_host)

    async def add(name: str, _address: str, _epoch: int) -> None:
        added.append(name)

    async with repairing("control-plane") as (ctx, driver, action):
        config, balancer = ctx.ports.config, SimpleNamespace(add=add, members=returning(()))
        use(ctx, config=replace(config, api=replace(config.api, direct=False)), balancer=balancer)
        perform_as(ctx, action, is_last=True)
        vars(ctx.fence)["check"] = check
        show(ctx, edited(ctx.state, *(edit(edits.host, f"cp-{n}", ssh=True) for n in (1, 2))))
        driver.afterward = [LAUNCHED, edit(replace, balancer=())]
        with pytest.raises(StepFailed, match="replace cp-2 yourself"):
            await repair_machine(action, ctx)
        assert (driver.deleted, added[0], on_hosts) == (["cp-1"], "cp-2", {False})


SERVES = edit(edits.api_server, "cp-2", ready=True, version="1.36.1")
ALL_CURRENT = edit(edits.machines, "control-plane", ["cp-1", "cp-2", "cp-3"], outdated=False)
GONE = edit(edits.machines, "control-plane", ["cp-1"], terminating=True)


@pytest.mark.parametrize(
    ("changes", "result", "deleted"),
    [
        ([SERVES], "cp-1 was kept", []),
        ([SERVES, ALL_CURRENT], "machine cp-2 of group", []),
        ([SERVES, GONE], "machine cp-2 of group", ["cp-1"]),
    ],
)
@virtual
async def test_one_ready_api_server_ends_the_repair(
    changes: list[Edit], result: str, deleted: list[str]
) -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        action = replace(action, disk="old")  # Only an etcd machine must keep its disk.
        configure_group(ctx, action.group, MANUAL)
        perform_as(ctx, action, is_last=True)
        use(ctx, balancer=None)
        driver.afterward = [LAUNCHED]
        disks = edit(edits.machines, action.group, ["cp-2"], disk="new")
        show(ctx, edited(ctx.state, disks, *changes))
        assert result in await repair_machine(action, ctx)
        assert driver.deleted == deleted


@pytest.mark.parametrize(
    ("role", "change"),
    [
        ("etcd", edit(edits.machines, "etcd", ["etcd-3"], outdated=False)),
        ("control-plane", group("control-plane", size=4)),
    ],
)
@virtual
async def test_machine_that_keeps_its_name_has_no_other_successor(
    role: GroupRole, change: Edit
) -> None:
    async with repairing(role) as (ctx, driver, action):
        action = replace(action, machine="i-1")
        show(ctx, change(edits.machines(ctx.state, role, [action.host], id="i-1")))
        with pytest.raises(StepFailed, match="no machine with"):
            await repair_machine(action, ctx)
        assert driver.deleted == ["i-1"]


@pytest.mark.parametrize(
    ("changes", "deleted"),
    [([], ["cp-1"]), ([SERVES], []), ([edit(edits.api_server, "cp-1", version=OLD)], [])],
)
@virtual
async def test_machine_that_an_earlier_attempt_shut_down_only_has_to_be_silent(
    changes: list[Edit], deleted: list[str]
) -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        ctx.reach("retiring")
        driver.before_gate = [UNCONFIRMED, *changes]
        with pytest.raises(StepFailed):
            await repair_machine(action, ctx)
        assert driver.deleted == deleted


@pytest.mark.parametrize(
    ("role", "is_direct", "address"),
    [
        ("control-plane", True, "10.0.0.9"),
        ("control-plane", False, ""),
        ("etcd", False, "10.0.0.9"),
    ],
)
@virtual
async def test_other_successors_are_not_added_to_the_load_balancer_early(
    role: GroupRole, is_direct: bool, address: str
) -> None:
    async with repairing(role) as (ctx, driver, action):
        config, balancer = ctx.ports.config, SimpleNamespace()  # Any call fails the test.
        config = replace(config, api=replace(config.api, direct=is_direct))
        use(ctx, config=config, balancer=balancer)
        perform_as(ctx, action, is_last=True)
        new = edit(edits.machines, role, [action.host], id="new", outdated=False, address=address)
        driver.afterward = [new, edit(replace, balancer=())]
        with pytest.raises(StepFailed, match="no machine with"):
            await repair_machine(action, ctx)


ETCD_RESTART = RepairComponent(host="etcd-2", component="etcd", source="3.6.14", target="3.6.14")


def start_shows(ctx: Context, state: ClusterState) -> None:
    """Make the start of a component end in this state."""

    async def start(*_: object, **__: object) -> None:
        show(ctx, state)

    use(ctx, runtime=SimpleNamespace(start=start, set_flags=returning(None)))


@virtual
async def test_etcd_member_that_cannot_have_a_quorum_yet_only_has_to_run() -> None:
    async with step_context(small(etcd_version="3.6.14")) as ctx:
        state = lose_members(edits.etcd_down(ctx.state, "etcd-1"), "etcd-1", "etcd-3")
        state = replace(
            state, api_servers=tuple(replace(a, ready=False) for a in state.api_servers)
        )
        state = edits.installed(state, "etcd-3", "etcd", since=state.taken_at - 600)
        start_shows(ctx, edits.member(state, "etcd-2", healthy=False))
        show(ctx, edits.etcd_down(state, "etcd-2"))
        assert await repair_component(ETCD_RESTART, ctx) == "etcd on etcd-2 runs 3.6.14."


@virtual
async def test_etcd_is_not_started_on_another_disk() -> None:
    async with step_context(small(etcd_version="3.6.14")) as ctx:
        show(ctx, edits.host(edits.etcd_down(ctx.state, "etcd-2"), "etcd-2", etcd_data="other"))
        with pytest.raises(StepFailed, match="does not have its etcd data"):
            await repair_component(ETCD_RESTART, ctx)


@virtual
async def test_kubelet_is_not_restarted_if_that_would_change_its_version() -> None:
    async with step_context(small(kubeadm=True)) as ctx:
        with_short_timeouts(ctx)
        state = edits.installed(ctx.state, "cp-2", "kubelet", selected_version="1.36.1")
        start_shows(ctx, edits.api_server(state, "cp-2", ready=False))
        show(ctx, edits.api_server_down(state, "cp-2"))
        with pytest.raises(StepFailed, match="did not become healthy either"):
            await repair_component(RESTART, ctx)


NEW = "1.36.1"
ROLL_BACK = RepairComponent(host="cp-2", component=API, source=NEW, target=OLD)
KUBELET = replace(ROLL_BACK, component="kubelet")


@asynccontextmanager
async def repair_step(cluster: SimCluster, action: RepairComponent) -> AsyncIterator[Context]:
    """Yield the context of a repair whose plan approves only the target version."""
    async with step_context(cluster, Target(kubernetes="1.36.2")) as ctx:
        name, version = action.component, action.target
        row = Binaries(component=name, version=version, files=cluster.world.release(name, version))
        ctx.plan = replace(ctx.plan, kind="rollback-repair", binaries=(row,))
        perform_as(ctx, action)
        yield ctx


def crash(cluster: SimCluster, component: str, *versions: str) -> None:
    cluster.world.crashing.update((f"{component}@cp-2", version) for version in versions)
    cluster.world.crash_loop(cluster.world.hosts["cp-2"], component)


@virtual
async def test_failed_restore_is_reported() -> None:
    def fail(_: object) -> None:
        raise StepFailed("the disk is full")

    cluster = small(kubernetes=NEW)
    async with repair_step(cluster, ROLL_BACK) as ctx:
        crash(cluster, API, OLD, NEW)
        cluster.world.on("before", "switch", f"cp-2/{API} to {NEW}", fail)
        await ctx.sleep(15)
        with pytest.raises(StepFailed, match=f"could not restore {API} {NEW} on cp-2: the disk"):
            await repair_component(ROLL_BACK, ctx)


@virtual
async def test_failed_repair_restores_the_version_and_its_emulation() -> None:
    cluster = small(kubernetes=NEW)
    host = cluster.world.hosts["cp-2"]
    async with repair_step(cluster, ROLL_BACK) as ctx:
        host.flags[API] = before = flags.with_emulation(host.flags[API], "1.35")
        crash(cluster, API, OLD, NEW)
        await ctx.sleep(15)
        with pytest.raises(StepFailed, match="probably not the cause"):
            await repair_component(ROLL_BACK, ctx)
        assert (host.current[API], host.flags[API]) == (NEW, before)
        cluster.world.crashing.clear()
        assert "Skipped" in await repair_component(ROLL_BACK, ctx)
        assert host.units[API].version == NEW


@virtual
async def test_kubelet_that_could_not_start_again_is_not_restarted() -> None:
    cluster = small(kubernetes=NEW, kubeadm=True)
    async with repair_step(cluster, ROLL_BACK) as ctx:
        cluster.world.hosts["cp-2"].missing["/var/lib/kubelet/config.yaml"] = "kubelet"
        crash(cluster, API, OLD, NEW)
        await ctx.sleep(15)
        with pytest.raises(StepFailed, match=r"restart of the kubelet is unsafe.*config\.yaml"):
            await repair_component(ROLL_BACK, ctx)
    assert "cp-2/kubelet" not in starts(cluster)


@pytest.mark.parametrize("is_last", [False, True])
@virtual
async def test_unstable_api_server_is_drained_and_the_last_one_is_kept(is_last: bool) -> None:
    cluster = small(kubernetes=NEW)
    world = cluster.world
    async with repair_step(cluster, ROLL_BACK) as ctx:
        unit = world.hosts["cp-2"].units[API]
        unit.restarts, unit.since = 3, world.now
        world.unready.update(["cp-1", "cp-3"] if is_last else [])
        note = await repair_component(ROLL_BACK, ctx)
    assert (note.startswith("Skipped"), unit.version) == (is_last, NEW if is_last else OLD)
    assert (world.violations, world.balancer["cp-2"].admin) == ([], "ready")


@virtual
async def test_unstable_etcd_member_takes_its_api_server_out_of_service() -> None:
    cluster = small(kubernetes=NEW, kubeadm=True, etcd_version="3.6.14")
    action = RepairComponent(host="cp-2", component="etcd", source="3.6.14", target="3.6.13")
    world, admin = cluster.world, []
    async with repair_step(cluster, action) as ctx:
        unit = world.hosts["cp-2"].units["etcd"]
        unit.restarts, unit.since = 3, world.now
        world.on(
            "before", "stop", "cp-2/etcd", lambda _: admin.append(world.balancer["cp-2"].admin)
        )
        await repair_component(action, ctx)
    assert admin[0] != "ready"
    assert (unit.version, world.balancer["cp-2"].admin) == ("3.6.13", "ready")


@pytest.mark.parametrize("release", [OLD, "1.35.0"])
@pytest.mark.parametrize("has_etcd", [False, True])
@virtual
async def test_kubelet_is_repaired_without_the_api(release: str, has_etcd: bool) -> None:
    cluster, action = small(kubernetes=NEW, kubeadm=True), replace(KUBELET, target=release)
    world = cluster.world
    async with repair_step(cluster, action) as ctx:
        world.unready.update(("cp-1", "cp-2", "cp-3"))
        crash(cluster, "kubelet", NEW)
        if not has_etcd:
            world.stop(world.hosts["cp-2"], "etcd")
        await ctx.sleep(15)
        assert await repair_component(action, ctx) == f"kubelet on cp-2 runs {release}."
        assert world.runs("cp-2", "etcd") is has_etcd


@virtual
async def test_kubelet_is_kept_while_the_quorum_needs_the_member_that_it_would_restart() -> None:
    cluster, action = small(kubernetes=NEW, kubeadm=True), replace(KUBELET, target="1.35.0")
    async with repair_step(cluster, action) as ctx:
        cluster.world.crash_loop(cluster.world.hosts["cp-3"], "etcd")
        crash(cluster, "kubelet", NEW)
        await ctx.sleep(15)
        with pytest.raises(StepFailed, match="the quorum depends on it"):
            await repair_component(action, ctx)
    assert starts(cluster) == []


@virtual
async def test_machine_is_kept_while_another_rollout_changes_its_group() -> None:
    active = GroupProblem(kind="rollout-active", message="A refresh is running.", remedy="")
    async with repairing("control-plane") as (ctx, driver, action):
        show(ctx, group("control-plane", problems=(active,))(ctx.state))
        with pytest.raises(StepFailed, match="A refresh is running"):
            await repair_machine(action, ctx)
        assert driver.deleted == []


@virtual
async def test_deletion_uses_the_published_template_and_is_recorded_before_the_wait() -> None:
    selected = []
    async with repairing("control-plane") as (ctx, driver, action):
        perform_as(ctx, action, is_last=True)
        use(ctx, templates=SimpleNamespace(select=lambda *choice: selected.append(choice)))
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(pause_after, ctx, 1.0)
            with pytest.raises(Interrupted):
                await repair_machine(action, ctx)
        assert (selected, driver.deleted) == ([(action.group, action.target)], [action.machine])
        assert ctx.has_reached("retiring")
        assert "has no working machine" in repr(driver.cluster.journal.entries)


@virtual
async def test_new_api_server_receives_traffic_and_the_last_step_records_the_rollback() -> None:
    async with repairing("control-plane") as (ctx, driver, action):
        perform_as(ctx, action, is_last=True)
        ctx.plan = replace(ctx.plan, origin=Origin(from_minor="1.37"))
        serving = edit(edits.api_server, "cp-2", ready=True, version=action.target)
        driver.afterward = [LAUNCHED, serving, edit(replace, balancer=())]
        add = returning(StepFailed("cannot add cp-2"))
        use(ctx, balancer=SimpleNamespace(members=returning(()), add=add))
        with pytest.raises(StepFailed, match="cannot add cp-2"):
            await repair_machine(action, ctx)

        use(ctx, balancer=None)
        await repair_machine(action, ctx)
        assert any(name.endswith("1.37") for name in driver.cluster.world.records)
