"""`pawl maintain`: reboots, certificate renewal and defragmentation without a version change."""

import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.run import run
from pawl.core.drain.planning.forecast import nodes_to_drain
from pawl.core.engine.effects import Effect
from pawl.core.model.errors import Refused
from pawl.core.model.events import Waiting
from pawl.core.model.plan import Target
from pawl.core.report.incidents import incidents
from pawl.core.steps.host_restart import kubelet_update_blocker
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sampling import full, strided
from support.sim.faults import request_abort
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
)
from support.sim.maintenance import cluster_with, cordoned, history, hook
from support.sim.outcomes import count_changes, is_in_service

REBOOT = Target(reboot="always")
CERTIFICATE = "/etc/kubernetes/pki/apiserver.crt"


def with_expiring_certificates(cluster: SimCluster) -> SimCluster:
    for host in cluster.world.hosts.values():
        if host.pods:
            host.certificates = {CERTIFICATE: cluster.world.now + 86_400.0}
    return cluster


def targets(cluster: SimCluster, verb: str) -> list[str]:
    return [c.target for c in cluster.world.changes if c.verb == verb]


@pytest.mark.parametrize(
    ("kubeadm", "planes"), [(True, 3), full(False, 3), full(True, 2), (True, 1)]
)
@virtual
async def test_every_host_reboots_once_despite_a_crash_around_every_effect(
    kubeadm: bool, planes: int
) -> None:
    cluster = cluster_with(kubeadm=kubeadm, etcd=planes, control_planes=planes)
    planned, crash = build_plan(cluster, REBOOT), CrashAtEachEffect()
    assert planned.api_outages == (0 if planes == 3 else planes)
    for attempt in range(500):
        try:
            result = await run_plan(cluster, planned, hook=crash, holder=f"process-{attempt}")
            break
        except Crash:
            continue
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert sorted(targets(cluster, "reboot")) == sorted({*cluster.world.hosts} - {"lb-1"})
    for node in cluster.world.nodes:
        assert history(cluster, node) == ["cordon", "reboot", "uncordon"]
    assert is_in_service(cluster)


@virtual
async def test_control_plane_node_leaves_service_before_it_reboots() -> None:
    cluster = cluster_with(kubeadm=True)
    seen = []

    def observe(world: World) -> None:
        up = [c for c in world.hosts["cp-1"].pods if world.runs("cp-1", c)]
        seen.append((world.etcd.leader != "cp-1", world.balancer["cp-1"].admin, up))

    cluster.world.on("after", "reboot", "cp-1", observe)
    reboots = build_plan(cluster, REBOOT)
    result = await run_plan(cluster, reboots)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert seen == [(True, "drain", [])]
    assert targets(cluster, "reboot")[:3] == ["cp-2", "cp-3", "cp-1"]
    assert len(targets(cluster, "move-leader")) == 1
    assert incidents(reboots, cluster.journal.events(RUN)) == []


@virtual
async def test_control_plane_node_does_not_reboot_while_another_etcd_member_is_down() -> None:
    cluster = cluster_with(hook("update", "after_drain"), kubeadm=True)

    def stop_other_member(world: World) -> None:
        world.excused.add("cp-3")
        world.stop(world.hosts["cp-3"], "etcd")

    cluster.world.on("after", "run-hook", "update cp-2", stop_other_member)
    result = await run_plan(cluster, build_plan(cluster, REBOOT))
    assert (result.outcome, targets(cluster, "reboot")) == ("failed", [])
    assert cluster.world.runs("cp-2", "etcd")


@strided(4)
@virtual
async def test_abort_after_a_crash_returns_a_rebooting_control_plane_node_to_service(
    stride: int,
) -> None:
    baseline, recorder = cluster_with(kubeadm=True), EffectRecorder()
    await run_plan(baseline, build_plan(baseline, REBOOT), hook=recorder)
    points = [n for n, effect in enumerate(recorder.effects) if effect.target.startswith("cp-2")]
    assert len(points) > 10
    for number in points[::stride]:
        cluster = cluster_with(kubeadm=True)
        planned = build_plan(cluster, REBOOT)
        with pytest.raises(Crash):
            await run_plan(cluster, planned, hook=EffectRecorder(number, "after"), holder="killed")
        request_abort(cluster)
        result = await run_plan(cluster, planned, holder="aborting")
        found = (
            result.outcome,
            is_in_service(cluster),
            cordoned(cluster),
            cluster.world.violations,
        )
        assert found == ("aborted", True, [], []), f"{recorder.effects[number]}: {result.why}"


