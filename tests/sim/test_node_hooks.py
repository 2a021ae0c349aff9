"""Hooks and reboots share the drain of a node's upgrade."""

from itertools import groupby

import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.core.model.plan import Target
from pawl.core.model.settings.hooks import HookPoint
from pawl.core.planning import overview
from support.sampling import full
from support.sim.clusters import prepare_node_replacement, prepare_node_upgrade
from support.sim.faults import request_abort
from support.sim.harness import (
    Crash,
    CrashAtEachEffect,
    build_plan,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.maintenance import HOOKS, cluster_with, cordoned, history, hook
from support.sim.rollback import roll_back

UPGRADE = Target(kubernetes="1.37.0", hooks=("os-update",), reboot="always")
DRAIN = ["before_drain", "cordon", "after_drain"]
RETURN = ["before_uncordon", "uncordon", "after_uncordon"]
EVERYTHING = [*DRAIN, "os-update", "reboot", "kubelet", *RETURN]
PENDING = "These hooks are still pending for worker-1: before_uncordon, after_uncordon."


@pytest.mark.parametrize(
    ("kubeadm", "two_step"), [full(False, True), (True, True), full(True, False)]
)
@pytest.mark.parametrize("crashes", [False, True])
@virtual
async def test_each_node_is_drained_and_rebooted_once(
    kubeadm: bool, two_step: bool, crashes: bool
) -> None:
    cluster = cluster_with(*HOOKS, kubeadm=kubeadm)
    plan = build_plan(cluster, replace(UPGRADE, two_step=two_step))
    crash = CrashAtEachEffect() if crashes else None
    for attempt in range(1000):
        try:
            result = await run_plan(cluster, plan, hook=crash, holder=f"process-{attempt}")
            break
        except Crash:
            continue
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    assert (attempt > 50) == crashes
    hooks = {h.name for h in HOOKS}
    for node in cluster.world.nodes:
        # A hook runs again if pawl is killed before it has recorded the hook's success.
        groups = groupby(history(cluster, node))
        found = [
            e for name, same in groups for e in ([name] if crashes and name in hooks else same)
        ]
        assert found == EVERYTHING, node
        assert f"{node} " in " ".join(cluster.world.configured) or not kubeadm
    for host in {*cluster.world.hosts} - {*cluster.world.nodes, "lb-1"}:
        assert history(cluster, host) == ["reboot"], host
    assert history(cluster, "lb-1") == []


@pytest.mark.parametrize(
    "when", ["before_drain", "after_drain", "before_uncordon", "after_uncordon"]
)
@virtual
async def test_failed_hook_pauses_the_run_and_resume_needs_no_second_drain(when: HookPoint) -> None:
    cluster = cluster_with(*HOOKS)
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    cluster.world.failing_hooks.add(when)
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert f"The hook {when} for worker-1 exited with status 1" in result.why
    assert cordoned(cluster) == (["worker-1"] if when in ("after_drain", "before_uncordon") else [])
    assert history(cluster, "worker-2") == []
    cluster.world.failing_hooks.clear()
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert history(cluster, "worker-1") == [*DRAIN, "kubelet", *RETURN]


@pytest.mark.parametrize(("timeout", "outcome"), [(600.0, "done"), (60.0, "paused")])
@virtual
async def test_hook_is_retried_until_it_succeeds_or_times_out(timeout: float, outcome: str) -> None:
    cluster = cluster_with(hook("storage", "before_drain", retry=True, timeout=timeout))
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    cluster.world.briefly(200.0, cluster.world.failing_hooks, "storage")
    assert (await run_plan(cluster, plan)).outcome == outcome
    assert ("cordon" in history(cluster, "worker-1")) == (outcome == "done")


@virtual
async def test_node_is_drained_again_if_an_operator_uncordons_it_during_a_pause() -> None:
    cluster = cluster_with(hook("update", "after_drain"))
    plan = build_plan(
        cluster, replace(prepare_node_upgrade(cluster), pool="default", reboot="always")
    )
    cluster.world.failing_hooks.add("update")
    assert (await run_plan(cluster, plan)).outcome == "paused"
    node = cluster.world.nodes["worker-1"]
    node.unschedulable, node.cordoned_by = False, ""
    cluster.world.failing_hooks.clear()
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert history(cluster, "worker-1")[:4] == ["cordon", "cordon", "update", "reboot"]


@pytest.mark.parametrize(
    ("failing", "expected"),
    [
        ("before_drain", ["before_uncordon", "after_uncordon"]),
        ("after_drain", [*DRAIN[:2], *RETURN]),
        ("before_uncordon", [*DRAIN, "kubelet", *RETURN]),
    ],
)
@virtual
async def test_abort_runs_the_pending_uncordon_hooks(failing: str, expected: list[str]) -> None:
    cluster = cluster_with(*HOOKS)
    plan = build_plan(cluster, replace(prepare_node_upgrade(cluster), pool="default"))
    cluster.world.failing_hooks.add(failing)
    await run_plan(cluster, plan)
    cluster.world.failing_hooks.clear()
    request_abort(cluster)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cordoned(cluster)) == ("aborted", [])
    assert (history(cluster, "worker-1"), history(cluster, "worker-2")) == (expected, [])
    assert "pending" not in result.why
    variables = cluster.world.hook_variables["after_uncordon worker-1"]
    is_unchanged = variables["PAWL_TO_VERSION"] == variables["PAWL_FROM_VERSION"]
    assert is_unchanged == ("kubelet" not in expected)


