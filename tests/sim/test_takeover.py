"""Tests of takeover by a second runner: clock skew, the Lease, and fencing epochs.

In every case, stopped components are restarted and no second machine goes down.
"""

from __future__ import annotations

import asyncio
from typing import Literal

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.engine.election import LEASE_SECONDS
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions.action import Swap
from pawl.core.model.errors import Fenced, StepFailed
from pawl.core.model.events import Waiting
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.planning.rollback.steps import plan_rollback
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sim.clusters import CONTROL_PLANE, ETCD, QUICK, nodes_only, quick
from support.sim.faults import Dies, SleepBefore, aborts, elsewhere
from support.sim.harness import RUN, Crash, EffectRecorder, drive, pause, planned, versions, virtual
from support.sim.outcomes import running

# -- clocks ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("offset", [15.0, 3600.0, -3600.0])
@pytest.mark.parametrize("allowed", [True, False])
def test_runner_with_a_skewed_clock_cannot_take_over_from_a_live_runner(
    offset: float, allowed: bool
) -> None:
    """The first runner has stopped a member and is still alive. The second runner's clock is
    skewed, which the policy may allow."""

    @virtual
    async def go() -> None:
        limits = LimitConfig(clock_offset=1e9 if allowed else 1.0)
        cluster = SimCluster(policy=replace(QUICK, limits=limits))
        plan = planned(cluster, ETCD)
        session = cluster.session("other")
        session.process.clock.offset = offset
        told: list[str] = []

        async def comes() -> None:
            told.append(await elsewhere(cluster, plan, session))

        others: list[asyncio.Task[None]] = []
        cluster.world.on(
            "after", "stop", "etcd-2/etcd", lambda w: others.append(asyncio.create_task(comes()))
        )
        ended = await drive(cluster, plan, holder="first")
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
        await others[0]
        assert ("first is working on this cluster" if allowed else "has a clock offset of") in told[
            0
        ]

    go()


@virtual
async def test_skewed_clock_does_not_block_a_rollback_or_an_abort() -> None:
    cluster = quick()
    plan = planned(cluster, ETCD)
    with pytest.raises(Crash):
        await drive(cluster, plan, hook=Dies("start", "etcd-2/etcd"))
    view = read_run_state(cluster.journal, RUN)
    back = plan_rollback(plan, view, cluster.state(), cluster.config)
    session = cluster.session()
    session.process.clock.offset = 60.0
    ended = await drive(cluster, back, session=session, run="run-2")
    assert ended.outcome == "done", ended.why
    aborts(cluster)
    ended = await drive(cluster, plan, session=session)
    assert ended.outcome == "aborted", ended.why


@pytest.mark.parametrize("offset", [3600.0, -3600.0])
def test_crashed_runner_with_a_skewed_clock_does_not_block_a_takeover(offset: float) -> None:
    @virtual
    async def go() -> None:
        limits = LimitConfig(clock_offset=1e9)
        cluster = SimCluster(policy=replace(QUICK, limits=limits))
        plan = planned(cluster, ETCD)
        session = cluster.session("first")
        session.process.clock.offset = offset
        with pytest.raises(Crash):
            await drive(cluster, plan, session=session, hook=Dies("stop", "etcd-2/etcd"))
        died = cluster.world.now
        assert (await elsewhere(cluster, plan)).startswith("done"), (
            "the second runner did not take over"
        )
        back = [c.at for c in cluster.world.changes if c.identity == ("start", "etcd-2/etcd")]
        assert LEASE_SECONDS <= back[0] - died < 2 * LEASE_SECONDS
        assert cluster.world.violations == []

    go()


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
    async def go() -> None:
        cluster = quick()
        plan = planned(cluster, target)  # type: ignore[arg-type]
        before = versions(cluster)

        class DiesAtVerb(EffectRecorder):
            async def after(self, effect: Effect) -> None:
                if effect.name == verb and effect.target.startswith(unit):
                    raise Crash

        with pytest.raises(Crash):
            await drive(cluster, plan, hook=DiesAtVerb(), holder="first")
        assert not running(cluster)
        cluster.world.hosts["cp-3"].disk_free = 0
        told = await elsewhere(cluster, plan)
        assert "0.0 GB free" in told, told
        await asyncio.sleep(10.0)
        assert running(cluster)
        assert versions(cluster) == before, "recovery must keep the old versions"
        assert cluster.world.violations == []

    go()


SERVICE_EFFECTS = ("stop", "switch", "set-flags", "start", "drain-balancer", "enable-balancer")
"""The effects that take a component out of service or return it to service."""


def kind(effect: Effect) -> tuple[str, ...]:
    """Return the effect name, host role and component: "stop etcd-2/etcd" -> (stop, etcd, etcd)."""
    host, _, what = effect.target.partition("/")
    return (effect.name, host.partition("-")[0], what.partition(" ")[0])


