"""Tests of takeover by a second runner: clock skew, the Lease, and fencing epochs.

In every case, stopped components are restarted and no second machine goes down.
"""

import asyncio
from typing import Literal

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.engine.election import LEASE_SECONDS
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.errors import Fenced, StepFailed
from pawl.core.model.events import Waiting
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.policy import LimitConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sampling import strided
from support.sim.clusters import (
    CONTROL_PLANE,
    ETCD,
    FAST_POLICY,
    fast_cluster,
    prepare_node_upgrade,
)
from support.sim.faults import (
    CrashAfterEffect,
    SuspendBefore,
    request_abort,
    run_from_second_machine,
)
from support.sim.harness import (
    Crash,
    EffectRecorder,
    build_plan,
    pause,
    run_plan,
    versions,
    virtual,
)
from support.sim.outcomes import is_in_service
from support.sim.rollback import rollback_plan_for

# -- clocks ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("offset", [15.0, 3600.0, -3600.0])
@pytest.mark.parametrize("allowed", [True, False])
def test_runner_with_a_skewed_clock_cannot_take_over_from_a_live_runner(
    offset: float, allowed: bool
) -> None:
    """The first runner has stopped a member and is still alive. The second runner's clock is
    skewed, which the policy may allow."""

    @virtual
    async def scenario() -> None:
        limits = LimitConfig(clock_offset=1e9 if allowed else 1.0)
        cluster = SimCluster(policy=replace(FAST_POLICY, limits=limits))
        plan = build_plan(cluster, ETCD)
        session = cluster.session("other")
        session.process.clock.offset = offset
        outcome: list[str] = []

        async def run_second() -> None:
            outcome.append(await run_from_second_machine(cluster, plan, session))

        others: list[asyncio.Task[None]] = []
        cluster.world.on(
            "after",
            "stop",
            "etcd-2/etcd",
            lambda w: others.append(asyncio.create_task(run_second())),
        )
        result = await run_plan(cluster, plan, holder="first")
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        await others[0]
        assert (
            "first is working on this cluster" if allowed else "has a clock offset of"
        ) in outcome[0]

    scenario()


@virtual
async def test_skewed_clock_does_not_block_a_rollback_or_an_abort() -> None:
    cluster = SimCluster(policy=FAST_POLICY, elections=None)
    plan = build_plan(cluster, ETCD)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect("start", "etcd-2/etcd"))
    back = rollback_plan_for(cluster, plan)
    session = cluster.session()
    session.process.clock.offset = 60.0
    result = await run_plan(cluster, back, session=session, run="run-2")
    assert result.outcome == "done", result.why
    request_abort(cluster)
    result = await run_plan(cluster, plan, session=session)
    assert result.outcome == "aborted", result.why


@pytest.mark.parametrize("offset", [3600.0, -3600.0])
def test_crashed_runner_with_a_skewed_clock_does_not_block_a_takeover(offset: float) -> None:
    @virtual
    async def scenario() -> None:
        limits = LimitConfig(clock_offset=1e9)
        cluster = SimCluster(policy=replace(FAST_POLICY, limits=limits))
        plan = build_plan(cluster, ETCD)
        session = cluster.session("first")
        session.process.clock.offset = offset
        with pytest.raises(Crash):
            await run_plan(
                cluster, plan, session=session, hook=CrashAfterEffect("stop", "etcd-2/etcd")
            )
        crashed_at = cluster.world.now
        assert (await run_from_second_machine(cluster, plan)).startswith("done"), (
            "the second runner did not take over"
        )
        back = [c.at for c in cluster.world.changes if c.identity == ("start", "etcd-2/etcd")]
        assert LEASE_SECONDS <= back[0] - crashed_at < 2 * LEASE_SECONDS
        assert cluster.world.violations == []

    scenario()


