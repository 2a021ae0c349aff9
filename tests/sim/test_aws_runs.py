"""Whole runs on a simulated AWS: its delays, hooks, refusals, and answers that are behind."""

from __future__ import annotations

import runpy

import anyio
import msgspec
import pytest

from pawl.core.engine.effects import Effect
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import Aborted, EffectDone, EffectIntended, StepDone
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.ports.machines import MachineImage
from pawl.core.scheduling import predict
from pawl.infra.aws.api import classify_error
from pawl.infra.aws.groups import INTERFERING_PROCESSES
from pawl.infra.aws.machines import AwsMachines
from support.paths import ROOT
from support.sim.aws import (
    BOOT,
    DEREGISTRATION_LAG_SECONDS,
    LAUNCH,
    REGISTRATION_LAG_SECONDS,
    Answer,
    AwsCluster,
    SimArrivals,
    SimGroup,
)
from support.sim.harness import (
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    drive,
    pause,
    plan_with_drain_forecast,
    planned,
    resume,
    versions,
    virtual,
)

API = Target(kubernetes="1.37.0", only=("control-plane",))
NODES = Target(kubernetes="1.37.0", only=("control-plane", "nodes"), node_strategy="replace")
REPLACED = Target(kubernetes="1.37.0", only=("control-plane",), control_plane_strategy="replace")


async def settled(cluster: AwsCluster, name: str) -> SimGroup:
    """The group once AWS has ended what it was told to."""
    await anyio.sleep(60.0)
    cluster.world.advance()
    return cluster.aws.groups[name]


def plan_checksums(plan: Plan, *components: str) -> dict[str, str]:
    """Return the tags that must hold the plan's checksums of these components at 1.37.0."""
    tags = {
        f"pawl:sha256:1.37.0:{row.component}:{file}": sha256
        for row in plan.binaries
        if row.version == "1.37.0" and row.component in components
        for file, sha256 in row.files.items()
    }
    assert tags
    return tags


@virtual
async def test_an_api_server_serves_until_the_balancer_has_stopped_sending() -> None:
    """The balancer sends for 170 s after it calls a target `draining`; stopping one before is a
    violation of the simulated world."""
    cluster = AwsCluster(workers=1)
    plan = planned(cluster, API)
    begun = cluster.world.now
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert versions(cluster)["kube-apiserver"] == {"1.37.0"}
    done = [e.effect for e in cluster.journal.events("run-1") if isinstance(e, EffectDone)]
    assert done.count("drain-balancer") == 6  # each server twice: emulating, and proper
    predicted = predict.wall_seconds(plan.steps)
    assert predicted > 6 * 400
    assert cluster.world.now - begun < 1.3 * predicted


@pytest.mark.parametrize("keeps_clients", [False, True])
def test_pods_that_connect_past_the_balancer_do_not_count(keeps_clients: bool) -> None:
    """But where its connections bear their clients' addresses, nobody can tell them from pods'."""

    @virtual
    async def go() -> None:
        cluster = AwsCluster()
        cluster.aws.keeps_clients = keeps_clients
        balancer = cluster.session().balancer
        assert balancer is not None
        await balancer.drain("cp-1", 1)
        await anyio.sleep(DEREGISTRATION_LAG_SECONDS / 2)
        seen = await balancer.connection_count("cp-1")
        await anyio.sleep(DEREGISTRATION_LAG_SECONDS)
        last = await balancer.connection_count("cp-1")
        assert seen != last, "it went on sending"
        await anyio.sleep(30.0)
        assert (await balancer.connection_count("cp-1") == last) is not keeps_clients

    go()


@virtual
async def test_groups_replace_their_machines_and_go_on_as_before() -> None:
    cluster = AwsCluster(refuses=0.02)
    cluster.aws.groups["web"].suspended.add("AZRebalance")  # by somebody else
    cluster.aws.groups["web"].hook = 45.0
    plan = plan_with_drain_forecast(cluster, NODES)
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    group = await settled(cluster, "web")
    assert (group.desired, len(group.lifecycles)) == (3, 3)
    assert group.suspended == {"AZRebalance"}
    assert group.tags == {
        "pawl:kubernetes": "1.37.0",
        "pawl:epoch": group.tags["pawl:epoch"],
        **plan_checksums(plan, "kubelet", "kube-proxy"),
    }
    born = [tags for tags in cluster.aws.tags.values() if tags["pawl:kubernetes"] == "1.37.0"]
    assert born
    assert all(plan_checksums(plan, "kubelet").items() <= tags.items() for tags in born)
    assert "The group web resumes InstanceRefresh, AlarmNotification, " in ended.why


