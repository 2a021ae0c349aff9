"""Replacements on simulated AWS use every load balancer of a group, and keep its zones balanced."""

from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.events import Aborted
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.scheduling import predict
from pawl.simulator.kubernetes.pods import Deployment
from support.sampling import full
from support.sim.aws import AwsCluster, SimTargetGroup
from support.sim.group_runs import At, abort, kill
from support.sim.groups import assert_settled
from support.sim.harness import (
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    pause,
    plan_with_checksums,
    resume,
    run_plan,
    virtual,
)

API = Target(kubernetes="1.36.1", only=("control-plane",))
IMAGE = Target(kubernetes="1.36.0", only=("nodes",))


def workers(count: int = 2, **options: Any) -> AwsCluster:
    """Return a cluster whose worker template has changed."""
    cluster = AwsCluster("worker", workers=count, **options)
    cluster.world.groups["web"].revision += 1
    return cluster


def configure(cluster: AwsCluster, *, surge: bool = True, direct: bool = True) -> None:
    config = cluster.config
    groups = tuple(replace(g, surge=surge) for g in config.groups)
    cluster.config = replace(config, groups=groups, api=replace(config.api, direct=direct))
    for group in cluster.world.groups.values():
        group.can_surge = surge


async def plan_for(cluster: AwsCluster, target: Target) -> Plan:
    """Plan from the groups as the AWS driver reports them."""
    state = await cluster.session().observer.observe()
    return plan_with_checksums(state, target, cluster.config)


class Traffic(EffectRecorder):
    """Records the effects that disrupt a machine which still gets connections."""

    def __init__(self, cluster: AwsCluster, targets: SimTargetGroup, *effects: str) -> None:
        super().__init__()
        self._world, self._targets, self._effects = cluster.world, targets, effects
        self.early: list[str] = []

    async def before(self, effect: Effect) -> None:
        if effect.name in self._effects and self._targets.receives(self._world, effect.target):
            self.early.append(f"{effect.name} {effect.target}")


def serving(cluster: AwsCluster, targets: SimTargetGroup) -> set[str]:
    return {n for n in targets.registered if targets.state(cluster.world, n) == "healthy"}


@pytest.mark.parametrize(("surge", "delay"), [(True, 300.0), (True, 0.0), (False, 300.0)])
@virtual
async def test_worker_leaves_its_load_balancer_before_the_drain(surge: bool, delay: float) -> None:
    cluster = workers()
    configure(cluster, surge=surge)
    ingress = cluster.aws.attach("ingress", "web")
    ingress.delay = delay
    plan, began = await plan_for(cluster, IMAGE), cluster.world.now
    traffic = Traffic(cluster, ingress, "cordon", "retire-machine", "delete-node")
    result = await run_plan(cluster, plan, hook=traffic)
    assert (result.outcome, traffic.early) == ("done", []), result.why
    assert serving(cluster, ingress) == {"web-new-1", "web-new-2"}
    assert cluster.world.now - began < 1.3 * predict.wall_seconds(plan.steps)
    await anyio.sleep(60.0)
    assert_settled(cluster, 2)


@virtual
async def test_node_of_the_only_target_exists_while_it_gets_connections() -> None:
    cluster = workers(1, workloads=False)
    configure(cluster, surge=False)
    ingress = cluster.aws.attach("ingress", "web")
    traffic = Traffic(cluster, ingress, "leave-balancer", "delete-node")
    result = await run_plan(cluster, await plan_for(cluster, IMAGE), hook=traffic)
    assert (result.outcome, traffic.early) == ("done", []), result.why


@virtual
async def test_last_healthy_target_is_kept() -> None:
    cluster = workers()
    ingress = cluster.aws.attach("ingress", "web")
    ingress.failing = {"web-new-1", "web-new-2"}
    plan = await plan_for(cluster, IMAGE)
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "worker-2 is the only healthy target of" in result.why
    assert serving(cluster, ingress) == {"worker-2"}
    ingress.failing.clear()
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"