# -- components left stopped -------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "unit", "verb"),
    [
        (ETCD, "etcd-2/etcd", "stop"),
        (ETCD, "etcd-2/etcd", "switch"),
        (CONTROL_PLANE, "cp-1", "drain-balancer"),
        (CONTROL_PLANE, "cp-1/kube-apiserver", "stop"),
        (CONTROL_PLANE, "cp-1/kube-apiserver", "switch"),
        (CONTROL_PLANE, "cp-1/kube-apiserver", "set-flags"),
    ],
)
def test_takeover_restarts_stopped_components_even_if_preflight_fails(
    target: object, unit: str, verb: str
) -> None:
    """The first runner crashes during an upgrade step, and the second one fails its preflight."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        plan = build_plan(cluster, target)  # type: ignore[arg-type]
        before = versions(cluster)

        class CrashAtVerb(EffectRecorder):
            async def after(self, effect: Effect) -> None:
                if effect.name == verb and effect.target.startswith(unit):
                    raise Crash

        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=CrashAtVerb(), holder="first")
        assert not is_in_service(cluster)
        cluster.world.hosts["cp-3"].disk_free = 0
        outcome = await run_from_second_machine(cluster, plan)
        assert "0.0 GB free" in outcome, outcome
        await asyncio.sleep(10.0)
        assert is_in_service(cluster)
        assert versions(cluster) == before, "recovery must keep the old versions"
        assert cluster.world.violations == []

    scenario()


SERVICE_EFFECTS = ("stop", "switch", "set-flags", "start", "drain-balancer", "enable-balancer")
"""The effects that take a component out of service or return it to service."""


def kind(effect: Effect) -> tuple[str, ...]:
    """Return the effect name, host role and component: "stop etcd-2/etcd" -> (stop, etcd, etcd)."""
    host, _, what = effect.target.partition("/")
    return (effect.name, host.partition("-")[0], what.partition(" ")[0])


@strided(5)
@virtual
async def test_takeover_restarts_stopped_components_after_a_crash_at_any_effect(
    stride: int,
) -> None:
    """Crash a full run after the first effect of each kind on each host role."""
    baseline, recorder = fast_cluster(), EffectRecorder()
    assert (await run_plan(baseline, build_plan(baseline), hook=recorder)).outcome == "done"
    first = {kind(e): e for e in reversed(recorder.effects) if e.name in SERVICE_EFFECTS}
    assert {name for name, *_ in first} == set(SERVICE_EFFECTS)
    for effect in [*first.values()][::stride]:
        cluster = fast_cluster()
        plan = build_plan(cluster)
        with pytest.raises(Crash):
            await run_plan(
                cluster, plan, hook=CrashAfterEffect(effect.name, effect.target), holder="first"
            )
        cluster.world.hosts["cp-3"].disk_free = 0
        outcome = await run_from_second_machine(cluster, plan)
        await asyncio.sleep(10.0)
        hosts = cluster.world.hosts.values()
        down = [f"{h.name}/{name}" for h in hosts for name, unit in h.units.items() if not unit.up]
        assert (down, is_in_service(cluster)) == ([], True), (effect, outcome)
        assert cluster.world.violations == []


@virtual
async def test_component_that_cannot_be_restarted_is_reported_and_fails_the_run() -> None:
    cluster = fast_cluster()
    other = build_plan(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await run_plan(
            cluster, build_plan(cluster, ETCD), hook=CrashAfterEffect("stop", "etcd-2/etcd")
        )
    cluster.world.crashing.add(("etcd", "3.5.33"))
    outcome = await run_from_second_machine(cluster, other)
    assert outcome.startswith("failed"), outcome
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any(
        "left out of service by another pawl, and is still unhealthy" in why for why in waits
    )


@virtual
async def test_stopped_member_does_not_block_a_different_plan() -> None:
    """The other plan predates the crash and skips etcd, so it would wait indefinitely."""
    cluster = fast_cluster()
    other = build_plan(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await run_plan(
            cluster, build_plan(cluster, ETCD), hook=CrashAfterEffect("stop", "etcd-2/etcd")
        )
    assert (await run_from_second_machine(cluster, other)).startswith("done")
    assert is_in_service(cluster)


@virtual
async def test_paused_run_restarts_stopped_components() -> None:
    """The process was killed during an upgrade step, and an operator then paused the run."""
    cluster = fast_cluster()
    plan = build_plan(cluster, ETCD)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect("switch", "etcd-2/etcd to 3.6.14"))
    pause(cluster)
    result = await run_plan(cluster, plan, holder="again")
    assert result.outcome == "paused"
    assert "etcd on etcd-2 was left out of service by another pawl" in result.why
    assert "runs 3.5.33 again." in result.why
    assert is_in_service(cluster)


@pytest.mark.parametrize("kind", ["haproxy", "health"])
@pytest.mark.parametrize("target", [ETCD, CONTROL_PLANE], ids=["etcd", "control-plane"])
def test_run_that_fails_between_stop_and_start_restarts_the_component(
    target: Target, kind: Literal["haproxy", "health"]
) -> None:
    """The new binary is missing, which pawl detects only after the stop."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        if kind == "health":
            cluster.world.has_balancer = False
            balancer = LoadBalancerConfig(kind="health", detection_time=10.0)
            cluster.config = replace(cluster.config, load_balancer=balancer)
        plan = build_plan(cluster, target)
        action = next(s.action for s in plan.steps if isinstance(s.action, ComponentAction))
        unit_name = f"{action.host}/{action.component}"

        def fail_switch(world: World) -> None:
            raise StepFailed("the staged binary differs from the approved one.")

        cluster.world.on("before", "switch", f"{unit_name} to {action.target}", fail_switch)
        result = await run_plan(cluster, plan)
        assert result.outcome == "failed"
        assert kind == "health" or not cluster.world.violations
        assert (
            f"{action.component} on {action.host} was left out of service by this run" in result.why
        )
        assert is_in_service(cluster)

    scenario()


