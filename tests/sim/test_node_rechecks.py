"""The checks immediately before a node is restarted or deleted, and autoscaler protection."""

from collections.abc import Callable

import pytest

from pawl.core.engine.effects import Effect
from pawl.core.model.errors import Refused
from pawl.core.model.events import Aborted
from pawl.core.model.facts.markers import DELETION_TAINT
from pawl.core.model.plan import Target
from pawl.core.model.waivers import Waiver
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sim.clusters import prepare_node_replacement, prepare_node_upgrade
from support.sim.harness import (
    RUN,
    build_plan,
    pause,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
)
from support.sim.maintenance import HOOKS, cluster_with, cordoned, history, hook

NODE = "worker-2"


class BeforeEffect:
    """An effect hook that calls a function before each effect."""

    def __init__(self, function: Callable[[Effect], None]) -> None:
        self._function = function

    async def before(self, effect: Effect) -> None:
        self._function(effect)

    async def after(self, effect: Effect) -> None: ...


class AfterEffect(BeforeEffect):
    """An effect hook that calls a function after each effect that the gate has permitted."""

    before, after = BeforeEffect.after, BeforeEffect.before


def add_idle_volume(world: World) -> None:
    world.pods.deployments.append(
        Deployment(namespace="shop", name="db", replicas=0, volume_node=NODE)
    )


def pods_on(world: World, node: str) -> list[str]:
    return [
        p.name
        for p in world.pods.pods.values()
        if p.node == node and not p.owner.startswith("DaemonSet")
    ]


def protected(world: World) -> set[str]:
    return {n.name for n in world.nodes.values() if n.scale_down_disabled}


@pytest.mark.parametrize("is_cordoned_again", [False, True])
@pytest.mark.parametrize("disruption", ["reboot", "stop", "retire-machine", "run-hook"])
@virtual
async def test_node_that_received_pods_is_drained_again(
    disruption: str, is_cordoned_again: bool
) -> None:
    second = [hook("second", "after_drain")] if disruption == "run-hook" else []
    cluster = cluster_with(hook("first", "after_drain", run_on="workstation"), *second, workers=3)
    world, arrived, disrupted = cluster.world, [], []
    prepare = {"stop": prepare_node_upgrade, "retire-machine": prepare_node_replacement}.get(
        disruption
    )
    plan = build_plan(
        cluster, prepare(cluster) if prepare else Target(reboot="always", pool="default")
    )

    def uncordon(world: World) -> None:
        world.nodes[NODE].unschedulable, world.nodes[NODE].taints = False, []
        world.pods.deployments.append(Deployment(namespace="shop", name="new", replicas=6))
        world.settle()
        arrived.extend(pods_on(world, NODE))
        world.nodes[NODE].unschedulable = is_cordoned_again

    def record(effect: Effect) -> None:
        if (
            arrived
            and effect.name == disruption
            and NODE in effect.target
            and "first" not in effect.target
        ):
            disrupted.append((world.nodes[NODE].unschedulable, pods_on(world, NODE)))

    world.on("after", "run-hook", f"first {NODE}", uncordon)
    ended = await run_plan(cluster, plan, hook=AfterEffect(record))
    if is_cordoned_again:  # The watch reports a pod that was scheduled on a cordoned node.
        assert ended.outcome == "paused"
        resume(cluster)
        ended = await run_plan(cluster, plan, hook=AfterEffect(record))
    assert ended.outcome == "done", ended.why
    assert disrupted[0] == (True, [])


@virtual
async def test_control_plane_returns_to_service_before_its_node_is_drained_again() -> None:
    cluster = cluster_with(kubeadm=True)
    world, serving = cluster.world, []

    def interfere(effect: Effect) -> None:
        if (effect.name, effect.target) == ("cordon", "cp-2"):
            serving.append(cluster.state().is_serving("cp-2"))
        if effect.name == "stop" and "cp-2" in effect.target and len(serving) == 1:
            world.nodes["cp-2"].unschedulable = False

    plan = build_plan(cluster, Target(reboot="always", pool="control-plane"))
    ended = await run_plan(cluster, plan, hook=BeforeEffect(interfere))
    assert ended.outcome == "done", ended.why
    assert history(cluster, "cp-2") == ["cordon", "cordon", "reboot", "uncordon"]
    assert (serving, world.violations) == ([True, True], [])


