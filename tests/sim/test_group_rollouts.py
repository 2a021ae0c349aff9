"""Upgrades that replace the machines of groups, including interrupted ones."""

import itertools
from contextlib import suppress

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.events import StepDone
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Target
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.report.report import etcd_rounds
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.kubernetes.rollout import SimAddOn
from pawl.simulator.virtual import run_virtual
from support.sampling import full, strided
from support.sim.group_runs import At, abort, changes, complete, kill, target_for
from support.sim.groups import POLICY, assert_settled, grouped
from support.sim.harness import (
    FULL_UPGRADE,
    RUN,
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    approve,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.rollback import offered_rollbacks, roll_back

SHAPES = [("etcd", False), *itertools.product(("control-plane", "worker"), (True, False))]


@pytest.mark.parametrize("kubelets", [True, False])
@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_every_machine_is_replaced_once(surge: bool, kubelets: bool) -> None:
    cluster = grouped(surge=surge, kubelets=kubelets, kubernetes="1.30.14", etcd_version="3.4.37")
    await complete(
        cluster, plan_with_drain_forecast(cluster, Target(kubernetes="1.31.14", etcd="3.5.33"))
    )
    running = versions(cluster)
    assert running["etcd"] == {"3.5.33"}
    assert running["kubelet"] == running["kube-apiserver"] == running["controllers"] == {"1.31.14"}
    assert len(changes(cluster, "add-machine")) == 9
    assert_settled(cluster)


@virtual
async def test_groups_mix_with_hosts_that_are_upgraded_in_place() -> None:
    cluster = SimCluster(workers=6, policy=POLICY)
    cluster.add_group("etcd", hosts=("etcd-1", "etcd-2"))
    cluster.add_group("worker", "web", ("worker-1", "worker-2"))
    cluster.add_group("worker", "db", ("worker-3", "worker-4"), surge=False)
    await complete(cluster, plan_with_drain_forecast(cluster, FULL_UPGRADE))
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    assert versions(cluster)["etcd"] == {"3.6.14"}
    assert len(changes(cluster, "remove-machine")) == 6
    assert_settled(cluster, 2)


@virtual
async def test_control_plane_of_single_machine_groups_is_replaced_in_turn() -> None:
    cluster = grouped("worker", kubelets=True)
    for host in ("cp-1", "cp-2", "cp-3"):
        cluster.add_group("control-plane", f"zone-{host}", (host,)).can_surge = False
    await complete(cluster, build_plan(cluster, Target(kubernetes="1.37.0")))
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    assert len(cluster.world.balancer) == 3
    assert cluster.world.violations == []


@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_only_control_plane_machine_is_replaced(surge: bool) -> None:
    cluster = grouped("control-plane", control_planes=1, surge=surge)
    plan = build_plan(cluster, target_for("control-plane"))
    assert plan.api_outages == (0 if surge else 1)
    await complete(cluster, plan)
    assert_settled(cluster, 1)


@pytest.mark.parametrize("loses_journal", [False, True])
@virtual
async def test_later_hops_replace_the_machines_of_earlier_hops(loses_journal: bool) -> None:
    cluster = grouped(kubelets=True, kubernetes="1.33.0", etcd_version="3.4.37")
    plan = build_plan(cluster, releases={f"1.{m}": f"1.{m}.0" for m in (34, 35, 36)})
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=At("after", "retire-machine", kill, nth=11))
    if loses_journal:
        cluster.journal = MemoryJournal()
    await complete(cluster, plan)
    launches = {name: group.launches for name, group in cluster.world.groups.items()}
    assert launches == {"etcd": 6, "control-plane": 12, "default": 6}
    assert len(changes(cluster, "publish")) == 8
    assert_settled(cluster)


@virtual
async def test_new_image_is_rolled_out_without_a_version_change() -> None:
    cluster, same = grouped(kubelets=True), Target(kubernetes="1.36.0", etcd="3.5.33")
    assert [s.id for s in build_plan(cluster, same).steps] == ["verify"]
    for group in cluster.world.groups.values():
        group.revision += 1
    await complete(cluster, plan_with_drain_forecast(cluster, same))
    assert len(changes(cluster, "add-machine")) == 9
    assert [s.id for s in build_plan(cluster, same).steps] == ["verify"]
    assert_settled(cluster)


@virtual
async def test_templates_wait_for_the_approval_and_for_the_last_api_server() -> None:
    cluster = grouped(policy=replace(POLICY, approvals=("control-plane-finalize",)))
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    assert (await run_plan(cluster, plan, wait=False)).outcome == "paused"
    assert changes(cluster, "snapshot")
    assert not changes(cluster, "publish")
    approve(cluster, plan, "control-plane-finalize")
    seen: list[set[str]] = []
    hook = At("before", "publish", lambda: seen.append(versions(cluster)["kube-apiserver"]), nth=2)
    await complete(cluster, plan, hook=hook)
    assert seen == [{"1.37.0"}]


@virtual
async def test_run_pauses_until_the_operator_updates_the_template() -> None:
    cluster = grouped("worker")
    cluster.config = replace(
        cluster.config, groups=(replace(cluster.config.groups[0], publish=()),)
    )
    plan = build_plan(cluster, target_for("worker"))
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "paused"
    assert "Update it to 1.36.1" in ended.why
    assert changes(cluster, "add-machine") == []
    cluster.world.groups["default"].publish(cluster.world, "1.36.1")
    resume(cluster)
    await complete(cluster, plan)