# -- the Lease -------------------------------------------------------------------------------------


@virtual
async def test_deleted_lease_does_not_stop_the_run() -> None:
    cluster = fast_cluster()

    def delete_lease(world: World) -> None:
        world.lease = None

    cluster.world.on("after", "stop", "etcd-2/etcd", delete_lease)
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@virtual
async def test_runner_that_acquires_a_deleted_lease_completes_the_run() -> None:
    """The second runner arrives before the first one has recreated the Lease."""
    cluster = fast_cluster()
    plan = build_plan(cluster, ETCD)
    first, outcome = cluster.session("first"), list[str]()

    async def run_first() -> None:
        try:
            await run_plan(cluster, plan, session=first, holder="first", hook=hook)
        except Fenced as error:
            outcome.append(str(error))

    hook = SuspendBefore(first, "switch", "etcd-2/etcd to 3.6.14")
    task = asyncio.create_task(run_first())
    await asyncio.sleep(20.0)
    assert not cluster.world.runs("etcd-2", "etcd")
    cluster.world.lease = None
    assert (await run_from_second_machine(cluster, plan)).startswith("done")
    first.process.thaw()
    await task
    assert len(outcome) == 1
    assert cluster.world.violations == []


@virtual
async def test_runner_keeps_the_cluster_while_the_api_is_briefly_down() -> None:
    """The second runner starts while the first one restarts the only API server."""
    cluster = SimCluster(policy=FAST_POLICY, control_planes=1, workers=1)
    plan = build_plan(cluster, CONTROL_PLANE)
    outcome: list[str] = []

    async def run_second() -> None:
        outcome.append(await run_from_second_machine(cluster, plan))

    others: list[asyncio.Task[None]] = []
    cluster.world.on(
        "after",
        "stop",
        "cp-1/kube-apiserver",
        lambda w: others.append(asyncio.create_task(run_second())),
    )
    result = await run_plan(cluster, plan, holder="first")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    await others[0]
    assert "first is working on this cluster" in outcome[0]