@virtual
async def test_early_uncordon_after_the_reboot_does_not_fail_verification() -> None:
    cluster = cluster_with(*HOOKS)
    node = cluster.world.nodes[NODE]
    cluster.world.on(
        "after",
        "run-hook",
        f"before_uncordon {NODE}",
        lambda _: setattr(node, "unschedulable", False),
    )
    ended = await run_plan(cluster, build_plan(cluster, Target(reboot="always", pool="default")))
    assert (ended.outcome, node.cordoned_by, protected(cluster.world)) == ("done", "", set())


@virtual
async def test_before_drain_hook_runs_for_a_node_that_an_earlier_run_cordoned() -> None:
    cluster = cluster_with(hook("ceph-healthy", "before_drain"), workers=3)
    world = cluster.world
    world.nodes[NODE].unschedulable, world.nodes[NODE].cordoned_by = True, "pawl:earlier"
    world.failing_hooks.add("ceph-healthy")
    ended = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert ended.outcome == "paused"
    assert [c for c in world.changes if c.verb in ("evict", "switch")] == []


@virtual
async def test_idle_local_volume_is_deleted_only_with_a_waiver() -> None:
    cluster = cluster_with()
    add_idle_volume(cluster.world)
    target = prepare_node_replacement(cluster)
    with pytest.raises(Refused, match="PAWL-W106 PersistentVolume"):
        plan_with_drain_forecast(cluster, target)
    waiver = Waiver(code="PAWL-W106", owner="shop", expires="2999-01-01", reason="A cache.")
    plan = plan_with_drain_forecast(cluster, target, waivers=(waiver,))
    assert (await run_plan(cluster, plan)).outcome == "done"


@pytest.mark.parametrize("trigger", ["worker-1", NODE])
@virtual
async def test_volume_that_appears_during_the_run_keeps_its_machine(trigger: str) -> None:
    cluster = cluster_with()
    world = cluster.world
    plan = plan_with_drain_forecast(cluster, prepare_node_replacement(cluster))
    world.on("after", "cordon", trigger, add_idle_volume)
    for _ in range(2):
        ended = await run_plan(cluster, plan)
        assert (ended.outcome, NODE in world.nodes, cordoned(cluster)) == ("paused", True, [])
        assert "PAWL-W106" in ended.why
        resume(cluster)
    world.pods.deployments.pop()
    assert (await run_plan(cluster, plan)).outcome == "done"


@pytest.mark.parametrize("is_cordoned", [False, True])
@virtual
async def test_only_the_node_in_progress_is_protected_from_scale_down(is_cordoned: bool) -> None:
    cluster = cluster_with(*HOOKS, workers=3)
    world, seen = cluster.world, []
    world.nodes[NODE].unschedulable = is_cordoned
    world.on("after", "run-hook", f"after_drain {NODE}", lambda w: seen.append(protected(w)))
    ended = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert (ended.outcome, seen, protected(world)) == ("done", [{NODE}], set())
    assert world.nodes[NODE].unschedulable is is_cordoned


@virtual
async def test_new_node_is_protected_from_scale_down_until_the_run_is_aborted() -> None:
    cluster = cluster_with()
    plan = build_plan(cluster, prepare_node_replacement(cluster))
    cluster.world.on("after", "cordon", NODE, lambda _: pause(cluster))
    assert (await run_plan(cluster, plan)).outcome == "paused"
    assert protected(cluster.world) == {"default-new-2"}
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="test", by="test"))
    assert (await run_plan(cluster, plan)).outcome == "aborted"
    assert protected(cluster.world) == set()


@virtual
async def test_taint_that_a_restarting_autoscaler_removes_is_restored() -> None:
    cluster = cluster_with()
    node, removed = cluster.world.nodes[NODE], []

    def restart_autoscaler(effect: Effect) -> None:
        if effect.name == "evict" and DELETION_TAINT in node.taints and not removed:
            node.taints.remove(DELETION_TAINT)
            removed.append(effect)

    plan = build_plan(cluster, prepare_node_replacement(cluster))
    ended = await run_plan(cluster, plan, hook=BeforeEffect(restart_autoscaler))
    assert (ended.outcome, len(removed), DELETION_TAINT in node.taints) == ("done", 1, True)
