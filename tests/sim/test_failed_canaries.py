"""A group launches working machines again after its canary has failed."""

from itertools import product

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.conditions import HOLDS
from pawl.core.model.events import AnyEvent, StepFailed
from pawl.core.model.facts.cluster import KubeadmState
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Plan
from pawl.core.steps.groups.withdrawal import can_launch_previous
from pawl.simulator.cluster import SimCluster
from pawl.simulator.group import SimGroup
from support.groups import ALL_ROLES
from support.sampling import sampled
from support.sim.group_runs import At, abort, changes, complete, kill, target_for
from support.sim.groups import assert_settled, edit_template, grouped
from support.sim.harness import Crash, build_plan, resume, run_plan, versions, virtual
from support.sim.rollback import roll_back, rollback_plan_for, select_rollback

LAYOUTS = [(role, surge) for role, surge in product(ALL_ROLES, ("surge", "no surge"))]
LAYOUTS.remove(("etcd", "surge"))
STOPS = ("not killed", "before 2", "after 2", "before 3", "after 3")
"""The second publish withdraws the template, and the third belongs to the first retry."""
CASES = [
    "/".join((*layout, stop, remedy))
    for layout, stop, remedy in product(LAYOUTS, STOPS, ("resume", "abort", "rollback"))
]


def with_broken_release(role: GroupRole, *, surge: bool) -> tuple[SimCluster, SimGroup, Plan]:
    """Return a cluster whose machines boot only with their current version, and its upgrade."""
    cluster = grouped(role, surge=surge)
    (group,) = cluster.world.groups.values()
    working, publish = group.version, group.publish

    def publish_broken(world: object, version: str) -> None:
        group.boots = version == working
        publish(cluster.world, version)

    group.publish = publish_broken  # type: ignore[method-assign]
    return cluster, group, build_plan(cluster, target_for(role))


def fix(group: SimGroup) -> None:
    del group.publish
    group.boots = True
    edit_template(group)


@pytest.mark.parametrize(
    "case",
    sampled(
        CASES,
        "worker/surge/after 2/resume",
        "control-plane/surge/before 2/abort",
        "etcd/no surge/after 3/rollback",
    ),
)
@virtual
async def test_previous_template_is_published_at_every_stop(case: str) -> None:
    role, surge, stop, remedy = case.split("/")
    cluster, group, plan = with_broken_release(role, surge=surge == "surge")
    before, previous = versions(cluster), group.version
    when, _, nth = stop.partition(" ")
    if nth in ("killed", "3"):
        ended = await run_plan(cluster, plan)
        assert (ended.outcome, group.version) == ("failed", previous)
        assert f"published the template for {previous} again" in ended.why
        assert "still published" not in ended.why
        resume(cluster)
    if nth != "killed":
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=At(when, "publish", kill, 2 if nth == "2" else 1))
    if remedy == "abort":
        await abort(cluster, plan)
        assert (group.version, cluster.world.violations) == (previous, [])
        return
    if remedy == "resume":
        fix(group)
        resume(cluster)
        await complete(cluster, plan)
    elif (await select_rollback(cluster.session("back"))).plan:
        await roll_back(cluster)
    assert (versions(cluster) == before) == (group.version == previous) == (remedy == "rollback")
    assert_settled(cluster)


@pytest.mark.parametrize("remedy", ["resume", "new plan"])
@virtual
async def test_machine_that_the_group_launches_after_the_stop_works(remedy: str) -> None:
    cluster, group, plan = with_broken_release("worker", surge=False)
    group.can_surge, old = False, set(group.revisions)
    for name in old:  # As in an Auto Scaling group, each new machine has its own name.
        cluster.world.hosts[name].machine_id = name
    plan = build_plan(cluster, target_for("worker"))
    await run_plan(cluster, plan)
    (failed,) = set(group.revisions) - old
    group.terminate(cluster.world, failed)  # The group's health check replaces it.
    await anyio.sleep(120)
    assert [n.kubelet for n in cluster.state().nodes if n.ready] == ["1.36.0"] * 3
    fix(group)
    if remedy == "resume":
        resume(cluster)
        await complete(cluster, plan)
    else:
        await abort(cluster, plan)
        await complete(cluster, build_plan(cluster, target_for("worker")), "run-2")
    assert_settled(cluster)