@virtual
async def test_api_servers_are_replaced_one_by_one() -> None:
    cluster = AwsCluster()
    ended = await drive(cluster, planned(cluster, REPLACED))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert versions(cluster)["kube-apiserver"] == {"1.37.0"}
    group = await settled(cluster, "api")
    assert (len(group.lifecycles), group.suspended) == (3, set())


@virtual
async def test_a_group_ends_no_api_server_for_being_out_of_the_balancer() -> None:
    cluster = AwsCluster(workers=1)
    api = cluster.aws.groups["api"]
    api.checked = "ELB"
    ended = await drive(cluster, planned(cluster, API))
    assert (ended.outcome, cluster.world.violations) == ("failed", []), ended.why
    assert "set its health_check_type to" in ended.why
    assert all(cluster.world.api_ready(name) for name in api.lifecycles)

    cluster = AwsCluster(workers=1)
    cluster.aws.groups["api"].checked = "ELB"
    ended = await drive(cluster, planned(cluster, REPLACED))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert (await settled(cluster, "api")).suspended == set()


@virtual
async def test_machines_of_a_patch_release_emulate_no_older_minor() -> None:
    """Those that they replace were born emulating one, and have been proper since."""
    cluster = AwsCluster(workers=1)
    patch = msgspec.structs.replace(REPLACED, kubernetes="1.37.1")
    for run, target in (("run-1", REPLACED), ("run-2", patch)):
        ended = await drive(cluster, planned(cluster, target), run=run)
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    await settled(cluster, "api")
    assert versions(cluster)["kube-apiserver"] == {"1.37.1"}
    assert versions(cluster)["emulates"] == {"1.37"}


@virtual
async def test_a_crash_around_every_effect_makes_no_second_machine() -> None:
    cluster, hook, crashes = AwsCluster(workers=2), CrashAtEachEffect(), 0
    plan = plan_with_drain_forecast(cluster, NODES)
    while True:
        try:
            ended = await drive(cluster, plan, hook=hook, holder=f"process-{crashes}")
            break
        except Crash:
            crashes += 1
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert crashes > 30
    group = await settled(cluster, "web")
    assert (group.desired, len(group.lifecycles), group.suspended) == (2, 2, set())
    assert {b.admin for b in await cluster.session().balancer.members()} == {"ready"}


@virtual
async def test_a_group_makes_the_new_release_though_aws_was_busy_at_the_end() -> None:
    """AWS takes no call for 3 s after each machine that it was told to end."""
    cluster = AwsCluster(workers=2)
    answer, busy = cluster.aws.answer, 0.0

    def throttled(service: str, operation: str, arguments: Answer) -> Answer:
        nonlocal busy
        if cluster.world.now < busy:
            raise classify_error(service, operation, "Throttling", "Rate exceeded")
        if operation.startswith("terminate"):
            busy = cluster.world.now + 3.0
        return answer(service, operation, arguments)

    cluster.aws.answer = throttled  # type: ignore[method-assign]
    ended = await drive(cluster, plan_with_drain_forecast(cluster, NODES))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert (await settled(cluster, "web")).tags["pawl:kubernetes"] == "1.37.0"


@virtual
async def test_what_was_upgraded_in_place_is_made_so_from_now_on() -> None:
    """A machine that the group makes in place of a failed one would run the old release."""
    cluster = AwsCluster(workers=1)
    for group in cluster.aws.groups.values():
        group.tags["pawl:kubernetes"] = "1.36.0"
        group.tags["pawl:sha256:1.36.0:x:x"] = "old"
    plan = planned(cluster, API)
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert "The group api now launches machines with 1.37.0." in ended.why
    made = {name: g.tags["pawl:kubernetes"] for name, g in cluster.aws.groups.items()}
    assert made == {"api": "1.37.0", "web": "1.36.0"}
    pinned = {
        name: {key: value for key, value in group.tags.items() if key.startswith("pawl:sha256:")}
        for name, group in cluster.aws.groups.items()
    }
    assert pinned == {
        "api": plan_checksums(plan, *CONTROL_PLANE),
        "web": {"pawl:sha256:1.36.0:x:x": "old"},
    }


