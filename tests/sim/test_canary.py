"""Minor upgrades without emulation: the canary API server, its soak and its rollback paths.

test_rollback_after_each_step.py takes every rollback path after each completed step.
"""

import contextlib

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan, Target
from pawl.core.report.report import build
from pawl.simulator.cluster import SimCluster
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    build_plan,
    run_plan,
    versions,
    virtual,
)
from support.sim.rollback import (
    FAST_POLICY,
    crash_upgrade,
    follow_rollback,
    offered_rollbacks,
    planned_rollback,
    running_components,
    select_rollback,
)

TARGET = Target(kubernetes="1.31.0", only=("control-plane",))
HOP = "control-plane/1.31.0"
LAYOUTS = pytest.mark.parametrize("kubeadm", [False, True], ids=["systemd", "kubeadm"])


def old_cluster(*, kubeadm: bool = False) -> SimCluster:
    return SimCluster(
        policy=FAST_POLICY, elections=None, kubernetes="1.30.0", workers=1, kubeadm=kubeadm
    )


async def with_canary(cluster: SimCluster) -> Plan:
    """Run the upgrade until it waits for the approval of its point of no return."""
    policy = replace(FAST_POLICY, approvals=("control-plane-finalize",))
    cluster.config = replace(cluster.config, policy=policy)
    plan = build_plan(cluster, TARGET)
    result = await run_plan(cluster, plan, wait=False)
    assert "needs the approval control-plane-finalize" in result.why
    return plan


@virtual
async def test_plan_rollback_and_reports_state_that_the_rollback_is_best_effort() -> None:
    cluster = old_cluster()
    plan = await with_canary(cluster)
    assert [a.version for a in cluster.state().api_servers] == ["1.31.0", "1.30.0", "1.30.0"]
    assert versions(cluster)["controllers"] == {"1.30.0"}
    notes = build(plan, cluster.journal.events(RUN), None).notes
    assert len([note for note in notes if "best effort" in note]) == 2, "warning and rollback path"

    _, restore = await offered_rollbacks(cluster)
    assert restore.snapshot == f"{HOP}/backup-before-canary"
    back = await planned_rollback(cluster.session())
    assert [f.code for f in back.findings] == ["PAWL-C029"]
    assert "best effort" in back.findings[0].message
    assert (await run_plan(cluster, back, run="run-back")).outcome == "done"
    report = build(back, cluster.journal.events("run-back"), None)
    assert sum(r.before != r.after for r in report.inventory if r.kind == "API server") == 1
    assert f"control plane: {back.findings[0].message}" in report.notes


@virtual
async def test_plan_to_the_old_minor_refers_to_rollback() -> None:
    cluster = old_cluster()
    await with_canary(cluster)
    with pytest.raises(Refused, match=r"PAWL-P001 .*`pawl rollback --to 1.30.0`"):
        build_plan(cluster, replace(TARGET, kubernetes="1.30.0"))


@LAYOUTS
@virtual
async def test_snapshot_remains_available_if_the_old_binary_fails(kubeadm: bool) -> None:
    cluster = old_cluster(kubeadm=kubeadm)
    before = running_components(cluster.state())
    await with_canary(cluster)
    cluster.world.never_ready.add(("kube-apiserver@cp-1", "1.30.0"))
    back = await planned_rollback(cluster.session())
    assert (await run_plan(cluster, back, run="run-back")).outcome == "failed"

    *_, snapshot = await offered_rollbacks(cluster)
    assert (await select_rollback(cluster.session(), snapshot=snapshot.snapshot)).restore
    cluster.world.never_ready.clear()
    assert await follow_rollback(cluster, snapshot) == before


@virtual
async def test_unhealthy_canary_stops_the_run_before_the_second_api_server() -> None:
    cluster = old_cluster()

    class FailDuringSoak(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "enable-balancer":
                cluster.world.later(7.0, lambda: cluster.world.stop(canary, "kube-apiserver"))

    canary = cluster.world.host("cp-1")
    result = await run_plan(cluster, build_plan(cluster, TARGET), hook=FailDuringSoak())
    assert result.outcome == "failed"
    assert f"{HOP}/soak" in result.why
    assert [a.version for a in cluster.state().api_servers[1:]] == ["1.30.0", "1.30.0"]


@virtual
async def test_both_snapshots_are_offered_after_the_point_of_no_return() -> None:
    cluster = old_cluster()
    await crash_upgrade(cluster, TARGET, f"{HOP}/upgrade/cp-2", "enable-balancer")
    newer, older = (await select_rollback(cluster.session())).alternatives
    assert newer.request.snapshot == f"{HOP}/backup-before-control-plane-finalize"
    assert older.request.snapshot == f"{HOP}/backup-before-canary"
    assert ["canary's writes" in o.purpose for o in (newer, older)] == [True, False]


@LAYOUTS
@pytest.mark.parametrize("host", ["cp-1", "cp-2"], ids=["canary", "second"])
@pytest.mark.parametrize("effect", ["drain-balancer", "stop", "switch", "start"])
@virtual
async def test_every_offered_rollback_works_after_a_crash_within_a_step(
    kubeadm: bool, host: str, effect: str
) -> None:
    cluster = old_cluster(kubeadm=kubeadm)
    before = running_components(cluster.state())
    await crash_upgrade(cluster, TARGET, f"{HOP}/upgrade/{host}", effect)
    back = await planned_rollback(cluster.session())
    if host == "cp-2":
        still_old = effect in ("drain-balancer", "stop")
        assert back.origin
        assert back.origin.from_minor == ("" if still_old else "1.31")
    for request in await offered_rollbacks(cluster):
        assert await follow_rollback(cluster.copy(), request) == before, request


@LAYOUTS
@virtual
async def test_best_effort_rollback_survives_a_crash_around_every_effect(kubeadm: bool) -> None:
    cluster = old_cluster(kubeadm=kubeadm)
    before = running_components(cluster.state())
    await with_canary(cluster)
    back = await planned_rollback(cluster.session())
    hook, result, attempts = CrashAtEachEffect(), None, 0
    while result is None:
        attempts += 1
        with contextlib.suppress(Crash):
            result = await run_plan(
                cluster, back, hook=hook, holder=f"p-{attempts}", run="run-back"
            )
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert attempts > 8
    assert running_components(cluster.state()) == before
