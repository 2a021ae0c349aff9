"""Tests of full runs on simulated AWS, with delays, lifecycle hooks, errors and stale responses."""

from __future__ import annotations

import runpy

import anyio
import msgspec
import pytest
from pawl.core.ports.machines import MachineImage
from pawl.infra.aws.machines import AwsMachines

from pawl.core.engine.effects import Effect
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import Aborted, EffectDone, EffectIntended, StepDone
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.scheduling import predict
from pawl.infra.aws.api import classify_error
from pawl.infra.aws.groups import INTERFERING_PROCESSES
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
    build_plan,
    pause,
    plan_with_drain_forecast,
    resume,
    run_plan,
    versions,
    virtual,
)

API = Target(kubernetes="1.37.0", only=("control-plane",))
NODES = Target(kubernetes="1.37.0", only=("control-plane", "nodes"), node_strategy="replace")
REPLACED = Target(kubernetes="1.37.0", only=("control-plane",), control_plane_strategy="replace")


async def settled_group(cluster: AwsCluster, name: str) -> SimGroup:
    """Return the Auto Scaling group after AWS has completed all pending operations."""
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
async def test_api_server_keeps_serving_until_the_load_balancer_stops_sending_traffic() -> None:
    """The load balancer sends traffic for 170 s after it reports a target as `draining`. The
    simulator records a violation if the API server stops earlier."""
    cluster = AwsCluster(workers=1)
    plan = build_plan(cluster, API)
    started_at = cluster.world.now
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kube-apiserver"] == {"1.37.0"}
    done = [e.effect for e in cluster.journal.events("run-1") if isinstance(e, EffectDone)]
    assert done.count("drain-balancer") == 6  # twice per server: to start emulation and to finalize
    predicted = predict.wall_seconds(plan.steps)
    assert predicted > 6 * 400
    assert cluster.world.now - started_at < 1.3 * predicted


@pytest.mark.parametrize("keeps_clients", [False, True])
def test_pod_connections_that_bypass_the_load_balancer_are_not_counted(keeps_clients: bool) -> None:
    """If the load balancer preserves client IPs, its connections cannot be distinguished from those
    of pods."""

    @virtual
    async def scenario() -> None:
        cluster = AwsCluster()
        cluster.aws.keeps_clients = keeps_clients
        balancer = cluster.session().balancer
        assert balancer is not None
        await balancer.drain("cp-1", 1)
        await anyio.sleep(DEREGISTRATION_LAG_SECONDS / 2)
        seen = await balancer.connection_count("cp-1")
        await anyio.sleep(DEREGISTRATION_LAG_SECONDS)
        last = await balancer.connection_count("cp-1")
        assert seen != last, "the load balancer should still have sent traffic"
        await anyio.sleep(30.0)
        assert (await balancer.connection_count("cp-1") == last) is not keeps_clients

    scenario()


@virtual
async def test_groups_replace_their_machines_and_keep_their_settings() -> None:
    cluster = AwsCluster(refuses=0.02)
    cluster.aws.groups["web"].suspended.add("AZRebalance")  # suspended by an operator
    cluster.aws.groups["web"].hook = 45.0
    plan = plan_with_drain_forecast(cluster, NODES)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    group = await settled_group(cluster, "web")
    assert (group.desired, len(group.lifecycles)) == (3, 3)
    assert group.suspended == {"AZRebalance"}
    assert group.tags == {
        "pawl:kubernetes": "1.37.0",
        "pawl:epoch": group.tags["pawl:epoch"],
        **plan_checksums(plan, "kubelet", "kube-proxy"),
    }
    launched = [tags for tags in cluster.aws.tags.values() if tags["pawl:kubernetes"] == "1.37.0"]
    assert launched
    assert all(plan_checksums(plan, "kubelet").items() <= tags.items() for tags in launched)
    assert "The group web resumes InstanceRefresh, AlarmNotification, " in result.why


@virtual
async def test_api_servers_are_replaced_one_by_one() -> None:
    cluster = AwsCluster()
    result = await run_plan(cluster, build_plan(cluster, REPLACED))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kube-apiserver"] == {"1.37.0"}
    group = await settled_group(cluster, "api")
    assert (len(group.lifecycles), group.suspended) == (3, set())


@virtual
async def test_group_does_not_terminate_an_api_server_drained_from_the_load_balancer() -> None:
    cluster = AwsCluster(workers=1)
    api = cluster.aws.groups["api"]
    api.health_check_type = "ELB"
    result = await run_plan(cluster, build_plan(cluster, API))
    assert (result.outcome, cluster.world.violations) == ("failed", []), result.why
    assert "set its health_check_type to" in result.why
    assert all(cluster.world.api_ready(name) for name in api.lifecycles)

    cluster = AwsCluster(workers=1)
    cluster.aws.groups["api"].health_check_type = "ELB"
    result = await run_plan(cluster, build_plan(cluster, REPLACED))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert (await settled_group(cluster, "api")).suspended == set()