@virtual
async def test_takeover_restarts_stopped_components_after_a_crash_at_any_effect() -> None:
    """Crash a full run after the first effect of each kind on each host role."""
    smooth, watch = quick(), EffectRecorder()
    assert (await drive(smooth, planned(smooth), hook=watch)).outcome == "done"
    first = {kind(e): e for e in reversed(watch.effects) if e.name in SERVICE_EFFECTS}
    assert {name for name, *_ in first} == set(SERVICE_EFFECTS)
    for effect in first.values():
        cluster = quick()
        plan = planned(cluster)
        with pytest.raises(Crash):
            await drive(cluster, plan, hook=Dies(effect.name, effect.target), holder="first")
        cluster.world.hosts["cp-3"].disk_free = 0
        told = await elsewhere(cluster, plan)
        await asyncio.sleep(10.0)
        hosts = cluster.world.hosts.values()
        down = [f"{h.name}/{name}" for h in hosts for name, unit in h.units.items() if not unit.up]
        assert (down, running(cluster)) == ([], True), (effect, told)
        assert cluster.world.violations == []


@virtual
async def test_component_that_cannot_be_restarted_is_reported_and_fails_the_run() -> None:
    cluster = quick()
    other = planned(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await drive(cluster, planned(cluster, ETCD), hook=Dies("stop", "etcd-2/etcd"))
    cluster.world.crashing.add(("etcd", "3.5.33"))
    told = await elsewhere(cluster, other)
    assert told.startswith("failed"), told
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any(
        "left out of service by another pawl, and is still unhealthy" in why for why in waits
    )


@virtual
async def test_stopped_member_does_not_block_a_different_plan() -> None:
    """The other plan predates the crash and skips etcd, so it would wait indefinitely."""
    cluster = quick()
    other = planned(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await drive(cluster, planned(cluster, ETCD), hook=Dies("stop", "etcd-2/etcd"))
    assert (await elsewhere(cluster, other)).startswith("done")
    assert running(cluster)


@virtual
async def test_paused_run_restarts_stopped_components() -> None:
    """The process was killed during an upgrade step, and an operator then paused the run."""
    cluster = quick()
    plan = planned(cluster, ETCD)
    with pytest.raises(Crash):
        await drive(cluster, plan, hook=Dies("switch", "etcd-2/etcd to 3.6.14"))
    pause(cluster)
    ended = await drive(cluster, plan, holder="again")
    assert ended.outcome == "paused"
    assert "etcd on etcd-2 was left out of service by another pawl" in ended.why
    assert "runs 3.5.33 again." in ended.why
    assert running(cluster)


@pytest.mark.parametrize("kind", ["haproxy", "health"])
@pytest.mark.parametrize("target", [ETCD, CONTROL_PLANE], ids=["etcd", "control-plane"])
def test_run_that_fails_between_stop_and_start_restarts_the_component(
    target: Target, kind: Literal["haproxy", "health"]
) -> None:
    """The new binary is missing, which pawl detects only after the stop."""

    @virtual
    async def go() -> None:
        cluster = quick()
        if kind == "health":
            cluster.world.has_balancer = False
            balancer = LoadBalancerConfig(kind="health", detection_time=10.0)
            cluster.config = replace(cluster.config, load_balancer=balancer)
        plan = planned(cluster, target)
        swap = next(s.action for s in plan.steps if isinstance(s.action, Swap))
        lost = f"{swap.host}/{swap.component}"

        def gone(world: World) -> None:
            raise StepFailed("what lies there is not what was approved.")

        cluster.world.on("before", "switch", f"{lost} to {swap.target}", gone)
        ended = await drive(cluster, plan)
        assert ended.outcome == "failed"
        assert kind == "health" or not cluster.world.violations
        assert f"{swap.component} on {swap.host} was left out of service by this run" in ended.why
        assert running(cluster)

    go()


# -- the Lease -------------------------------------------------------------------------------------


@virtual
async def test_deleted_lease_does_not_stop_the_run() -> None:
    cluster = quick()

    def deleted(world: World) -> None:
        world.lease = None

    cluster.world.on("after", "stop", "etcd-2/etcd", deleted)
    ended = await drive(cluster, planned(cluster, ETCD))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why


@virtual
async def test_runner_that_acquires_a_deleted_lease_completes_the_run() -> None:
    """The second runner arrives before the first one has recreated the Lease."""
    cluster = quick()
    plan = planned(cluster, ETCD)
    first, told = cluster.session("first"), list[str]()

    async def begins() -> None:
        try:
            await drive(cluster, plan, session=first, holder="first", hook=hook)
        except Fenced as error:
            told.append(str(error))

    hook = SleepBefore(first, "switch", "etcd-2/etcd to 3.6.14")
    task = asyncio.create_task(begins())
    await asyncio.sleep(20.0)
    assert not cluster.world.runs("etcd-2", "etcd")
    cluster.world.lease = None
    assert (await elsewhere(cluster, plan)).startswith("done")
    first.process.thaw()
    await task
    assert len(told) == 1
    assert cluster.world.violations == []


@virtual
async def test_runner_keeps_the_cluster_while_the_api_is_briefly_down() -> None:
    """The second runner starts while the first one restarts the only API server."""
    cluster = SimCluster(policy=QUICK, control_planes=1, workers=1)
    plan = planned(cluster, CONTROL_PLANE)
    told: list[str] = []

    async def comes() -> None:
        told.append(await elsewhere(cluster, plan))

    others: list[asyncio.Task[None]] = []
    cluster.world.on(
        "after",
        "stop",
        "cp-1/kube-apiserver",
        lambda w: others.append(asyncio.create_task(comes())),
    )
    ended = await drive(cluster, plan, holder="first")
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    await others[0]
    assert "first is working on this cluster" in told[0]


# -- epochs ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("epoch", [3_000_000_000, 2_147_483_000, 500_000])
def test_forged_epoch_on_one_host_does_not_block_the_others(epoch: int) -> None:
    """An attacker with write access to a worker has changed its epoch."""

    @virtual
    async def go() -> None:
        cluster = quick()
        worker = cluster.world.hosts["worker-2"]
        worker.epochs[cluster.world.epoch_file] = epoch
        ended = await drive(cluster, planned(cluster, ETCD))
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
        assert cluster.world.lease is not None
        assert cluster.world.lease.epoch < 10
        plan = planned(cluster, nodes_only(cluster))
        ended = await drive(cluster, plan, run="run-3")
        assert ended.outcome == "failed"
        assert f"worker-2 rejects commands because it stores the epoch {epoch}" in ended.why
        assert "`rm /var/lib/pawl/sim.epoch` on worker-2" in ended.why
        worker.epochs.clear()
        ended = await drive(cluster, plan, run="run-4")
        assert ended.outcome == "done", ended.why

    go()


@pytest.mark.parametrize("rises", [1, 70_000])
def test_epoch_raised_by_a_host_does_not_fence_the_runner(rises: int) -> None:
    """The epoch rises during the run, but the Lease shows that no other runner took over."""

    @virtual
    async def go() -> None:
        cluster = quick()

        def raised(world: World) -> None:
            world.hosts["etcd-2"].epochs[world.epoch_file] += rises

        cluster.world.on("after", "stop", "etcd-2/etcd", raised)
        ended = await drive(cluster, planned(cluster, ETCD))
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why

    go()


@virtual
async def test_invalid_epoch_does_not_block_an_abort() -> None:
    cluster = quick()
    plan = planned(cluster, ETCD)
    with pytest.raises(Crash):
        await drive(cluster, plan, hook=Dies("stop", "etcd-2/etcd"))
    cluster.world.hosts["worker-1"].epochs[cluster.world.epoch_file] = 3_000_000_000
    aborts(cluster)
    ended = await drive(cluster, plan, holder="again")
    assert ended.outcome == "aborted", ended.why
    assert running(cluster)


@virtual
async def test_two_clusters_can_share_a_load_balancer_host() -> None:
    """Both clusters are upgraded at the same time, and each has a different epoch."""
    shop, bank = quick(), quick()
    for name, cluster, epoch in (("shop", shop, 3), ("bank", bank, 9000)):
        cluster.world.epoch_file = LayoutConfig().for_cluster(name).epoch
        for host in cluster.world.hosts.values():
            host.epochs[cluster.world.epoch_file] = epoch
    bank.world.hosts["lb-1"] = shop.world.hosts["lb-1"]
    shop.world.hosts["lb-1"].epochs[bank.world.epoch_file] = 9000
    ended = await asyncio.gather(*(drive(c, planned(c, CONTROL_PLANE)) for c in (shop, bank)))
    assert [e.outcome for e in ended] == ["done", "done"], ended


# -- delayed commands --------------------------------------------------------------------------


@virtual
async def test_member_is_not_stopped_based_on_a_stale_observation() -> None:
    """Another member fails while the stop command waits for the host lock."""
    cluster = quick()
    world = cluster.world
    plan = planned(cluster, ETCD)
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
    ended = await drive(cluster, plan, hook=Slow())
    assert (ended.outcome, world.violations) == ("done", []), ended.why
    assert quorum == [True]


@pytest.mark.parametrize("when", ["before the last look", "after it"])
def test_api_server_is_not_drained_based_on_a_stale_observation(when: str) -> None:
    """Another API server fails while the drain command waits for the host lock."""

    @virtual
    async def go() -> None:
        cluster = quick()
        world, late = cluster.world, list[Effect]()
        plan = planned(cluster, CONTROL_PLANE)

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
        ended = await drive(cluster, plan, hook=Slow())
        assert (ended.outcome, world.violations) == ("done", []), ended.why
        assert min(serving) == 3, "a server was drained while another was down"

    go()