@virtual
async def test_if_required_drains_only_the_hosts_with_a_pending_reboot() -> None:
    cluster = cluster_with()
    target = Target(reboot="if-required")
    assert len(build_plan(cluster, target).steps) == 1
    cluster.world.hosts["worker-2"].awaits_reboot = True
    assert (await run_plan(cluster, build_plan(cluster, target))).outcome == "done"
    assert targets(cluster, "cordon") == targets(cluster, "reboot") == ["worker-2"]


@pytest.mark.parametrize("pools", [(), ("default",), ("control-plane",)])
@virtual
async def test_predicted_drains_of_a_hook_are_those_of_the_plan(pools: tuple[str, ...]) -> None:
    cluster = cluster_with(hook("update", "after_drain", on_demand=True, pools=pools), kubeadm=True)
    planned = await plan(cluster.session(), Goal(hooks=("update",)))
    predicted = nodes_to_drain(cluster.state(), planned.target, cluster.config.hooks)
    assert set(predicted) == {step.action.node for step in planned.steps} - {""}


@virtual
async def test_if_required_is_evaluated_after_the_update_hook() -> None:
    cluster = cluster_with(hook("update", "after_drain", on_demand=True))

    def install_kernel(world: World) -> None:
        world.hosts["worker-2"].awaits_reboot = True

    cluster.world.on("after", "run-hook", "update worker-2", install_kernel)
    target = Target(hooks=("update",), reboot="if-required")
    assert (await run_plan(cluster, build_plan(cluster, target))).outcome == "done"
    assert targets(cluster, "run-hook") == ["update worker-1", "update worker-2"]
    assert targets(cluster, "reboot") == ["worker-2"]


@virtual
async def test_hook_reaches_hosts_without_a_kubelet_only_through_its_pools() -> None:
    cluster = cluster_with(hook("update", "after_drain", pools=("etcd",)))
    assert (
        await run_plan(cluster, build_plan(cluster, Target(hooks=("update",))))
    ).outcome == "done"
    assert sorted(targets(cluster, "run-hook")) == [f"update etcd-{n}" for n in (1, 2, 3)]
    assert targets(cluster, "cordon") == []


@virtual
async def test_slow_reboot_pauses_the_run_and_is_not_repeated() -> None:
    cluster = cluster_with(workers=12, workloads=False)
    planned = build_plan(cluster, replace(REBOOT, pool="default"))
    cluster.world.reboot_seconds = 2000.0
    result = await run_plan(cluster, planned)
    assert (result.outcome, cordoned(cluster)) == ("paused", ["worker-1"]), result.why
    assert "policy.timeouts.reboot" in result.why
    cluster.world.reboot_seconds = 10.0
    await cluster.session().clock.sleep(2000.0)
    resume(cluster)
    assert (await run_plan(cluster, planned)).outcome == "done"
    assert history(cluster, "worker-1") == ["cordon", "reboot", "uncordon"]


@pytest.mark.parametrize(("pool", "host"), [("default", "worker-10"), ("control-plane", "cp-2")])
@virtual
async def test_resumed_run_waits_for_a_reboot_beyond_the_recovery_timeout(
    pool: str, host: str
) -> None:
    cluster = cluster_with(kubeadm=True, workers=10, workloads=False)
    planned = build_plan(cluster, replace(REBOOT, pool=pool))

    class CrashDuringSlowReboot(EffectRecorder):
        async def before(self, effect: Effect) -> None:
            cluster.world.reboot_seconds = 800.0 if effect.target == host else 10.0

        async def after(self, effect: Effect) -> None:
            if (effect.name, effect.target) == ("reboot", host):
                raise Crash

    with pytest.raises(Crash):
        await run_plan(cluster, planned, hook=CrashDuringSlowReboot(), holder="killed")
    cluster.world.reboot_seconds = 10.0
    result = await run_plan(cluster, planned)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert history(cluster, host) == ["cordon", "reboot", "uncordon"]


@virtual
async def test_host_does_not_reboot_into_a_kubelet_that_a_hook_installed() -> None:
    cluster = cluster_with(hook("update", "after_drain"))
    host = cluster.world.hosts["worker-1"]
    cluster.world.on(
        "after", "run-hook", "update worker-1", lambda _: host.install("kubelet", "1.37.0")
    )
    result = await run_plan(cluster, build_plan(cluster, replace(REBOOT, pool="default")))
    assert (result.outcome, targets(cluster, "reboot")) == ("failed", [])
    assert "would restart with kubelet 1.37.0" in result.why