@virtual
async def test_an_abort_gives_back_what_a_killed_run_has_suspended() -> None:
    cluster = AwsCluster()
    plan = plan_with_drain_forecast(cluster, NODES)

    class Killed(EffectRecorder):
        async def after(self, effect: object) -> None:
            if getattr(effect, "name", "") == "add-machine":
                raise Crash

    with pytest.raises(Crash):
        await drive(cluster, plan, hook=Killed())
    group = cluster.aws.groups["web"]
    assert group.suspended == {*INTERFERING_PROCESSES}
    group.refresh = "InProgress"
    cluster.journal.append(Aborted(at=0.0, run="run-1", why="lunch.", by="test"))
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("aborted", []), ended.why
    assert group.suspended == set()
    assert f"The group web resumes {', '.join(INTERFERING_PROCESSES)}." in ended.why
    assert "terminated without a drain by an instance refresh of the group web" in ended.why


@virtual
async def test_a_group_follows_its_load_while_a_run_is_paused() -> None:
    """Else it would have the size of last night all day, where the run goes on in the next one."""
    cluster = AwsCluster()
    plan, group = plan_with_drain_forecast(cluster, NODES), cluster.aws.groups["web"]

    class Pausing(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "remove-machine":
                assert group.suspended == {*INTERFERING_PROCESSES}
                pause(cluster)

    ended = await drive(cluster, plan, hook=Pausing())
    assert ended.outcome == "paused", ended.why
    assert "The group web resumes AlarmNotification, ScheduledActions." in ended.why
    assert group.suspended == {"AZRebalance", "InstanceRefresh"}
    resume(cluster)
    ended = await drive(cluster, plan, hook=EffectRecorder())
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert group.suspended == set()


@virtual
async def test_a_node_that_joined_meanwhile_is_told_to_be_old() -> None:
    """AWS makes another one in place of a machine that fails, from the oldest release."""
    cluster = AwsCluster(workers=2)
    group = cluster.aws.groups["web"]
    group.most = 4

    class Fails(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "add-machine" and group.desired == 3:
                group.desired = 4
                cluster.aws._launch("web")

    ended = await drive(cluster, plan_with_drain_forecast(cluster, NODES), hook=Fails())
    assert ended.outcome == "done", ended.why
    *_, landed = (e for e in cluster.journal.events("run-1") if isinstance(e, StepDone))
    (made,) = (name for name in group.lifecycles if name.startswith("i-"))
    assert (
        f"An older kubelet runs on {made}, which joined during the run. Create a new plan."
        in landed.note
    )


@virtual
async def test_no_step_begins_while_aws_replaces_machines_itself() -> None:
    cluster = AwsCluster()
    plan, group = plan_with_drain_forecast(cluster, NODES), cluster.aws.groups["web"]

    class Refreshed(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "add-machine":
                group.refresh = "Pending"

    ended = await drive(cluster, plan, hook=Refreshed())
    assert ended.outcome == "failed"
    cancel = "aws autoscaling cancel-instance-refresh --auto-scaling-group-name web"
    assert f"replaced by an instance refresh of the group web (to cancel it: {cancel})" in ended.why
    assert len(group.lifecycles) == 4, "the new one is there, and no old one was ended"
    group.refresh = "Cancelled"
    resume(cluster)
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why


@virtual
async def test_an_order_that_aws_has_not_carried_out_is_told() -> None:
    """It may still do so tomorrow, when nobody wants the machine any more."""
    cluster = AwsCluster()
    cluster.aws._launch = lambda name: None  # type: ignore[method-assign]
    machines = cluster.session().machines
    assert machines is not None
    image = MachineImage(versions={"kubernetes": "1.37.0"})
    with pytest.raises(StepFailed, match="AWS reports: InsufficientInstanceCapacity"):
        await machines.add("worker-9", "worker", "default", image)
    *_, told = await machines.pending_cleanup({})
    assert "was raised by one to 4" in told
    await machines.clean_up({})
    assert await machines.pending_cleanup({}) == ()


@virtual
async def test_a_machine_that_was_born_otherwise_is_ended_without_another_in_its_place() -> None:
    cluster = AwsCluster()
    machines = cluster.session().machines
    assert machines is not None
    old, new = (MachineImage(versions={"kubernetes": v}) for v in ("1.36.0", "1.37.0"))
    await machines.add("worker-9", "worker", "default", old)
    ends = "--instance-id i-worker-9 --should-decrement-desired-capacity"
    with pytest.raises(StepFailed, match=f"pawl:kubernetes is 1.36.0.*{ends}"):
        await machines.add("worker-9", "worker", "default", new)


@virtual
async def test_a_group_without_room_for_one_more_is_told() -> None:
    cluster = AwsCluster()
    cluster.aws.groups["web"].most = 3
    ended = await drive(cluster, plan_with_drain_forecast(cluster, NODES))
    assert ended.outcome == "failed"
    assert "raise its max_size by one" in ended.why
    intended = [e for e in cluster.journal.events("run-1") if isinstance(e, EffectIntended)]
    assert not [e for e in intended if e.effect == "cordon"]


@virtual
async def test_a_machine_has_its_whole_time_once_it_is_its_turn() -> None:
    """A group grows by one machine at a time, so the third one waits for two others."""
    cluster = AwsCluster()
    cluster.aws.groups["web"].most = 6
    process = cluster.session().process
    groups = cluster.config.aws.groups
    machines = AwsMachines(cluster.aws.of(process), groups, SimArrivals(process), 60.0)
    image = MachineImage(versions={"kubernetes": "1.37.0"}, epoch=1)
    async with anyio.create_task_group() as all_three:
        for name in ("worker-7", "worker-8", "worker-9"):
            all_three.start_soon(machines.add, name, "worker", "default", image)
    assert {"worker-7", "worker-8", "worker-9"} <= {m.name for m in await machines.list()}


@pytest.mark.parametrize(
    ("code", "said", "told"),
    [
        (
            "ValidationError",
            "Currently, desiredSize equals minSize (3). Terminating instance without replacement "
            "will violate group's min size constraint.",
            "lower its min_size by one",
        ),
        (
            "AccessDenied",
            "You may not call autoscaling:TerminateInstanceInAutoScalingGroup.",
            "AWS denied access to autoscaling terminate_instance_in_auto_scaling_group",
        ),
    ],
)
def test_a_machine_that_aws_does_not_end_is_told_with_its_reason(
    code: str, said: str, told: str
) -> None:
    @virtual
    async def go() -> None:
        cluster = AwsCluster()
        answer = cluster.aws.answer

        def refuses(service: str, operation: str, arguments: Answer) -> Answer:
            if operation.startswith("terminate"):
                raise classify_error(service, operation, code, said)
            return answer(service, operation, arguments)

        cluster.aws.answer = refuses  # type: ignore[method-assign]
        machines = cluster.session().machines
        assert machines is not None
        with pytest.raises(StepFailed, match=told):
            await machines.remove("worker-1")

    go()


@virtual
async def test_the_acceptance_script_measures_what_aws_does() -> None:
    """On the simulated AWS, whose times are known."""
    accept = runpy.run_path(str(ROOT / "deploy/aws/accept.py"))
    cluster = AwsCluster()
    session = cluster.session()
    balancer, machines = session.balancer, session.machines
    assert balancer is not None
    assert machines is not None
    assert (
        DEREGISTRATION_LAG_SECONDS - 15
        < await accept["stays"](balancer, "cp-1", 1, 60.0)
        < DEREGISTRATION_LAG_SECONDS + 15
    )
    assert (
        REGISTRATION_LAG_SECONDS
        <= await accept["returns"](balancer, "cp-1", 1, 3)
        < REGISTRATION_LAG_SECONDS + 15
    )
    more, less = await accept["grows"](machines, "default", "1.36.0", 1)
    assert more > LAUNCH + BOOT
    assert less < 30.0
    group = await settled(cluster, "web")
    assert (len(group.lifecycles), group.suspended, cluster.world.violations) == (3, set(), [])
