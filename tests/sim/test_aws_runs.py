"""Tests of full runs on simulated AWS, with delays, lifecycle hooks, errors and stale responses."""

import runpy
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.model.events import Aborted, EffectDone, EffectIntended
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.balancing import Kind
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.scheduling import predict
from pawl.infra.aws.api import classify_error
from pawl.infra.aws.driver import INTERFERING_PROCESSES
from support.paths import ROOT
from support.sim.aws import (
    ARN,
    DEREGISTRATION_LAG_SECONDS,
    REGISTRATION_LAG_SECONDS,
    Answer,
    AwsCluster,
)
from support.sim.groups import assert_settled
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
NODES = Target(kubernetes="1.37.0", only=("control-plane", "nodes"))
IMAGE = Target(kubernetes="1.36.0", only=("nodes",))


def with_new_image(**options: Any) -> tuple[AwsCluster, Plan]:
    """Return a cluster whose worker template has changed, and the plan that rolls it out."""
    cluster = AwsCluster("worker", **options)
    cluster.world.groups["web"].revision += 1
    return cluster, plan_with_drain_forecast(cluster, IMAGE)


async def assert_restored(cluster: AwsCluster, *, launches: int, size: int = 3) -> None:
    """Assert that the groups have their original settings once AWS has finished its work."""
    await anyio.sleep(120.0)
    cluster.world.advance()
    assert_settled(cluster, size)
    for name, group in cluster.world.groups.items():
        asg = cluster.aws.groups[name]
        assert (asg.max_size, asg.suspended, group.launches) == (size, set(), launches)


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


@pytest.mark.parametrize(
    ("kind", "listed_for", "drain_delay", "expected"),
    [
        ("aws-elb", 4.0, None, 4.0),
        ("aws-elb", 300.0, None, 30.0),  # A watch keeps its connection open.
        ("aws-elb", 4.0, 45.0, 45.0),
        ("aws-nlb", 4.0, None, 300.0),  # It can send connections to a target that it does not list.
    ],
)
def test_only_a_classic_load_balancer_can_end_a_drain_early(
    kind: Kind, listed_for: float, drain_delay: float | None, expected: float
) -> None:
    @virtual
    async def scenario() -> None:
        cluster = AwsCluster("control-plane", control_planes=2, workers=1)
        balancer = LoadBalancerConfig(kind=kind, name=ARN, drain_delay=drain_delay)
        cluster.config = replace(cluster.config, load_balancer=balancer)
        cluster.aws.deregistration_lag, cluster.aws.delay = 3.0, listed_for
        result = await run_plan(cluster, plan_with_drain_forecast(cluster, API))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        at = {(e.effect, e.target): e.at for e in cluster.journal.find(EffectIntended)}
        for host in ("cp-1", "cp-2"):
            served = at["retire-machine", host] - at["drain-balancer", host]
            assert expected <= served < expected + 10

    scenario()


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
async def test_groups_are_replaced_despite_throttling_and_lifecycle_hooks() -> None:
    cluster = AwsCluster("control-plane", "worker", refuses=0.02)
    for group in cluster.aws.groups.values():
        group.hook, group.health_check_type = 45.0, "ELB"
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, NODES))
    assert result.outcome == "done", result.why
    await assert_restored(cluster, launches=3)
    assert versions(cluster)["kubelet"] == versions(cluster)["kube-apiserver"] == {"1.37.0"}


@virtual
async def test_group_does_not_terminate_an_api_server_drained_from_the_load_balancer() -> None:
    cluster = AwsCluster(workers=1)
    cluster.aws.groups["api"].health_check_type = "ELB"
    result = await run_plan(cluster, build_plan(cluster, API))
    assert (result.outcome, cluster.world.violations) == ("failed", []), result.why
    assert "set its health_check_type to" in result.why
    assert all(cluster.world.api_ready(name) for name in cluster.aws.targets)


@virtual
async def test_crash_around_every_effect_creates_no_duplicate_machine() -> None:
    cluster = AwsCluster("control-plane", "worker", control_planes=2, workers=2)
    plan, hook, crashes = plan_with_drain_forecast(cluster, NODES), CrashAtEachEffect(), 0
    while True:
        try:
            result = await run_plan(cluster, plan, hook=hook, holder=f"process-{crashes}")
            break
        except Crash:
            crashes += 1
    assert result.outcome == "done", result.why
    assert crashes > 30
    await assert_restored(cluster, launches=2, size=2)