@virtual
async def test_canary_reports_the_add_on_images_that_it_applied() -> None:
    cluster, proxy = grouped("control-plane"), "kube-system/DaemonSet/kube-proxy"
    add_on = SimAddOn(proxy, (("kube-proxy", "kube-proxy:v1.36.1"),))
    hook = At("after", "surge", lambda: cluster.world.add_ons.update({proxy: add_on}))
    await complete(cluster, build_plan(cluster, target_for("control-plane")), hook=hook)
    notes = [e.note for e in cluster.journal.events(RUN) if isinstance(e, StepDone)]
    assert sum("kube-proxy:v1.36.1" in note for note in notes) == 1


def test_dry_run_replaces_simulated_machines() -> None:
    async def inputs():
        cluster = grouped(kubelets=True)
        return build_plan(cluster), cluster.state(), cluster.config

    ended, made, violations = simulate_run(*run_virtual(inputs()))
    assert (ended.outcome, violations) == ("done", ()), ended.why
    assert sum(change.verb == "remove-machine" for change in made) == 9


@pytest.mark.parametrize("surge", [True, full(False)])
@virtual
async def test_run_survives_a_crash_at_every_effect(surge: bool) -> None:
    cluster, hook, ended = grouped(surge=surge, kubelets=True), CrashAtEachEffect(), None
    plan = build_plan(cluster)
    while ended is None:
        with suppress(Crash):
            ended = await run_plan(cluster, plan, hook=hook)
    assert ended.outcome == "done", ended.why
    assert len(changes(cluster, "add-machine")) == 9
    assert_settled(cluster)


@virtual
async def test_concurrent_surges_survive_a_crash_at_every_effect() -> None:
    cluster = grouped("worker", workers=8, policy=replace(POLICY, limits=LimitConfig(max_surge=3)))
    plan, hook, ended = build_plan(cluster, target_for("worker")), CrashAtEachEffect(), None
    while ended is None:
        with suppress(Crash):
            ended = await run_plan(cluster, plan, hook=hook)
    assert ended.outcome == "done", ended.why
    steps = (
        (c.verb == "add-machine") - (c.verb == "remove-machine") for c in cluster.world.changes
    )
    assert 1 < max(itertools.accumulate(steps)) <= 3
    assert len(changes(cluster, "add-machine")) == 8
    assert_settled(cluster, 8)


@strided(9)
@pytest.mark.parametrize("recovery", ["lost journal", "new plan", "abort", "rollback"])
@pytest.mark.parametrize(("role", "surge"), SHAPES)
@virtual
async def test_other_run_settles_a_canary_that_was_killed_at_any_effect(
    role: GroupRole, surge: bool, recovery: str, stride: int
) -> None:
    target, recorder = target_for(role), EffectRecorder()
    model = grouped(role, surge=surge, elections=None, workloads=False)
    before, plan = versions(model), build_plan(model, target)
    await run_plan(model, plan, hook=recorder)
    canary = next(s.id for s in plan.steps if isinstance(s.action, ReplaceMachine))
    points = {e.name: i for i, e in enumerate(recorder.effects) if e.step == canary}
    assert "retire-machine" in points
    cases = [*itertools.product(points.values(), ("before", "after"))]
    for index, when in cases[stride // 2 :: stride]:
        print(when, recorder.effects[index])
        cluster = grouped(role, surge=surge, elections=None, workloads=False)
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=EffectRecorder(index, when))
        if recovery == "abort":
            await abort(cluster, plan)
        elif recovery == "rollback":
            await roll_back(cluster)
            assert versions(cluster) == before
        else:
            cluster.journal = MemoryJournal()
            await complete(cluster, build_plan(cluster, target) if recovery == "new plan" else plan)
            assert versions(cluster) == versions(model)
        assert_settled(cluster)


@pytest.mark.parametrize(("replaced", "path"), [(1, "best-effort"), (2, "previous-minor")])
@virtual
async def test_partly_replaced_control_plane_can_be_rolled_back(replaced: int, path: str) -> None:
    cluster = grouped(kubelets=True)
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=At("before", "hold-group", kill, nth=replaced + 1))
    assert (await offered_rollbacks(cluster))[-1].snapshot
    (warning,) = (await roll_back(cluster)).findings
    assert warning.code == "PAWL-C029"
    assert ("best effort" in warning.message) == (path == "best-effort")
    assert changes(cluster, "publish") == ["control-plane 1.37.0", "control-plane 1.36.0"]
    assert versions(cluster)["kube-apiserver"] == {"1.36.0"}
    assert_settled(cluster)


@virtual
async def test_report_expects_a_leader_change_for_each_round_of_replacements() -> None:
    cluster = grouped("etcd", etcd_version="3.4.37")
    plan = build_plan(cluster, target_for("etcd"))
    assert etcd_rounds(plan) == sum(s.id.endswith("/publish") for s in plan.steps) > 1


@pytest.mark.parametrize("has_hook", [False, True])
@virtual
async def test_old_node_drains_during_a_slow_registration_unless_it_has_a_hook(
    has_hook: bool,
) -> None:
    class SlowRegistration(EffectRecorder):
        async def before(self, effect: Effect) -> None:
            if effect.name == "enable-balancer":
                await anyio.sleep(30.0)
            await super().before(effect)

    cluster, recorder = grouped("control-plane", kubelets=True), SlowRegistration()
    hook = HookConfig(
        name="unregister", when="after_drain", run_on="workstation", command=("true",)
    )
    cluster.config = replace(cluster.config, hooks=(hook,) if has_hook else ())
    plan = build_plan(cluster, target_for("control-plane"))
    assert (await run_plan(cluster, plan, hook=recorder)).outcome == "done"
    first = ["enable-balancer", "cordon"] if has_hook else ["cordon", "enable-balancer"]
    expected = [*first, "drain-balancer", "retire-machine"]
    assert [e.name for e in recorder.effects if e.name in expected] == 3 * expected
    assert_settled(cluster)
