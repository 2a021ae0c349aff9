"""Tests that steps run in plan order despite elections, crashes, resumes and deleted binaries."""

import os
import random
from collections.abc import Callable

import anyio
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.engine.runner import StopRequest
from pawl.core.model.actions import (
    UpgradeApiServer,
    UpgradeController,
    UpgradeEtcdMember,
    UpgradeKubeProxy,
    UpgradeNode,
)
from pawl.core.model.errors import Refused
from pawl.core.model.events import StepDone
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.machine import SimHost
from pawl.simulator.world import World
from support.groups import ALL_ROLES, Replacing
from support.sim.clusters import ETCD, FAST_POLICY
from support.sim.faults import OnStepStart, resume_and_complete
from support.sim.harness import RUN, Crash, build_plan, resume, run_plan, virtual

EXAMPLES = int(os.environ.get("PAWL_EXAMPLES", "15"))
"""Kept low, as in tests/property. Set PAWL_EXAMPLES=500 for a thorough search."""
RELEASES = {"1.37": "1.37.2", "3.6": "3.6.14"}
LONG_TIMEOUTS = TimeoutConfig(member_healthy=7200.0, machine_ready=3600.0)


class Crashes:
    """Simulates SIGKILL at the given hook calls, counted across all processes of a run."""

    def __init__(self, at: set[int]) -> None:
        self._at, self._seen = at, 0

    async def before(self, effect: Effect) -> None:
        self._count()

    async def after(self, effect: Effect) -> None:
        self._count()

    def _count(self) -> None:
        self._seen += 1
        if self._seen in self._at:
            raise Crash


def step_ids_by_switch(plan: Plan) -> dict[str, str]:
    """Map each binary switch, such as "etcd-2/etcd to 3.6.14", to the ID of its step."""
    found = {}
    for step in plan.steps:
        match step.action:
            case UpgradeEtcdMember(host=host, target=target):
                found[f"{host}/etcd to {target}"] = step.id
            case UpgradeApiServer(host=host, target=target):
                found[f"{host}/kube-apiserver to {target}"] = step.id
            case UpgradeController(host=host, component=component, target=target):
                found[f"{host}/{component} to {target}"] = step.id
            case UpgradeNode(node=host, target=target):
                found[f"{host}/kubelet to {target}"] = step.id
            case UpgradeKubeProxy(host=host, target=target):
                found[f"{host}/kube-proxy to {target}"] = step.id
    return found


def order_violations(plan: Plan, cluster: SimCluster) -> list[str]:
    """Describe each binary switch that happened before one that it depends on."""
    names, before = step_ids_by_switch(plan), dict[str, set[str]]()
    for step in plan.steps:
        before[step.id] = {*step.after}.union(*(before[a] for a in step.after))
    done = [c.target for c in cluster.world.changes if c.verb == "switch" and c.target in names]
    order = [names[target] for target in dict.fromkeys(done)]
    return [
        f"{early} before {late}"
        for number, early in enumerate(order)
        for late in order[number + 1 :]
        if late in before[early]
    ]


@st.composite
def targets(draw: st.DrawFn) -> Target:
    return Replacing(
        kubernetes=draw(st.sampled_from(["", "1.37.2", "1.38.0"])),
        etcd=draw(st.sampled_from(["3.6.14", "3.6.14", "3.7.1"])),
        roles=tuple(r for r in ALL_ROLES if draw(st.sampled_from([False, False, True]))),
    )


@given(
    members=st.sampled_from([1, 3, 3, 5]),
    target=targets(),
    elections=st.integers(0, 10**6),
    crashes=st.sets(st.integers(1, 150), max_size=4),
    vanishes=st.booleans(),
)
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    derandomize=True,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
    phases=[
        Phase.explicit,
        Phase.generate,
    ],  # shrinking takes minutes, and the arguments already identify the run
)
def test_effects_follow_the_order_of_the_plan(
    members: int, target: Target, elections: int, crashes: set[int], vanishes: bool
) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY, etcd=members, workers=2, elections=elections)
        try:
            plan = build_plan(cluster, target, releases=RELEASES)
        except Refused:
            return
        rng, hook = random.Random(elections), Crashes(crashes)
        for process in range(20):
            try:
                result = await run_plan(cluster, plan, hook=hook, holder=f"process-{process}")
            except Crash:
                if vanishes:
                    clean_random_hosts(cluster, rng)
                continue
            if result.outcome == "done":
                break
            resume(cluster)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert order_violations(plan, cluster) == []

    scenario()


