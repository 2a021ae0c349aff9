"""Runs during which a network fault affects other control plane hosts."""

import pytest

from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import RunListener
from pawl.core.model.actions import Finalization, MoveEtcdLeader, UpgradeControlPlaneNode
from pawl.core.model.errors import Unreachable
from pawl.core.model.events import AnyEvent, Paused, RunStarted, StepDone
from pawl.core.model.plan import Target
from pawl.core.steps.etcd_links import link_blocker
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.groups import replacing
from support.sim.clusters import CONTROL_PLANE, ETCD, FAST_POLICY
from support.sim.faults import OnStepStart, resume_and_complete
from support.sim.harness import RUN, Crash, EffectRecorder, build_plan, run_plan, virtual
from support.sim.outcomes import is_in_service

KUBERNETES = Target(kubernetes="1.37.0")


def kubeadm_cluster(target: Target) -> SimCluster:
    etcd = "3.5.33" if target.etcd else "3.6.14"
    return SimCluster(kubeadm=True, elections=None, etcd_version=etcd, policy=FAST_POLICY)


@pytest.mark.parametrize(
    ("target", "kind"),
    [(ETCD, MoveEtcdLeader), (ETCD, Finalization), (KUBERNETES, UpgradeControlPlaneNode)],
)
@virtual
async def test_broken_link_between_followers_blocks_the_step(target: Target, kind: type) -> None:
    cluster = kubeadm_cluster(target)
    plan, etcd = build_plan(cluster, target), cluster.world.etcd
    step = next(s for s in plan.steps if isinstance(s.action, kind))

    def partition() -> None:
        etcd.lead(step.action.host or etcd.leader)
        etcd.partitioned = set(etcd.members) - {etcd.leader}

    result = await run_plan(cluster, plan, listener=OnStepStart(step.id, partition))
    link = " and ".join(sorted(etcd.partitioned))
    assert f"{step.id}: the link between etcd members {link} is down" in result.why
    assert etcd.leader not in etcd.partitioned
    assert is_in_service(cluster)
    etcd.partitioned.clear()
    await resume_and_complete(cluster)


@virtual
async def test_run_that_waits_between_steps_names_the_broken_link_to_the_leader() -> None:
    cluster = kubeadm_cluster(ETCD)

    class Fault(RunListener):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, StepDone) and event.step.endswith("/upgrade/cp-2"):
                cluster.world.etcd.partitioned = {"cp-1", "cp-2"}

    result = await run_plan(cluster, build_plan(cluster, ETCD), listener=Fault())
    assert "Likely cause: the link between etcd members cp-1 and cp-2 is down" in result.why


@virtual
async def test_broken_link_is_not_given_as_the_cause_of_a_requested_pause() -> None:
    cluster = kubeadm_cluster(ETCD)

    def pause() -> None:
        cluster.journal.append(Paused(at=cluster.world.now, run=RUN, why="handover.", by="ana"))

    class Fault(RunListener):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, StepDone) and event.step.endswith("/upgrade/cp-2"):
                cluster.world.etcd.partitioned = {"cp-1", "cp-2"}
                cluster.world.later(30.0, pause)

    result = await run_plan(cluster, build_plan(cluster, ETCD), listener=Fault())
    assert result.why.splitlines()[0] == "Paused by ana: handover."


@pytest.mark.parametrize(("stopping", "is_blocked"), [("etcd-2", True), ("etcd-4", False)])
@virtual
async def test_only_an_end_of_a_broken_link_may_stop(stopping: str, is_blocked: bool) -> None:
    cluster = SimCluster(etcd=5, elections=None)
    cluster.world.etcd.partitioned = {"etcd-4", "etcd-5"}
    reason = await link_blocker(cluster.session().etcd, cluster.state(), stopping)
    assert (reason is not None) == is_blocked


@pytest.mark.parametrize(
    ("ends", "expected"),
    [
        (("inactive", "active"), ""),
        (("active", "unreadable"), ""),
        (("inactive", "unreadable"), "could not be checked: timed out."),
    ],
)
@virtual
async def test_one_end_must_confirm_a_link(ends: tuple[str, str], expected: str) -> None:
    state = SimCluster(elections=None).state()
    reports = dict(zip(("etcd-2", "etcd-3"), ends, strict=True))

    class Metrics:
        async def connected_peers(self, host: str, peer_count: int) -> frozenset[str]:
            if reports[host] == "unreadable":
                raise Unreachable("timed out")
            return frozenset(m.member_id for m in state.members if reports[host] == "active")

    reason = await link_blocker(Metrics(), state) or ""
    assert reason.removeprefix("the link between etcd members etcd-2 and etcd-3 ") == expected


@pytest.mark.parametrize("target", [ETCD, KUBERNETES], ids=["etcd", "node"])
@pytest.mark.parametrize("effect", [("drain-balancer", "cp-2"), ("stop", "cp-2/kube-apiserver")])
@virtual
async def test_api_server_serves_while_its_step_waits_for_another_member(
    target: Target, effect: tuple[str, str]
) -> None:
    cluster = kubeadm_cluster(target)
    world, serving = cluster.world, []

    class Fault(EffectRecorder):
        async def after(self, done: Effect) -> None:
            stops_etcd = target.etcd or "/finalize/" in done.step
            if stops_etcd and (done.name, done.target) == effect and not serving:
                world.briefly(55.0, world.etcd.stalled, "cp-3")
                world.later(50.0, lambda: serving.append(is_serving(world, "cp-2")))

    result = await run_plan(cluster, build_plan(cluster, target), hook=Fault())
    assert (result.outcome, world.violations, serving) == ("done", [], [True]), result.why


@pytest.mark.parametrize("target", [ETCD, KUBERNETES], ids=["etcd", "node"])
@pytest.mark.parametrize("effect", [("drain-balancer", "cp-2"), ("stop", "cp-2/kube-apiserver")])
@virtual
async def test_api_server_serves_while_its_interrupted_step_cannot_resume(
    target: Target, effect: tuple[str, str]
) -> None:
    cluster = kubeadm_cluster(target)
    world, plan, serving = cluster.world, build_plan(cluster, target), []

    class Kill(EffectRecorder):
        async def after(self, done: Effect) -> None:
            stops_etcd = target.etcd or "/finalize/" in done.step
            if stops_etcd and (done.name, done.target) == effect:
                raise Crash

    class Fault(RunListener):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, RunStarted):
                world.later(30.0, lambda: serving.append(is_serving(world, "cp-2")))
                world.later(35.0, world.etcd.stalled.clear)

    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=Kill())
    world.etcd.stalled.add("cp-3")
    result = await run_plan(cluster, plan, listener=Fault())
    assert (result.outcome, world.violations, serving) == ("done", [], [True]), result.why


@virtual
async def test_old_api_server_serves_while_its_successor_recovers() -> None:
    cluster = SimCluster(elections=None, policy=FAST_POLICY)
    plan = build_plan(cluster, replacing(CONTROL_PLANE, "control-plane"))
    world, old, serving = cluster.world, set(cluster.world.hosts), []

    class Fault(EffectRecorder):
        async def after(self, done: Effect) -> None:
            if done.name == "drain-balancer" and not serving:
                (new,) = set(world.hosts) - old
                world.reboot(new, 55.0)
                world.later(50.0, lambda: serving.append(is_serving(world, done.target)))

    result = await run_plan(cluster, plan, hook=Fault())
    assert (result.outcome, serving) == ("done", [True]), result.why


def is_serving(world: World, host: str) -> bool:
    return world.runs(host, "kube-apiserver") and world.balancer[host].admin == "ready"
