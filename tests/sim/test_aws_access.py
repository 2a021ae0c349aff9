"""A run on simulated AWS checks its credentials, pauses without them, and calls sparingly."""

from collections import Counter

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.cloud_access import access_findings
from pawl.core.engine.effects import Effect
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan, Target
from pawl.infra.aws.api import classify_error
from support.sim.aws import Answer, AwsCluster, SimAsg
from support.sim.groups import assert_settled
from support.sim.harness import EffectRecorder, plan_with_checksums, resume, run_plan, virtual

PATCH = Target(kubernetes="1.36.1")


async def planned(cluster: AwsCluster) -> Plan:
    return plan_with_checksums(await cluster.session().observer.observe(), PATCH, cluster.config)


async def codes(cluster: AwsCluster, plan: Plan) -> list[str]:
    session = cluster.session()
    return [f.code for f in await access_findings(session, plan, await session.observer.observe())]


def small() -> AwsCluster:
    return AwsCluster("control-plane", "worker", control_planes=2, workers=1)


@pytest.mark.parametrize("denied", ["'api'", "'web'", "targetgroup/api/", "targetgroup/ingress/"])
@virtual
async def test_missing_write_access_is_found_before_any_change(denied: str) -> None:
    cluster = small()
    cluster.aws.attach("ingress", "web")
    plan, answer = await planned(cluster), cluster.aws.answer
    assert await codes(cluster, plan) == []

    def deny(service: str, operation: str, arguments: Answer) -> Answer:
        if denied in str(arguments) and not operation.startswith("describe"):
            raise classify_error(service, operation, "AccessDenied", "Not authorized.")
        return answer(service, operation, arguments)

    cluster.aws.answer = deny  # type: ignore[method-assign]
    assert await codes(cluster, plan) == [Code.CLOUD_ACCESS_DENIED]
    with pytest.raises(Refused, match=denied.strip("'")):
        await run_plan(cluster, plan)
    assert cluster.world.changes == []
    assert [(g.suspended, g.max_size) for g in cluster.aws.groups.values()] == [
        (set(), 2),
        (set(), 1),
    ]


@virtual
async def test_run_pauses_before_its_credentials_expire() -> None:
    cluster = small()
    plan, pauses = await planned(cluster), 0
    cluster.aws.expires_at = cluster.world.now + 900.0
    assert await codes(cluster, plan) == [Code.CLOUD_CREDENTIALS_EXPIRE]
    while (result := await run_plan(cluster, plan)).outcome == "paused":
        assert "credentials expire in" in result.why
        assert cluster.world.now < cluster.aws.expires_at
        assert not any(group.suspended for group in cluster.aws.groups.values())
        assert not any(progress.replacements for progress in cluster.state().progress)
        assert (pauses := pauses + 1) < len(plan.steps)
        cluster.aws.expires_at = cluster.world.now + 900.0
        resume(cluster)
    assert (result.outcome, pauses > 0) == ("done", True), result.why


@virtual
async def test_run_does_not_start_with_expired_credentials() -> None:
    cluster = small()
    plan = await planned(cluster)
    cluster.aws.expires_at = cluster.world.now
    with pytest.raises(Refused, match="AWS credentials do not work"):
        await run_plan(cluster, plan)


@pytest.mark.parametrize("groups", [True, False])
@virtual
async def test_credentials_that_fail_after_any_effect_pause_the_run(groups: bool) -> None:
    cluster = small() if groups else AwsCluster(control_planes=2, workers=1)
    plan, seen = await planned(cluster), set[str]()

    class Revoking(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name not in seen and not cluster.aws.is_revoked:
                seen.add(effect.name)
                cluster.aws.is_revoked = True

    while (result := await run_plan(cluster, plan, hook=Revoking())).outcome != "done":
        assert (result.outcome, cluster.world.violations) == ("paused", []), result.why
        assert "AWS credentials do not work" in result.why
        cluster.aws.is_revoked = False
        resume(cluster)
    assert {"drain-balancer", "retire-machine" if groups else "stop"} <= seen
    await anyio.sleep(120.0)
    cluster.world.advance()
    assert cluster.world.violations == []
    if groups:
        assert not any(group.suspended for group in cluster.aws.groups.values())
        assert [group.launches for group in cluster.world.groups.values()] == [2, 1]
    else:
        assert_settled(cluster)


@virtual
async def test_polls_do_not_grow_with_the_number_of_groups() -> None:
    cluster = AwsCluster("worker", workers=1)
    web = cluster.config.groups[0]
    names = [f"pool-{number}" for number in range(30)]
    cluster.aws.groups |= {name: SimAsg(0) for name in names}
    session_groups = [replace(web, name=name, asg=name) for name in names]
    drivers = cluster.drivers(cluster.aws.of(cluster.session().process), session_groups)
    for second in range(21):
        if second == 1:
            cluster.aws.calls.clear()  # The first poll reads each group's hooks and refreshes.
        async with anyio.create_task_group() as tasks:
            for driver in drivers.values():
                tasks.start_soon(driver.describe)
        await anyio.sleep(1.0)
    calls = Counter(operation for _, operation in cluster.aws.calls)
    assert calls.keys() == {"describe_auto_scaling_groups"}
    assert calls.total() <= 20