def delete_unused_binaries(host: SimHost) -> None:
    for component, version in host.current.items():
        host.staged[component] = {version: host.staged[component][version]}


def clean_random_hosts(cluster: SimCluster, rng: random.Random) -> None:
    """Delete the unused staged binaries on a random subset of the hosts."""
    for host in cluster.world.hosts.values():
        if rng.random() < 0.5:
            delete_unused_binaries(host)


# -- each fault at its most harmful point -------------------------------------------------------


class CrashAt:
    """Simulates SIGKILL immediately after the given effect."""

    def __init__(self, name: str, target: str) -> None:
        self._at = (name, target)

    async def before(self, effect: Effect) -> None:
        return

    async def after(self, effect: Effect) -> None:
        if (effect.name, effect.target) == self._at:
            raise Crash


def steps_done(cluster: SimCluster) -> dict[str, str]:
    return {e.step: e.note for e in cluster.journal.events(RUN) if isinstance(e, StepDone)}


@virtual
async def test_election_before_the_first_upgrade_does_not_start_the_soak_early() -> None:
    cluster = SimCluster(policy=FAST_POLICY, elections=None)
    plan = build_plan(cluster, ETCD)
    cluster.world.on("after", "snapshot", "etcd-2", lambda w: w.etcd.lead("etcd-3"))
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert order_violations(plan, cluster) == []
    guarded = ", while etcd 3.6.14 runs on etcd-2, etcd-3 and not yet on etcd-1"
    for gate in ("soak", "point-of-no-return"):
        assert guarded in steps_done(cluster)[f"etcd/3.6.14/{gate}"]


@pytest.mark.parametrize("replanned", [False, True], ids=["resumed", "a new plan"])
@pytest.mark.parametrize("effect", ["stop", "test-restore"])
def test_deleted_binaries_are_staged_again(effect: str, replanned: bool) -> None:
    """This also applies while the member that needs the binaries is stopped."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY, elections=None)
        plan = build_plan(cluster, ETCD)
        target = "etcd-2/etcd" if effect == "stop" else "etcd-2"
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=CrashAt(effect, target))
        for host in cluster.world.hosts.values():
            delete_unused_binaries(host)
        if replanned:
            plan = build_plan(cluster, ETCD)
        result = await run_plan(cluster, plan, holder="again", run="run-2" if replanned else RUN)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        stops = [c for c in cluster.world.changes if c.identity == ("stop", "etcd-2/etcd")]
        assert len(stops) == 1 or replanned, "a resumed run must not stop the member again"

    scenario()


@virtual
async def test_deleted_old_binary_is_staged_again_for_the_rollback() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    world = cluster.world
    world.crashing.add(("etcd", "3.6.14"))
    world.on("after", "start", "etcd-2/etcd", lambda w: w.hosts["etcd-2"].staged["etcd"].clear())
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert "etcd 3.5.33 is running again with the same data and is healthy" in result.why


@virtual
async def test_member_is_not_stopped_if_its_disk_filled_up_after_preflight() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    world = cluster.world

    def fill_disk() -> None:
        world.hosts["etcd-3"].disk_free = 500_000_000

    listener = OnStepStart("etcd/3.6.14/upgrade/etcd-3", fill_disk)
    result = await run_plan(cluster, build_plan(cluster, ETCD), listener=listener)
    assert result.outcome == "failed"
    assert "disk / on etcd-3: has 0.5 GB free" in result.why
    assert not [c for c in world.changes if c.identity == ("stop", "etcd-3/etcd")]
    world.hosts["etcd-3"].disk_free = 5_000_000_000
    await resume_and_complete(cluster)


@pytest.mark.parametrize("gate", ["soak", "point-of-no-return"])
def test_soak_and_point_of_no_return_fail_if_a_member_was_downgraded(gate: str) -> None:
    """An earlier plan upgraded the member, so no step of this plan checks it."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY)
        world = cluster.world
        with pytest.raises(Crash):
            await run_plan(cluster, build_plan(cluster, ETCD), hook=CrashAt("start", "etcd-3/etcd"))
        await anyio.sleep(5.0)
        plan = build_plan(cluster, ETCD)
        assert "etcd/3.6.14/upgrade/etcd-2" not in {s.id for s in plan.steps}

        def downgrade_manually() -> None:
            host = world.hosts["etcd-2"]
            host.install("etcd", "3.5.33")
            host.units["etcd"].version = "3.5.33"

        listener = OnStepStart(f"/{gate}", downgrade_manually)
        result = await run_plan(cluster, plan, holder="again", run="run-2", listener=listener)
        assert result.outcome == "failed"
        assert "etcd on etcd-2 runs 3.5.33, not 3.6.14." in result.why
        assert "etcd 3.6.14 runs on etcd-2, etcd-3 and not yet on etcd-1" in result.why
        assert world.hosts["etcd-1"].current["etcd"] == "3.5.33", "the last member was upgraded"

    scenario()