@pytest.mark.parametrize(
    ("outdated", "published"),
    [(1, ["1.36.1", "1.36.0"]), (2, ["1.36.1", "1.36.0"]), (3, ["1.36.1"])],
)
@virtual
async def test_only_a_version_that_the_template_had_is_published_again(
    outdated: int, published: list[str]
) -> None:
    cluster, group, _ = with_broken_release("worker", surge=True)
    for name in sorted(group.revisions)[:outdated]:
        group.revisions[name], node = 0, cluster.world.nodes[name]
        node.kubelet = node.kube_proxy = "1.34.1"
    ended = await run_plan(cluster, build_plan(cluster, target_for("worker")))
    assert changes(cluster, "publish") == [f"default {version}" for version in published]
    assert ("-var=version={version}" in ended.why) == (outdated == 3)
    assert "1.34.1" not in ended.why


@virtual
async def test_template_stays_after_its_canary_has_passed() -> None:
    cluster = grouped("worker")
    group, plan = cluster.world.groups["default"], build_plan(cluster, target_for("worker"))
    hook = At("before", "surge", lambda: setattr(group, "has_capacity", False), nth=2)
    ended = await run_plan(cluster, plan, hook=hook)
    assert (ended.outcome, changes(cluster, "publish")) == ("failed", ["default 1.36.1"])


@virtual
async def test_failure_of_the_withdrawal_is_reported_and_an_abort_repeats_it() -> None:
    cluster, group, plan = with_broken_release("worker", surge=True)
    hook = At("after", "restore-group", lambda: setattr(group, "can_plan", False))
    ended = await run_plan(cluster, plan, hook=hook)
    assert "Could not return group default to 1.36.0: Terraform cannot plan" in ended.why
    assert "The template for 1.36.1 may be published" in ended.why
    group.can_plan = True
    await abort(cluster, plan)
    assert group.version == "1.36.0"


@virtual
async def test_template_that_was_edited_after_the_failure_is_kept() -> None:
    cluster, group, plan = with_broken_release("worker", surge=True)
    step = next(s.id for s in plan.steps if "/replace/" in s.id)
    append = cluster.journal.append

    def edit_after_the_failure(event: AnyEvent) -> object:
        if isinstance(event, StepFailed) and event.step == step:
            fix(group)
        return append(event)

    cluster.journal.append = edit_after_the_failure  # type: ignore[method-assign]
    assert "has been edited, so pawl keeps it" in (await run_plan(cluster, plan)).why
    await abort(cluster, plan)
    assert group.version == "1.36.1"


@virtual
async def test_failed_canary_of_a_rollback_returns_to_the_running_version() -> None:
    cluster = grouped("worker")
    group, plan = cluster.world.groups["default"], build_plan(cluster, target_for("worker"))
    await complete(cluster, plan)
    rollback, group.boots = rollback_plan_for(cluster, plan), False
    ended = await run_plan(cluster, rollback, run="run-back")
    assert (ended.outcome, group.version) == ("failed", "1.36.1")


@pytest.mark.parametrize(
    ("role", "source", "target", "is_allowed"),
    [
        ("worker", "1.33.0", "1.36.0", True),
        ("worker", "1.32.0", "1.36.0", False),
        ("worker", "1.36.1", "1.36.0", False),
        ("control-plane", "1.36.0", "1.37.0", True),
        ("control-plane", "1.35.0", "1.36.0", False),
        ("etcd", "3.5.0", "3.6.14", True),
        ("etcd", "3.4.0", "3.5.33", False),
        ("etcd", "3.5.33", "3.4.37", False),
    ],
)
@virtual
async def test_previous_version_must_satisfy_the_skew_policy(
    role: GroupRole, source: str, target: str, is_allowed: bool
) -> None:
    state = grouped().state()
    state = replace(state, members=tuple(replace(m, version="3.5.33") for m in state.members))
    action = PublishTemplate(group=role, role=role, source=source, target=target)
    assert (can_launch_previous(action, state) == HOLDS) == is_allowed


@virtual
async def test_control_plane_template_must_match_kubeadm_config() -> None:
    action = PublishTemplate(group="api", role="control-plane", source="1.36.0", target="1.37.0")
    state = replace(grouped().state(), kubeadm=KubeadmState(version="1.37.0"))
    assert "kubeadm-config" in str(can_launch_previous(action, state))