@virtual
async def test_patch_release_machines_do_not_emulate_an_older_minor() -> None:
    """The replaced machines were launched with emulation and were finalized later."""
    cluster = AwsCluster(workers=1, elections=None)  # the second plan needs an etcd leader
    patch = msgspec.structs.replace(REPLACED, kubernetes="1.37.1")
    for run, target in (("run-1", REPLACED), ("run-2", patch)):
        result = await run_plan(cluster, build_plan(cluster, target), run=run)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    await settled_group(cluster, "api")
    assert versions(cluster)["kube-apiserver"] == {"1.37.1"}
    assert versions(cluster)["emulates"] == {"1.37"}


@virtual
async def test_crash_around_every_effect_creates_no_duplicate_machine() -> None:
    cluster, hook, crashes = AwsCluster(workers=2), CrashAtEachEffect(), 0
    plan = plan_with_drain_forecast(cluster, NODES)
    while True:
        try:
            result = await run_plan(cluster, plan, hook=hook, holder=f"process-{crashes}")
            break
        except Crash:
            crashes += 1
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert crashes > 30
    group = await settled_group(cluster, "web")
    assert (group.desired, len(group.lifecycles), group.suspended) == (2, 2, set())
    assert {b.admin for b in await cluster.session().balancer.members()} == {"ready"}


@virtual
async def test_group_is_tagged_with_the_new_release_despite_throttling() -> None:
    """AWS throttles all calls for 3 s after each request to terminate a machine."""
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
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, NODES))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert (await settled_group(cluster, "web")).tags["pawl:kubernetes"] == "1.37.0"


@virtual
async def test_in_place_upgrade_updates_the_release_that_the_group_launches() -> None:
    """Otherwise, the replacement for a failed machine would run the old release."""
    cluster = AwsCluster(workers=1)
    for group in cluster.aws.groups.values():
        group.tags["pawl:kubernetes"] = "1.36.0"
        group.tags["pawl:sha256:1.36.0:x:x"] = "old"
    plan = build_plan(cluster, API)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert "The group api now launches machines with 1.37.0." in result.why
    names = {name: g.tags["pawl:kubernetes"] for name, g in cluster.aws.groups.items()}
    assert names == {"api": "1.37.0", "web": "1.36.0"}
    pinned = {
        name: {key: value for key, value in group.tags.items() if key.startswith("pawl:sha256:")}
        for name, group in cluster.aws.groups.items()
    }
    assert pinned == {
        "api": plan_checksums(plan, *CONTROL_PLANE),
        "web": {"pawl:sha256:1.36.0:x:x": "old"},
    }


@virtual
async def test_abort_resumes_the_processes_that_a_killed_run_suspended() -> None:
    cluster = AwsCluster()
    plan = plan_with_drain_forecast(cluster, NODES)

    class Killed(EffectRecorder):
        async def after(self, effect: object) -> None:
            if getattr(effect, "name", "") == "add-machine":
                raise Crash

    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=Killed())
    group = cluster.aws.groups["web"]
    assert group.suspended == {*INTERFERING_PROCESSES}
    group.refresh = "InProgress"
    cluster.journal.append(Aborted(at=0.0, run="run-1", why="lunch.", by="test"))
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("aborted", []), result.why
    assert group.suspended == set()
    assert f"The group web resumes {', '.join(INTERFERING_PROCESSES)}." in result.why
    assert "terminated without a drain by an instance refresh of the group web" in result.why