@pytest.mark.parametrize("is_edited", [False, True])
@virtual
async def test_failed_or_edited_hook_does_not_block_an_abort(is_edited: bool) -> None:
    cluster = cluster_with(*HOOKS)
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    cluster.world.failing_hooks.add("before_uncordon")
    await run_plan(cluster, plan)
    if is_edited:
        cluster.world.failing_hooks.clear()
        cluster.config = replace(cluster.config, hooks=(hook("before_uncordon", "after_drain"),))
    request_abort(cluster)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cordoned(cluster)) == ("aborted", [])
    assert PENDING in result.why
    assert result.why.endswith("Run them manually.")


@pytest.mark.parametrize(("max_quarantined", "outcome"), [(0, "paused"), (1, "done")])
@virtual
async def test_failed_drain_reports_the_hooks_that_did_not_run(
    max_quarantined: int, outcome: str
) -> None:
    cluster = cluster_with(*HOOKS, workers=3)
    policy = cluster.config.policy
    policy = replace(policy, limits=replace(policy.limits, max_quarantined=max_quarantined))
    cluster.config = replace(cluster.config, policy=policy)
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    stuck = next(pod for pod in cluster.world.pods.pods.values() if pod.node == "worker-1")
    cluster.world.pods.frozen.add(stuck.name)
    result = await run_plan(cluster, plan)
    assert result.outcome == outcome
    assert PENDING in result.why
    assert ("Run them manually." in result.why) == (outcome == "done")


@virtual
async def test_digest_covers_hooks_and_a_changed_hook_does_not_run() -> None:
    cluster = cluster_with(hook("check", "before_drain"))
    target = prepare_node_upgrade(cluster)
    plan = build_plan(cluster, target)
    assert "before_drain hook check (2 times, on the host): true" in overview.text(plan)
    changed = replace(cluster.config.hooks[0], command=("false",))
    cluster.config = replace(cluster.config, hooks=(changed,))
    assert build_plan(cluster, target).digest != plan.digest
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "differs from the approved one" in result.why
    assert history(cluster, "worker-1") == []


@virtual
async def test_replaced_node_runs_only_its_drain_hooks() -> None:
    cluster = cluster_with(*(replace(h, run_on="workstation") for h in HOOKS))
    target = replace(prepare_node_replacement(cluster), pool="default", hooks=("os-update",))
    result = await run_plan(cluster, build_plan(cluster, target))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert history(cluster, "worker-1") == DRAIN
    assert history(cluster, "default-new-1") == []
    variables = cluster.world.hook_variables["after_drain worker-1"]
    assert (variables["PAWL_OPERATION"], variables["PAWL_NODE_RETURNS"]) == ("replace", "false")


@virtual
async def test_rollback_runs_hooks_but_no_on_demand_hook_or_reboot() -> None:
    cluster = cluster_with(*HOOKS)
    cluster.config = replace(cluster.config, policy=replace(cluster.config.policy, reboot="always"))
    plan = build_plan(cluster, replace(prepare_node_upgrade(cluster), hooks=("os-update",)))
    assert (await run_plan(cluster, plan)).outcome == "done"
    await roll_back(cluster)
    assert history(cluster, "worker-1") == [*EVERYTHING, *DRAIN, "kubelet", *RETURN]
    variables = cluster.world.hook_variables["after_uncordon worker-1"]
    assert [variables[f"PAWL_{name}"] for name in ("OPERATION", "NODE", "TO_VERSION")] == [
        "rollback",
        "worker-1",
        "1.36.0",
    ]


@virtual
async def test_one_time_work_joins_the_first_drain_of_an_upgrade_across_several_minors() -> None:
    cluster = cluster_with(*HOOKS, kubernetes="1.33.0")
    releases = {f"1.{minor}": f"1.{minor}.0" for minor in (34, 35, 36)}
    plan = build_plan(cluster, UPGRADE, releases=releases)
    first, second = (s.action.maintenance for s in plan.steps if s.action.node == "worker-1")
    assert (first.reboot, second.reboot) == ("always", "never")
    assert (len(second.hooks), {*first.hooks} - {*second.hooks}) == (4, {"os-update"})


@virtual
async def test_plan_rejects_an_undefined_hook() -> None:
    with pytest.raises(Refused, match="defines no hook os-update"):
        build_plan(cluster_with(), UPGRADE)