@virtual
async def test_concurrent_replacements_keep_the_size_despite_stale_and_throttled_reads() -> None:
    """AWS throttles all calls for 3 s after each request to terminate a machine."""
    policy = PolicyConfig(approvals=(), limits=LimitConfig(max_surge=3))
    cluster, plan = with_new_image(workers=6, policy=policy)
    answer, busy, sizes = cluster.aws.answer, 0.0, set[int]()

    def throttled(service: str, operation: str, arguments: Answer) -> Answer:
        nonlocal busy
        sizes.add(cluster.world.groups["web"].size)
        if cluster.world.now < busy:
            raise classify_error(service, operation, "Throttling", "Rate exceeded")
        if operation.startswith("terminate"):
            busy = cluster.world.now + 3.0
        return answer(service, operation, arguments)

    cluster.aws.answer = throttled  # type: ignore[method-assign]
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert {6, 7, 8} <= sizes <= {6, 7, 8, 9}
    await assert_restored(cluster, launches=6, size=6)


@virtual
async def test_abort_reverts_the_changes_of_a_killed_run() -> None:
    cluster, plan = with_new_image()

    class Killed(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "surge":
                raise Crash

    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=Killed())
    assert cluster.aws.groups["web"].suspended == {*INTERFERING_PROCESSES}
    cluster.journal.append(Aborted(at=0.0, run="run-1", why="lunch.", by="test"))
    result = await run_plan(cluster, plan)
    assert result.outcome == "aborted", result.why
    await assert_restored(cluster, launches=1)


@virtual
async def test_group_autoscales_while_a_run_is_paused() -> None:
    """Otherwise, a run that spans two nights would keep the group at its night size all day."""
    cluster, plan = with_new_image()
    group = cluster.aws.groups["web"]

    class Pausing(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "retire-machine":
                assert group.suspended == {*INTERFERING_PROCESSES}
                pause(cluster)

    result = await run_plan(cluster, plan, hook=Pausing())
    assert (result.outcome, group.suspended) == ("paused", set()), result.why
    resume(cluster)
    result = await run_plan(cluster, plan, hook=EffectRecorder())
    assert result.outcome == "done", result.why
    await assert_restored(cluster, launches=3)


@virtual
async def test_no_machine_is_terminated_during_an_instance_refresh() -> None:
    cluster, plan = with_new_image()

    class Refreshed(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "surge":
                cluster.aws.groups["web"].refresh = "Pending"

    result = await run_plan(cluster, plan, hook=Refreshed())
    assert result.outcome == "failed"
    assert "aws autoscaling cancel-instance-refresh --auto-scaling-group-name web" in result.why
    assert len(cluster.world.groups["web"].revisions) == 4
    cluster.aws.groups["web"].refresh = "Cancelled"
    resume(cluster)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    await assert_restored(cluster, launches=3)


@virtual
async def test_unfulfilled_capacity_request_is_canceled() -> None:
    """AWS could still launch the machine later, when it is no longer needed."""
    cluster, plan = with_new_image()
    cluster.world.groups["web"].has_capacity = False
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "InsufficientInstanceCapacity" in result.why
    await assert_restored(cluster, launches=0)


@virtual
async def test_failed_termination_reports_the_aws_error() -> None:
    cluster, plan = with_new_image()
    answer = cluster.aws.answer

    def reject(service: str, operation: str, arguments: Answer) -> Answer:
        if operation.startswith("terminate"):
            raise classify_error(service, operation, "AccessDenied", "Not authorized.")
        return answer(service, operation, arguments)

    cluster.aws.answer = reject  # type: ignore[method-assign]
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "AWS denied access to autoscaling terminate_instance_in_auto_scaling_group" in result.why


@virtual
async def test_acceptance_script_measures_the_aws_delays() -> None:
    """Run the script against simulated AWS, whose delays are known."""
    accept = runpy.run_path(str(ROOT / "deploy/aws/accept.py"))
    cluster = AwsCluster()
    session = cluster.session()
    balancer = session.balancer
    assert balancer is not None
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
    assert cluster.world.violations == []