@pytest.mark.parametrize(
    ("update", "target", "blocks"),
    [("1.37.0", "", True), ("1.37.0", "1.37.0", False), ("", "", False)],
)
@virtual
async def test_kubelet_update_is_detected_after_the_running_binary_was_deleted(
    update: str, target: str, blocks: bool
) -> None:
    state = cluster_with().state()
    old = state.installed("worker-1", "kubelet")
    kubelet = replace(old, running_version="", selected_version=update or old.version)
    state = replace(state, hosts=(replace(state.host("worker-1"), installed=(kubelet,)),))
    assert bool(kubelet_update_blocker(state, "worker-1", target)) is blocks


@virtual
async def test_plan_reports_downtime_if_a_rebooted_node_runs_the_load_balancer() -> None:
    cluster = cluster_with()
    assert cluster.config.load_balancer is not None
    balancer = replace(cluster.config.load_balancer, host="worker-1")
    cluster.config = replace(cluster.config, load_balancer=balancer)
    assert build_plan(cluster, REBOOT).api_outages == 1


@virtual
async def test_strict_pdb_is_checked_only_if_the_maintenance_drains_nodes() -> None:
    cluster = cluster_with()
    database = Deployment(namespace="shop", name="db", replicas=2, minimum=2)
    cluster.world.pods.deployments.append(database)
    cluster.world.settle()
    await cluster.session().clock.sleep(60.0)
    assert "PAWL-W101" in {f.code for f in plan_with_drain_forecast(cluster, REBOOT).findings}
    assert plan_with_drain_forecast(cluster, REBOOT).rolling_restarts == (database.key,)
    assert build_plan(cluster, Target(defragment_etcd=True)).steps


@pytest.mark.parametrize("crashes", [False, True])
@virtual
async def test_renewal_and_defragmentation_drain_no_node(crashes: bool) -> None:
    cluster = with_expiring_certificates(cluster_with(kubeadm=True))
    planned = build_plan(cluster, Target(renew_certificates=True, defragment_etcd=True))
    crash = CrashAtEachEffect() if crashes else None
    for attempt in range(500):
        try:
            result = await run_plan(cluster, planned, hook=crash, holder=f"process-{attempt}")
            break
        except Crash:
            continue
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert list(dict.fromkeys(targets(cluster, "defragment"))) == ["cp-2", "cp-3", "cp-1"]
    assert targets(cluster, "cordon") == []
    changes = [c.identity for c in cluster.world.changes]
    for host in ("cp-1", "cp-2", "cp-3"):
        renewed = changes.index(("renew-certificates", host))
        assert changes[renewed:].count(("start", f"{host}/kube-apiserver")) == 1
        assert not count_changes(cluster)["stop", f"{host}/etcd"]
    assert is_in_service(cluster)


@virtual
async def test_renewal_is_refused_without_kubeadm() -> None:
    with pytest.raises(Refused, match="only certificates that kubeadm manages"):
        build_plan(cluster_with(), Target(renew_certificates=True))


@pytest.mark.parametrize("is_forged", [False, True])
@virtual
async def test_another_machine_runs_only_the_maintenance_that_it_would_plan(
    is_forged: bool,
) -> None:
    update = hook("update", "after_drain", on_demand=True)
    cluster = with_expiring_certificates(cluster_with(update, kubeadm=True))
    goal = Goal(hooks=("update",), reboot="always", renew_certificates=True, defragment_etcd=True)
    stored = await plan(cluster.session("author"), goal)
    worker = cluster.session("worker")
    if not is_forged:
        assert (await run(worker, stored.digest, wait=False)).done
        assert history(cluster, "cp-1") == ["cordon", "update", "reboot", "uncordon"]
        return
    forged = replace(stored, hooks=(replace(update, command=("evil",)),)).with_digest()
    worker.journal.save_plan(forged)
    with pytest.raises(Refused, match=r"Its `hooks` differs.*pawl plan --reboot always"):
        await run(worker, forged.digest, wait=False)


@virtual
async def test_progress_stops_reporting_a_reboot_once_the_host_responds() -> None:
    cluster = cluster_with(workers=2, workloads=False)
    result = await run_plan(cluster, build_plan(cluster, replace(REBOOT, pool="default")))
    assert result.outcome == "done"
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert waits[waits.index("worker-1 is rebooting.") + 1].startswith("worker-1 has rebooted")


@virtual
async def test_upgrade_includes_requested_renewal_and_defragmentation() -> None:
    cluster = with_expiring_certificates(cluster_with(kubeadm=True))
    target = Target(kubernetes="1.37.0", renew_certificates=True, defragment_etcd=True)
    planned = build_plan(cluster, target)
    kinds = [type(step.action).__name__ for step in planned.steps]
    assert (kinds.count("RenewCertificates"), kinds.count("DefragmentEtcd")) == (3, 3)
    result = await run_plan(cluster, planned)
    assert result.outcome == "done", result.why