@virtual
async def test_convergence_fails_immediately_if_a_member_runs_the_old_version() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    world = cluster.world

    def downgrade_manually() -> None:
        world.hosts["etcd-2"].units["etcd"].version = "3.5.33"

    result = await run_plan(
        cluster, build_plan(cluster, ETCD), listener=OnStepStart("/converge", downgrade_manually)
    )
    assert result.outcome == "failed"
    assert "etcd member etcd-2 runs 3.5.33, so the cluster version cannot become 3.6" in result.why


# -- interrupting long waits --------------------------------------------------------------------


async def seconds_to_interrupt(
    cluster: SimCluster, step: str, fault: Callable[[World], None]
) -> float:
    """Inject a fault at a step, send SIGINT 20 s later, and return the seconds until exit."""
    stop, world = StopRequest(), cluster.world
    pressed: list[float] = []

    def press() -> None:
        pressed.append(world.now)
        stop.request("SIGINT was received.")

    def inject_fault() -> None:
        fault(world)
        world.later(20.0, press)

    result = await run_plan(
        cluster, build_plan(cluster), stop=stop, listener=OnStepStart(step, inject_fault)
    )
    assert result.outcome == "interrupted", result.why
    return world.now - pressed[0]


@pytest.mark.parametrize(
    ("step", "fault"),
    [
        ("etcd/3.6.14/upgrade/etcd-1", lambda w: setattr(w.etcd, "is_advancing", True)),
        ("etcd/3.6.14/upgrade/etcd-2", lambda w: w.etcd.lagging.update({"etcd-2": 10**7})),
        ("nodes/1.37.0/upgrade/worker-2", lambda w: w.power_off("worker-2")),
    ],
    ids=["converge", "caught up", "a machine without power"],
)
def test_signal_interrupts_a_long_wait_immediately(
    step: str, fault: Callable[[World], None]
) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(
            policy=replace(FAST_POLICY, recovery_timeout=3600.0, timeouts=LONG_TIMEOUTS)
        )
        assert await seconds_to_interrupt(cluster, step, fault) < 10.0

    scenario()


@virtual
async def test_interrupted_upload_is_repeated_on_resume() -> None:
    cluster, stop = SimCluster(policy=FAST_POLICY), StopRequest()
    plan, session = build_plan(cluster, ETCD), cluster.session()

    async def stage(host: str, *_: object) -> None:
        await anyio.sleep(1200.0)

    session.runtime.stage = stage  # type: ignore[assignment, method-assign]
    cluster.world.later(30.0, lambda: stop.request("SIGINT was received."))
    began = cluster.world.now
    result = await run_plan(cluster, plan, session=session, stop=stop)
    assert result.outcome == "interrupted"
    assert cluster.world.now - began < 45.0
    assert (await run_plan(cluster, plan)).outcome == "done"


@virtual
async def test_powered_off_machine_is_awaited_for_the_recovery_timeout() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    world = cluster.world

    def power_off() -> None:
        world.excused.add("etcd-3")
        world.power_off("etcd-3")

    listener = OnStepStart("etcd/3.6.14/upgrade/etcd-3", power_off)
    began = world.now
    result = await run_plan(cluster, build_plan(cluster, ETCD), listener=listener)
    assert result.outcome == "failed"
    assert "host etcd-3 is unreachable over SSH. This did not change for 60 s." in result.why
    assert world.now - began < 180.0