@virtual
async def test_group_autoscales_while_a_run_is_paused() -> None:
    """Otherwise, a run that spans two nights would keep the group at its night size all day."""
    cluster = AwsCluster()
    plan, group = plan_with_drain_forecast(cluster, NODES), cluster.aws.groups["web"]

    class Pausing(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "remove-machine":
                assert group.suspended == {*INTERFERING_PROCESSES}
                pause(cluster)

    result = await run_plan(cluster, plan, hook=Pausing())
    assert result.outcome == "paused", result.why
    assert "The group web resumes AlarmNotification, ScheduledActions." in result.why
    assert group.suspended == {"AZRebalance", "InstanceRefresh"}
    resume(cluster)
    result = await run_plan(cluster, plan, hook=EffectRecorder())
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert group.suspended == set()


@virtual
async def test_outdated_node_that_joined_during_the_run_is_reported() -> None:
    """AWS replaces a failed machine with one that runs the oldest release."""
    cluster = AwsCluster(workers=2)
    group = cluster.aws.groups["web"]
    group.most = 4

    class FailAfterAddMachine(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "add-machine" and group.desired == 3:
                group.desired = 4
                cluster.aws._launch("web")

    result = await run_plan(
        cluster, plan_with_drain_forecast(cluster, NODES), hook=FailAfterAddMachine()
    )
    assert result.outcome == "done", result.why
    *_, verified = (e for e in cluster.journal.events("run-1") if isinstance(e, StepDone))
    (names,) = (name for name in group.lifecycles if name.startswith("i-"))
    assert (
        f"An older kubelet runs on {names}, which this plan did not include. To finish the "
        "upgrade, run `pawl plan --to" in verified.note
    )


@virtual
async def test_no_step_starts_during_an_instance_refresh() -> None:
    cluster = AwsCluster()
    plan, group = plan_with_drain_forecast(cluster, NODES), cluster.aws.groups["web"]

    class Refreshed(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "add-machine":
                group.refresh = "Pending"

    result = await run_plan(cluster, plan, hook=Refreshed())
    assert result.outcome == "failed"
    cancel = "aws autoscaling cancel-instance-refresh --auto-scaling-group-name web"
    assert (
        f"replaced by an instance refresh of the group web (to cancel it: {cancel})" in result.why
    )
    assert len(group.lifecycles) == 4, "expected one new machine and no terminated ones"
    group.refresh = "Cancelled"
    resume(cluster)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@virtual
async def test_unfulfilled_capacity_request_is_reported_for_cleanup() -> None:
    """AWS could still launch the machine later, when it is no longer needed."""
    cluster = AwsCluster()
    cluster.aws._launch = lambda name: None  # type: ignore[method-assign]
    machines = cluster.session().machines
    assert machines is not None
    image = MachineImage(versions={"kubernetes": "1.37.0"})
    with pytest.raises(StepFailed, match="AWS reports: InsufficientInstanceCapacity"):
        await machines.add("worker-9", "worker", "default", image)
    *_, task = await machines.pending_cleanup({})
    assert "was raised by one to 4" in task
    await machines.clean_up({})
    assert await machines.pending_cleanup({}) == ()


@virtual
async def test_machine_with_the_wrong_image_fails_with_a_terminate_command() -> None:
    cluster = AwsCluster()
    machines = cluster.session().machines
    assert machines is not None
    old, new = (MachineImage(versions={"kubernetes": v}) for v in ("1.36.0", "1.37.0"))
    await machines.add("worker-9", "worker", "default", old)
    ends = "--instance-id i-worker-9 --should-decrement-desired-capacity"
    with pytest.raises(StepFailed, match=f"pawl:kubernetes is 1.36.0.*{ends}"):
        await machines.add("worker-9", "worker", "default", new)


@virtual
async def test_group_at_its_max_size_fails_the_run_before_any_cordon() -> None:
    cluster = AwsCluster()
    cluster.aws.groups["web"].most = 3
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, NODES))
    assert result.outcome == "failed"
    assert "raise its max_size by one" in result.why
    intended = [e for e in cluster.journal.events("run-1") if isinstance(e, EffectIntended)]
    assert not [e for e in intended if e.effect == "cordon"]


@virtual
async def test_machine_timeout_starts_when_its_launch_starts() -> None:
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


@virtual
async def test_removal_does_not_interfere_with_a_concurrent_launch() -> None:
    cluster = AwsCluster()
    process = cluster.session().process
    groups = cluster.config.aws.groups
    machines = AwsMachines(cluster.aws.of(process), groups, SimArrivals(process), 60.0)
    image = MachineImage(versions={"kubernetes": "1.37.0"}, epoch=1)
    async with anyio.create_task_group() as both:
        both.start_soon(machines.add, "worker-9", "worker", "default", image)
        both.start_soon(machines.remove, "worker-1")
    assert (await settled_group(cluster, "web")).desired == 3
    workers = {m.name for m in await machines.list() if "worker" in m.roles}
    assert workers == {"worker-2", "worker-3", "worker-9"}


@pytest.mark.parametrize(
    ("code", "message", "expected"),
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
def test_failed_termination_reports_the_aws_error(code: str, message: str, expected: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = AwsCluster()
        answer = cluster.aws.answer

        def reject(service: str, operation: str, arguments: Answer) -> Answer:
            if operation.startswith("terminate"):
                raise classify_error(service, operation, code, message)
            return answer(service, operation, arguments)

        cluster.aws.answer = reject  # type: ignore[method-assign]
        machines = cluster.session().machines
        assert machines is not None
        with pytest.raises(StepFailed, match=expected):
            await machines.remove("worker-1")

    scenario()


@virtual
async def test_acceptance_script_measures_the_aws_delays() -> None:
    """Run the script against simulated AWS, whose delays are known."""
    accept = runpy.run_path(str(ROOT / "deploy/aws/accept.py"))
    cluster = AwsCluster()
    session = cluster.session()
    balancer, machines = session.balancer, session.machines
    assert balancer is not None
    assert machines is not None
    assert (
        DEREGISTRATION_LAG_SECONDS - 15
        < await accept["measure_drain"](balancer, "cp-1", 1, 60.0)
        < DEREGISTRATION_LAG_SECONDS + 15
    )
    assert (
        REGISTRATION_LAG_SECONDS
        <= await accept["measure_registration"](balancer, "cp-1", 1, 3)
        < REGISTRATION_LAG_SECONDS + 15
    )
    more, less = await accept["measure_scaling"](machines, "default", "1.36.0", 1)
    assert more > LAUNCH + BOOT
    assert less < 30.0
    group = await settled_group(cluster, "web")
    assert (len(group.lifecycles), group.suspended, cluster.world.violations) == (3, set(), [])