# -- epochs ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("epoch", [3_000_000_000, 2_147_483_000, 500_000])
def test_forged_epoch_on_one_host_does_not_block_the_others(epoch: int) -> None:
    """An attacker with write access to a worker has changed its epoch."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        worker = cluster.world.hosts["worker-2"]
        worker.epochs[cluster.world.epoch_file] = epoch
        result = await run_plan(cluster, build_plan(cluster, ETCD))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert cluster.world.lease is not None
        assert cluster.world.lease.epoch < 10
        plan = build_plan(cluster, prepare_node_upgrade(cluster))
        result = await run_plan(cluster, plan, run="run-3")
        assert result.outcome == "failed"
        assert f"worker-2 rejects commands because it stores the epoch {epoch}" in result.why
        assert "`rm /var/lib/pawl/sim.epoch` on worker-2" in result.why
        worker.epochs.clear()
        result = await run_plan(cluster, plan, run="run-4")
        assert result.outcome == "done", result.why

    scenario()


@pytest.mark.parametrize("rises", [1, 70_000])
def test_epoch_raised_by_a_host_does_not_fence_the_runner(rises: int) -> None:
    """The epoch rises during the run, but the Lease shows that no other runner took over."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()

        def raise_epoch(world: World) -> None:
            world.hosts["etcd-2"].epochs[world.epoch_file] += rises

        cluster.world.on("after", "stop", "etcd-2/etcd", raise_epoch)
        result = await run_plan(cluster, build_plan(cluster, ETCD))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_invalid_epoch_does_not_block_an_abort() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, ETCD)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect("stop", "etcd-2/etcd"))
    cluster.world.hosts["worker-1"].epochs[cluster.world.epoch_file] = 3_000_000_000
    request_abort(cluster)
    result = await run_plan(cluster, plan, holder="again")
    assert result.outcome == "aborted", result.why
    assert is_in_service(cluster)


@virtual
async def test_two_clusters_can_share_a_load_balancer_host() -> None:
    """Both clusters are upgraded at the same time, and each has a different epoch."""
    shop, bank = fast_cluster(), fast_cluster()
    for name, cluster, epoch in (("shop", shop, 3), ("bank", bank, 9000)):
        cluster.world.epoch_file = LayoutConfig().for_cluster(name).epoch_file
        for host in cluster.world.hosts.values():
            host.epochs[cluster.world.epoch_file] = epoch
    bank.world.hosts["lb-1"] = shop.world.hosts["lb-1"]
    shop.world.hosts["lb-1"].epochs[bank.world.epoch_file] = 9000
    result = await asyncio.gather(
        *(run_plan(c, build_plan(c, CONTROL_PLANE)) for c in (shop, bank))
    )
    assert [e.outcome for e in result] == ["done", "done"], result


# -- delayed commands --------------------------------------------------------------------------


@virtual
async def test_member_is_not_stopped_based_on_a_stale_observation() -> None:
    """Another member fails while the stop command waits for the host lock."""
    cluster = fast_cluster()
    world = cluster.world
    plan = build_plan(cluster, ETCD)
    late: list[Effect] = []

    class Slow(EffectRecorder):
        async def before(self, effect: Effect) -> None:
            if (effect.name, effect.target) == ("stop", "etcd-2/etcd") and not late:
                late.append(effect)
                world.slow_locks["etcd-2"] = 4.0
                world.later(1.5, lambda: world.reboot("etcd-3", 30.0))
                world.later(10.0, world.slow_locks.clear)

    quorum: list[bool] = []
    world.on("after", "stop", "etcd-2/etcd", lambda w: quorum.append(w.etcd.has_quorum()))
    result = await run_plan(cluster, plan, hook=Slow())
    assert (result.outcome, world.violations) == ("done", []), result.why
    assert quorum == [True]


@pytest.mark.parametrize("when", ["before the last look", "after it"])
def test_api_server_is_not_drained_based_on_a_stale_observation(when: str) -> None:
    """Another API server fails while the drain command waits for the host lock."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        world, late = cluster.world, list[Effect]()
        plan = build_plan(cluster, CONTROL_PLANE)

        class Slow(EffectRecorder):
            async def before(self, effect: Effect) -> None:
                if effect.name == "drain-balancer" and not late:
                    late.append(effect)
                    if when == "after it":
                        world.slow_locks["lb-1"] = 3.0
                        world.later(1.0, lambda: world.reboot("cp-3", 30.0))
                        world.later(8.0, world.slow_locks.clear)
                    else:
                        world.reboot("cp-3", 30.0)

        serving: list[int] = []

        def count(w: World) -> None:
            serving.append(sum(w.api_ready(h) for h in ("cp-1", "cp-2", "cp-3")))

        for host in ("cp-1", "cp-2", "cp-3"):
            world.on("before", "drain", host, count)
        result = await run_plan(cluster, plan, hook=Slow())
        assert (result.outcome, world.violations) == ("done", []), result.why
        assert min(serving) == 3, "a server was drained while another was down"

    scenario()