@virtual
async def test_target_whose_health_follows_a_pod_is_drained_first() -> None:
    cluster = workers(1)
    cluster.world.pods.deployments.append(Deployment("shop", "ingress", 1))
    cluster.world.settle()
    ingress = cluster.aws.attach("ingress", "web")
    ingress.local = "ingress"
    result = await run_plan(cluster, await plan_for(cluster, IMAGE))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert serving(cluster, ingress) == {"web-new-1"}


@pytest.mark.parametrize("stop", ["pause", "abort"])
@virtual
async def test_stopped_run_registers_only_what_it_has_deregistered(stop: str) -> None:
    cluster = workers()
    ingress, manual = cluster.aws.attach("ingress", "web"), cluster.aws.attach("manual", "web")
    manual.deregistered["worker-1"] = 0.0
    plan = await plan_for(cluster, IMAGE)

    class Stopping(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "leave-balancer":
                if stop == "abort":
                    raise Crash
                pause(cluster)

    if stop == "abort":
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=Stopping())
        cluster.journal.append(Aborted(at=0.0, run="run-1", why="lunch.", by="test"))
    result = await run_plan(cluster, plan, hook=Stopping() if stop == "pause" else None)
    assert result.outcome == {"pause": "paused", "abort": "aborted"}[stop], result.why
    await anyio.sleep(300.0)
    assert {"worker-1", "worker-2"} <= serving(cluster, ingress)
    assert "worker-1" not in serving(cluster, manual)


@virtual
async def test_concurrent_replacements_keep_a_target() -> None:
    policy = PolicyConfig(approvals=(), limits=LimitConfig(max_unavailable=3))
    cluster = workers(4, policy=policy, workloads=False)
    configure(cluster, surge=False)
    ingress = cluster.aws.attach("ingress", "web")

    class Counting(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            assert serving(cluster, ingress)

    result = await run_plan(cluster, await plan_for(cluster, IMAGE), hook=Counting())
    assert result.outcome == "done", result.why


@virtual
async def test_api_servers_leave_and_join_a_second_load_balancer() -> None:
    """The operator has suspended AddToLoadBalancer, so only pawl registers a machine."""
    cluster = AwsCluster("control-plane", control_planes=2, workers=1)
    cluster.aws.groups["api"].suspended.add("AddToLoadBalancer")
    internal = cluster.aws.attach("internal", "api")
    traffic = Traffic(cluster, internal, "retire-machine")
    result = await run_plan(cluster, await plan_for(cluster, API), hook=traffic)
    assert (result.outcome, traffic.early, cluster.world.violations) == ("done", [], []), result.why
    assert serving(cluster, internal) == {"api-new-1", "api-new-2"}
    assert cluster.aws.groups["api"].suspended == {"AddToLoadBalancer"}


@pytest.mark.parametrize("registrar", ["AWS", "suspended", "unattached"])
@virtual
async def test_only_api_server_returns_although_pawl_sees_it_only_through_the_endpoint(
    registrar: str,
) -> None:
    cluster = AwsCluster("control-plane", control_planes=1, workers=1)
    configure(cluster, surge=False, direct=False)
    group = cluster.aws.groups["api"]
    group.suspended = {"AddToLoadBalancer"} if registrar == "suspended" else set()
    group.targets = () if registrar == "unattached" else group.targets
    before = set(group.suspended)
    result = await run_plan(cluster, await plan_for(cluster, API))
    assert (result.outcome, group.suspended) == ("done", before), result.why
    cluster.world.api()


@virtual
async def test_api_returns_without_pawl() -> None:
    cluster = AwsCluster("control-plane", control_planes=1, workers=1)
    configure(cluster, surge=False, direct=False)
    plan = await plan_for(cluster, API)

    class Killed(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "retire-machine":
                raise Crash

    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=Killed())
    await anyio.sleep(600.0)
    cluster.world.advance()
    cluster.world.api()
    assert (await run_plan(cluster, plan)).outcome == "done"


@virtual
async def test_unready_canary_gets_no_traffic_behind_a_tcp_check() -> None:
    cluster = AwsCluster("control-plane", control_planes=2, workers=1)
    cluster.aws.health_check = "TCP"
    cluster.world.never_ready.add(("kube-apiserver", "1.36.1"))
    result = await run_plan(cluster, await plan_for(cluster, API))
    assert "pawl reverted the surge" in result.why
    assert cluster.world.violations == []


@pytest.mark.parametrize(
    ("count", "zones", "seed"),
    [
        (3, "abc", 2),
        (4, "abc", 0),
        (2, "ab", 2),
        *(full(count, "abc", seed) for count in (3, 5, 6) for seed in range(3, 7)),
    ],
)
@virtual
async def test_zones_are_balanced_after_a_rollout(count: int, zones: str, seed: int) -> None:
    cluster = workers(count, workloads=False)
    cluster.aws.spread("web", zones, seed)
    before = sorted(cluster.aws.zone_sizes("web").values())
    plan = await plan_for(cluster, IMAGE)
    chosen = [
        s for s in plan.steps if isinstance(s.action, ReplaceMachine) and not s.action.machine
    ]
    assert len(chosen) == len(zones)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert sorted(cluster.aws.zone_sizes("web").values()) == before
    assert cluster.world.groups["web"].launches == count
    assert not any("after planning" in getattr(e, "note", "") for e in cluster.journal.entries)


@pytest.mark.full
@virtual
async def test_crash_around_every_effect_keeps_the_zones_and_the_targets() -> None:
    cluster = AwsCluster("control-plane", "worker", workloads=False)
    cluster.aws.spread("api", "abc", 1)
    cluster.aws.spread("web", "abc", 1)
    ingress = cluster.aws.attach("ingress", "web")
    plan, hook = await plan_for(cluster, Target(kubernetes="1.36.1")), CrashAtEachEffect()
    for number in range(1000):
        try:
            result = await run_plan(cluster, plan, hook=hook, holder=f"process-{number}")
            break
        except Crash:
            assert serving(cluster, ingress)
    assert result.outcome == "done", result.why
    await anyio.sleep(300.0)
    cluster.world.advance()
    assert_settled(cluster)
    for name, group in cluster.world.groups.items():
        assert (list(cluster.aws.zone_sizes(name).values()), group.launches) == ([1, 1, 1], 3)


@pytest.mark.parametrize("zones", ["ab", "abc"])
@virtual
async def test_zones_are_not_rebalanced_while_a_run_is_paused(zones: str) -> None:
    cluster = workers(len(zones), workloads=False)
    cluster.aws.spread("web", zones, 1)
    plan, group = await plan_for(cluster, IMAGE), cluster.aws.groups["web"]

    class Pausing(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "retire-machine":
                pause(cluster)

    result = await run_plan(cluster, plan, hook=Pausing())
    assert (result.outcome, group.suspended) == ("paused", {"AZRebalance"}), result.why
    resume(cluster)
    assert ((await run_plan(cluster, plan)).outcome, group.suspended) == ("done", set())


@pytest.mark.parametrize(("moved", "suspended"), [(False, set()), (True, {"AZRebalance"})])
@virtual
async def test_abort_resumes_rebalancing_only_in_even_zones(
    moved: bool, suspended: set[str]
) -> None:
    cluster = workers(2, workloads=False)
    cluster.aws.spread("web", "ab", 1)
    plan, group = await plan_for(cluster, IMAGE), cluster.aws.groups["web"]
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=At("after", "hold-group", kill))
    if moved:
        group.zones.update(dict.fromkeys(group.zones, "a"), gone="b")
    await abort(cluster, plan)
    assert group.suspended == suspended
