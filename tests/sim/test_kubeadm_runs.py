"""Tests of kubeadm clusters, whose control plane runs as static pods on its own nodes."""

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.engine.runner import StopRequest
from pawl.core.model.actions import UpgradeNode
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.events import StepDone, StepStarted, Waiting, of_type
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL
from pawl.core.model.plan import Target
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.groups import replacing
from support.sim.faults import CrashAfterEffect, run_from_second_machine
from support.sim.harness import (
    FULL_UPGRADE,
    Crash,
    EffectRecorder,
    build_plan,
    pause,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.outcomes import is_in_service


@virtual
async def test_kubeadm_cluster_is_upgraded_with_safe_static_pod_restarts() -> None:
    cluster = SimCluster(kubeadm=True)
    plan = build_plan(cluster, FULL_UPGRADE)
    kubelets = [s.action for s in plan.steps if isinstance(s.action, UpgradeNode)]
    assert [a.node for a in kubelets][:3] == ["cp-1", "cp-3", "cp-2"], (
        "the last etcd member should be first, and the etcd leader last"
    )
    assert [a.kubeadm for a in kubelets] == ["node"] * 6
    assert kubelets[0].restarts[:2] == ("etcd", "kube-apiserver")
    assert kubelets[-1].restarts == ()
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    runs = {(c, u.version) for h in cluster.world.hosts.values() for c, u in h.units.items()}
    assert {version for component, version in runs if component != "etcd"} == {"1.37.0"}


@virtual
async def test_five_control_plane_nodes_stop_one_member_at_a_time() -> None:
    cluster = SimCluster(kubeadm=True, etcd=5, control_planes=5)
    result = await run_plan(cluster, build_plan(cluster, FULL_UPGRADE))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert (versions(cluster)["etcd"], versions(cluster)["kubelet"]) == ({"3.6.14"}, {"1.37.0"})


@virtual
async def test_old_workers_stay_schedulable_until_their_pool_has_a_replacement() -> None:
    """Pods from the control plane nodes and from earlier pools need somewhere to run."""
    cluster, recorder = SimCluster(kubeadm=True, elections=None), EffectRecorder()
    cluster.world.hosts["worker-3"].pool = "second"
    plan = build_plan(cluster, replacing(Target(kubernetes="1.37.0")))
    result = await run_plan(cluster, plan, hook=recorder)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert {e.target: e.step for e in recorder.effects if e.name == "taint"} == {
        "worker-1": "nodes/1.37.0/default/replace/worker-1",
        "worker-2": "nodes/1.37.0/default/replace/worker-1",
        "worker-3": "nodes/1.37.0/second/replace/worker-3",
    }


@virtual
@pytest.mark.parametrize(("after", "outcome"), [(7.0, "done"), (200.0, "failed")])
async def test_controller_restart_is_tolerated_only_soon_after_its_api_server_restarts(
    after: float, outcome: str
) -> None:
    """The leader loses its Lease, and the kubelet may restart it after the soak has started. A real
    cluster showed such a restart 7 s into the soak."""
    policy = PolicyConfig(approvals=(), soak=SoakConfig(control_plane=600.0))
    cluster = SimCluster(kubeadm=True, elections=None, policy=policy)
    plan = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    world = cluster.world

    def restarts() -> None:
        unit = world.hosts["cp-3"].units["kube-scheduler"]
        unit.restarts, unit.since = unit.restarts + 1, world.now

    def restart_during_soak() -> None:
        steps = (e.step for e in cluster.journal.entries if isinstance(e, StepStarted))
        if "control-plane/1.37.0/soak" in steps:
            world.later(after, restarts)
        else:
            world.later(1.0, restart_during_soak)

    restart_during_soak()
    result = await run_plan(cluster, plan)
    assert result.outcome == outcome, result.why


@virtual
async def test_add_on_step_completes_when_all_new_pods_are_available() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    result = await run_plan(cluster, build_plan(cluster, replace(FULL_UPGRADE, etcd="")))
    assert result.outcome == "done", result.why
    events = cluster.journal.entries
    (done,) = (e.at for e in events if isinstance(e, StepDone) and e.step.startswith("add-ons/"))
    assert done >= cluster.world.add_ons[KUBE_PROXY].complete_at
    reported = [e.why for e in events if isinstance(e, Waiting) and "DaemonSet/kube-proxy" in e.why]
    assert "kube-system/DaemonSet/kube-proxy: 5 of 6 pods are updated" in reported


@virtual
async def test_kubeadm_does_not_install_add_ons_that_were_absent() -> None:
    """Cilium can replace kube-proxy, and kubespray manages CoreDNS itself."""
    cluster = SimCluster(kubeadm=True, elections=None)
    del cluster.world.add_ons[KUBE_PROXY]
    cluster.world.add_ons["kube-system/Deployment/coredns"].externally_managed = True
    result = await run_plan(cluster, build_plan(cluster, replace(FULL_UPGRADE, etcd="")))
    assert result.outcome == "done", result.why
    written = [c.target for c in cluster.world.changes if c.verb == "kubeadm-upgrade"]
    assert {target.split()[1] for target in written} == {"apply", "node"}


@virtual
async def test_one_plan_upgrades_several_minors() -> None:
    """kubeadm runs only for the last minor and would normally reject a skew of two minors."""
    cluster = SimCluster(kubeadm=True, elections=None, kubernetes="1.35.0")
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd=""), releases={"1.36": "1.36.0"})
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kubelet"] == {"1.37.0"}


@virtual
async def test_workers_can_be_upgraded_in_a_later_run() -> None:
    """One plan covers the control plane, and a second plan covers the workers."""
    cluster = SimCluster(kubeadm=True, elections=None)
    first = Target(kubernetes="1.37.0", only=("control-plane", "nodes"), pool=CONTROL_PLANE_POOL)
    for run, goal in (("run-1", first), ("run-2", Target(kubernetes="1.37.0"))):
        workers = {n.kubelet for n in cluster.state().nodes if n.name.startswith("worker-")}
        assert workers == {"1.36.0"}
        plan = build_plan(cluster, goal)
        result = await run_plan(cluster, plan, run=run)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert "control-plane" not in {s.phase for s in plan.steps}
    assert versions(cluster)["kubelet"] == {"1.37.0"}


@pytest.mark.parametrize("node", ["cp-3", "worker-1"])
def test_node_is_uncordoned_when_kubeadm_upgrade_fails(node: str) -> None:
    """The node is unchanged, and an operator may need hours to find the cause."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)

        def reject(world: World) -> None:
            raise StepFailed("kubeadm upgrade did not succeed.")

        cluster.world.on("before", "kubeadm-upgrade", f"{node} node 1.37.0", reject)
        plan = build_plan(cluster, replace(FULL_UPGRADE, etcd=""))
        assert (await run_plan(cluster, plan)).outcome == "failed"
        assert not any(n.unschedulable for n in cluster.state().nodes)
        resume(cluster)
        assert (await run_plan(cluster, plan)).outcome == "done"

    scenario()


@virtual
async def test_unhealthy_kube_proxy_fails_the_run_before_the_workers() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    cluster.world.add_ons[KUBE_PROXY].broken.add("1.37.0")
    result = await run_plan(cluster, build_plan(cluster, replace(FULL_UPGRADE, etcd="")))
    assert result.outcome == "failed"
    assert "DaemonSet/kube-proxy: 0 of 6 pods are updated, and 1 pod is unavailable" in result.why
    events = cluster.journal.events(result.run)
    stalled_at = next(e.at for e in of_type(events, Waiting) if "1 pod is unavailable" in e.why)
    assert "no progress for 300 s" in result.why
    assert 300 <= result.at - stalled_at < 360  # in virtual time
    workers = {n.kubelet for n in cluster.state().nodes if n.name.startswith("worker-")}
    assert workers == {"1.36.0"}


@pytest.mark.parametrize("days", [20, 364])
@virtual
async def test_certificates_are_renewed_before_a_planned_restart(days: int) -> None:
    cluster = SimCluster(kubeadm=True)
    day, start = 86_400.0, cluster.world.now
    for host in cluster.world.hosts.values():
        if host.pods:
            host.certificates = {
                "/etc/kubernetes/pki/apiserver.crt": start + days * day,
                "/etc/kubernetes/admin.conf": start + days * day,
                "/etc/kubernetes/scheduler.conf": start + days * day,
                "/etc/kubernetes/pki/ca.crt": start + 3000 * day,
            }
    plan = build_plan(cluster, FULL_UPGRADE)
    assert len({change.subject for change in plan.changes or () if "/renew/" in change.step}) == 9
    assert plan.next_expiry == f"{iso_date(start + 365 * day)} (/etc/kubernetes/admin.conf on cp-1)"
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    changes = [(c.verb, c.target) for c in cluster.world.changes]
    for host in ("cp-1", "cp-2", "cp-3"):
        assert changes.count(("renew-certificates", host)) == 1
        renewed = changes.index(("renew-certificates", host))
        assert ("start", f"{host}/kube-apiserver") in changes[renewed:]
        assert ("start", f"{host}/kube-scheduler") in changes[renewed:]
        assert min(cluster.world.hosts[host].certificates.values()) >= start + 365 * day


@pytest.mark.parametrize(("kubeadm", "is_bound"), [("1.28.4", False), ("1.29.4", True)])
@virtual
async def test_renewal_by_kubeadm_1_29_needs_a_binding(kubeadm: str, is_bound: bool) -> None:
    cluster = SimCluster(kubeadm=True, kubernetes=kubeadm, workers=1)
    world, path = cluster.world, "/etc/kubernetes/admin.conf"
    world.hosts["cp-1"].certificates = {path: world.now + 86_400.0 * 100}
    result = await run_plan(cluster, build_plan(cluster, Target(renew_certificates=True)))
    assert result.outcome == "done", result.why
    assert ("kubeadm:cluster-admins" in world.configured) == is_bound


@virtual
async def test_expiring_certificate_blocks_the_plan_if_renewal_is_disabled() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    expiring = {"/etc/kubernetes/pki/apiserver.crt": cluster.world.now + 86_400.0}
    cluster.world.hosts["cp-1"].certificates = expiring
    limits = replace(cluster.config.policy.limits, certificate_renewal_days=0.0)
    policy = replace(cluster.config.policy, limits=limits)
    cluster.config = replace(cluster.config, policy=policy)
    with pytest.raises(Refused, match=r"PAWL-H003 .*apiserver.crt on cp-1"):
        build_plan(cluster, FULL_UPGRADE)


@pytest.mark.parametrize(
    ("file", "left"),
    [
        ("pki/apiserver.crt", "its authority's key lies elsewhere"),
        ("pki/apiserver-etcd-client.crt", "etcd runs elsewhere"),
    ],
)
def test_certificate_that_kubeadm_cannot_renew_blocks_the_plan(file: str, left: str) -> None:
    """kubeadm skips such certificates and still reports success."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)
        host = cluster.world.hosts["cp-1"]
        host.certificates = {f"/etc/kubernetes/{file}": cluster.world.now + 86_400.0}
        assert any("/renew/" in step.id for step in build_plan(cluster, FULL_UPGRADE).steps)
        if "etcd" in left:
            host.pods = tuple(name for name in host.pods if name != "etcd")
        else:
            host.foreign_certificates = tuple(host.certificates)
        with pytest.raises(Refused, match=rf"PAWL-H003 .*{file} on cp-1"):
            build_plan(cluster, FULL_UPGRADE)

    scenario()


@virtual
async def test_controllers_stop_before_the_kubelet_if_etcd_is_not_a_static_pod() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, workers=1, workloads=False)
    for host in cluster.world.hosts.values():
        host.pods = tuple(name for name in host.pods if name != "etcd")
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd="", two_step=False))
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    events = [e for e in cluster.journal.entries if getattr(e, "effect", "") == "stop"]
    stops = [e.target for e in events if e.step == "nodes/1.37.0/upgrade/cp-1"]
    assert stops.index("cp-1/kube-scheduler") < stops.index("cp-1/kubelet")


@virtual
async def test_plan_counts_the_restarts_of_each_static_pod() -> None:
    cluster = SimCluster(kubeadm=True)
    plan = build_plan(cluster, FULL_UPGRADE)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert plan.restarts == {
        "etcd": 2,
        "kube-apiserver": 2,
        "kube-controller-manager": 2,
        "kube-scheduler": 2,
    }


@virtual
async def test_kubelets_that_use_the_load_balancer_are_upgraded_after_all_api_servers() -> None:
    """Otherwise, a kubelet could be newer than an API server that it connects to."""
    cluster = SimCluster(kubeadm=True, elections=None)
    for host in cluster.world.hosts.values():
        host.api_server_urls = {**host.api_server_urls, "kubelet": cluster.config.api.endpoint}
    plan = build_plan(cluster, FULL_UPGRADE)
    order = [
        s.id for s in plan.steps if s.action.kind in ("finalize-control-plane", "upgrade-node")
    ]
    assert [i.rsplit("/", 1)[0] for i in order[:4]] == [
        *["control-plane/1.37.0/finalize"] * 3,
        "nodes/1.37.0/upgrade",
    ]
    assert plan.restarts["kube-apiserver"] == 3


@pytest.mark.parametrize("comes_up", [True, False])
@virtual
async def test_api_server_stops_before_the_new_kubelet_restarts_etcd(comes_up: bool) -> None:
    """Otherwise, writes on the API server's open connections would fail."""
    cluster, recorder = SimCluster(kubeadm=True, elections=None), EffectRecorder()
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd="", two_step=False))
    step = next(s for s in plan.steps if isinstance(s.action, UpgradeNode))
    if not comes_up:
        cluster.world.never_ready.add((f"kubelet@{step.action.location}", "1.37.0"))
    result = await run_plan(cluster, plan, hook=recorder)
    assert (result.outcome, cluster.world.violations) == ("done" if comes_up else "failed", [])
    done = [
        f"{e.name} {e.target.partition('/')[2]}"
        for e in recorder.effects
        if e.step == step.id and e.name in ("stop", "start")
    ]
    order = ("kube-apiserver", "etcd", "kubelet")
    assert set(done[:2]) == {"stop kube-controller-manager", "stop kube-scheduler"}
    assert done[2:8] == [*(f"stop {c}" for c in order), *(f"start {c}" for c in reversed(order))]
    assert all(u.up for h in cluster.world.hosts.values() for u in h.units.values())


@virtual
async def test_whole_control_plane_node_is_rolled_back_when_its_kubelet_fails() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    target = replace(FULL_UPGRADE, etcd="")
    before = cluster.state()
    cluster.world.never_ready.add(("kubelet@cp-3", "1.37.0"))
    result = await run_plan(cluster, build_plan(cluster, target))
    assert (result.outcome, cluster.world.violations) == ("failed", [])
    state = cluster.state()
    assert [a.emulation_version for a in state.api_servers] == ["1.36"] * 3
    assert state.controllers == before.controllers
    assert {b.admin for b in state.balancer} == {"ready"}
    node = state.node("cp-3")
    assert node
    assert (node.kubelet, node.ready, node.unschedulable) == ("1.36.0", True, False)


@virtual
async def test_health_check_load_balancer_gets_time_to_detect_a_restarted_server() -> None:
    """pawl cannot drain this kind of load balancer, so each restarted API server must serve for
    `detection_time` seconds before the next one stops."""
    cluster = SimCluster(kubeadm=True, elections=None)
    cluster.world.has_balancer = False
    cluster.config = replace(
        cluster.config, load_balancer=LoadBalancerConfig(kind="health", detection_time=30.0)
    )
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd="", only=("control-plane",)))
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    changes = cluster.world.changes
    stops = [c.at for c in changes if c.verb == "stop" and "kube-apiserver" in c.target]
    starts = [c.at for c in changes if c.verb == "start" and "kube-apiserver" in c.target]
    assert len(stops) == 6
    assert all(stop - start > 30.0 for start, stop in zip(starts, stops[1:], strict=False))


@pytest.mark.parametrize(
    "target", [FULL_UPGRADE, replace(FULL_UPGRADE, etcd="")], ids=["etcd", "kubelet"]
)
def test_interrupted_run_leaves_no_static_pod_stopped(target: Target) -> None:
    """The signal arrives after the step has stopped one pod and while it waits to stop the next."""

    @virtual
    async def scenario() -> None:
        cluster, stop = SimCluster(kubeadm=True, elections=None), StopRequest()
        plan = build_plan(cluster, target)
        kind, pod = ("upgrade-control-plane-node", "kube-scheduler")
        if target.etcd:
            kind, pod = ("upgrade-api-server-and-etcd", "kube-apiserver")
        host = next(s.action.location for s in plan.steps if s.action.kind == kind)

        def interrupt(world: World) -> None:
            world.slow_locks[host] = 10.0
            stop.request("Stopped by a signal.")

        cluster.world.on("after", "stop", f"{host}/{pod}", interrupt)
        result = await run_plan(cluster, plan, stop=stop)
        assert (result.outcome, cluster.world.violations) == ("interrupted", [])
        assert "was left out of service by this run, and runs" in result.why
        assert is_in_service(cluster)
        assert all(u.up for h in cluster.world.hosts.values() for u in h.units.values())
        cluster.world.slow_locks.clear()
        result = await run_plan(cluster, plan, holder="again")
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_slow_start_of_the_only_api_server_does_not_roll_back_etcd() -> None:
    """By then, the older etcd would reject the upgraded data."""
    cluster = SimCluster(kubeadm=True, elections=None, etcd=1, control_planes=1, workers=1)
    plan = build_plan(cluster, FULL_UPGRADE)

    def fail_start(world: World) -> None:
        raise StepFailed("the kubelet has not started kube-apiserver.")

    cluster.world.on("before", "start", "cp-1/kube-apiserver", fail_start)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@virtual
async def test_stopped_kubelet_is_restarted_before_its_static_pods() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    other = build_plan(cluster, replace(FULL_UPGRADE, kubernetes=""))
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd=""))
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect("stop", "cp-3/kubelet"))
    await run_from_second_machine(cluster, other)
    reported = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any("kubelet on cp-3 was left out of service" in why for why in reported)
    assert not [why for why in reported if "cannot be started" in why]


@pytest.mark.parametrize("servers", [1, 2])
def test_partial_manual_upgrade_is_completed(servers: int) -> None:
    """An operator ran `kubeadm upgrade` on some control plane nodes and upgraded a worker early."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)
        for name in [*(f"cp-{n + 1}" for n in range(servers)), "worker-1"]:
            host = cluster.world.hosts[name]
            for component, unit in host.units.items():
                if component != "etcd":
                    host.install(component, "1.37.0", host.flags.get(component, ()))
                    unit.version, unit.checksum = (
                        "1.37.0",
                        host.staged_checksum(component, "1.37.0"),
                    )
            cluster.world.nodes[name].kubelet = "1.37.0"
        plan = build_plan(cluster, replace(FULL_UPGRADE, etcd=""))
        (reported,) = {f.severity.name for f in plan.findings if f.code == "PAWL-C004"}
        assert reported == "INFO"
        result = await run_plan(cluster, plan)
        assert result.outcome == "done", result.why

    scenario()


@virtual
async def test_etcd_patch_upgrade_needs_no_extra_restart_or_election() -> None:
    """Each member is patched when its kubelet restarts. The leader is last, so it changes once."""
    cluster = SimCluster(kubeadm=True, etcd_version="3.6.8", elections=None)
    cluster.world.etcd.lead("cp-2")
    cluster.world.etcd.leader_changes = 0
    plan = build_plan(cluster, FULL_UPGRADE)
    finishes = [s.action.host for s in plan.steps if s.action.kind == "upgrade-control-plane-node"]
    assert finishes == ["cp-3", "cp-1", "cp-2"]
    assert plan.restarts["etcd"] == 1
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["etcd"] == {"3.6.14"}
    assert cluster.world.etcd.leader_changes == 1


@virtual
async def test_failed_etcd_patch_is_rolled_back_with_its_node() -> None:
    cluster = SimCluster(kubeadm=True, etcd_version="3.6.8", elections=None)
    cluster.world.crashing.add(("etcd", "3.6.14"))
    result = await run_plan(cluster, build_plan(cluster, FULL_UPGRADE))
    assert (result.outcome, cluster.world.violations) == ("failed", [])
    assert is_in_service(cluster)
    assert versions(cluster)["etcd"] == {"3.6.8"}


@pytest.mark.parametrize("node", ["cp-1", "worker-1"])
def test_kubelet_keeps_running_while_another_process_installs_packages(node: str) -> None:
    """unattended-upgrades can run for minutes, and pawl must not wait with the kubelet stopped."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)

        def start_package_manager(world: World) -> None:
            world.installing[node] = "unattended-upgr"

        cluster.world.on("after", "stage", f"{node}/kubelet 1.37.0", start_package_manager)
        plan = build_plan(cluster, Target(kubernetes="1.37.0"))
        result = await run_plan(cluster, plan)
        assert result.outcome == "failed"
        assert f"unattended-upgr is installing packages on {node}." in result.why
        assert f"This prevents a restart on {node}" in result.why
        assert cluster.world.runs(node, "kubelet")
        assert not any(n.unschedulable for n in cluster.state().nodes)
        cluster.world.later(120.0, cluster.world.installing.clear)
        resume(cluster)
        result = await run_plan(cluster, plan, holder="again")
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_control_plane_node_is_uncordoned_when_quorum_prevents_its_restart() -> None:
    """Another control plane node fails after the drain and does not return in time."""
    cluster = SimCluster(kubeadm=True, elections=None)

    def fail_host(world: World) -> None:
        world.excused.add("cp-2")
        world.power_off("cp-2")

    cluster.world.on("after", "kubeadm-upgrade", "cp-3 node 1.37.0", fail_host)
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("failed", []), result.why
    assert "fix cp-2 first" in result.why
    assert not any(n.unschedulable for n in cluster.state().nodes)
    cluster.world.boot("cp-2")
    resume(cluster)
    assert (await run_plan(cluster, plan, holder="again")).outcome == "done"


@virtual
async def test_control_plane_node_is_uncordoned_when_the_load_balancer_drain_fails() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    balancer = (session := cluster.session()).balancer
    assert balancer is not None

    async def reject(name: str, epoch: int, since: float | None = None) -> None:
        raise StepFailed(f"HAProxy failed to set server {name} to drain: No such server.")

    class BreakBalancerAfterCordon(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "cordon":
                balancer.drain = reject  # type: ignore[method-assign]

    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(cluster, plan, session=session, hook=BreakBalancerAfterCordon())
    assert (result.outcome, "No such server" in result.why) == ("failed", True), result.why
    assert not any(n.unschedulable for n in cluster.state().nodes)


@virtual
async def test_node_is_uncordoned_when_its_staged_packages_are_lost() -> None:
    """The staged packages are deleted during the drain and cannot be downloaded again."""
    cluster = SimCluster(kubeadm=True, elections=None)
    world = cluster.world

    class DeletePackages(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if (effect.name, effect.target) == ("cordon", "worker-1"):
                del world.hosts["worker-1"].staged["kubelet"]["1.37.0"]
                world.bad_checksums.add(("kubelet", "1.37.0"))

    result = await run_plan(
        cluster, build_plan(cluster, Target(kubernetes="1.37.0")), hook=DeletePackages()
    )
    assert (result.outcome, world.runs("worker-1", "kubelet")) == ("failed", True)
    assert "does not match its checksum" in result.why
    assert not any(n.unschedulable for n in cluster.state().nodes)


@virtual
async def test_run_paused_while_waiting_for_the_package_manager_uncordons_the_node() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)

    def start_package_manager(world: World) -> None:
        world.installing["worker-1"] = "unattended-upgr"
        world.later(300.0, lambda: pause(cluster))

    cluster.world.on("after", "cordon", "worker-1", start_package_manager)
    result = await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.37.0")))
    assert (result.outcome, cluster.world.runs("worker-1", "kubelet")) == ("paused", True)
    assert "worker-1" in {c.target for c in cluster.world.changes if c.verb == "cordon"}
    assert not any(n.unschedulable for n in cluster.state().nodes)


@virtual
async def test_rollback_packages_are_staged_before_the_node_is_cordoned() -> None:
    """Installing a package removes the files of the previous release."""
    cluster = SimCluster(kubeadm=True, elections=None)
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd=""))
    nodes = [name for name, host in cluster.world.hosts.items() if "kubelet" in host.staged]
    for name in nodes:
        cluster.world.hosts[name].staged["kubelet"].clear()
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    changes = [(c.verb, c.target) for c in cluster.world.changes]
    for name in nodes:
        for version in ("1.36.0", "1.37.0"):
            assert changes.index(("stage", f"{name}/kubelet {version}")) < changes.index(
                ("cordon", name)
            )


@virtual
async def test_only_the_command_is_retried_when_its_safety_check_expires() -> None:
    """The step must not restart from the beginning while some of its pods are down."""
    cluster = SimCluster(kubeadm=True, elections=None)
    world = cluster.world

    class Slow(EffectRecorder):
        async def before(self, effect: Effect) -> None:
            await super().before(effect)
            if (effect.name, effect.target) == ("stop", "cp-3/kube-apiserver"):
                first = not world.slow_locks and self.effects.count(effect) == 1
                world.slow_locks = {"cp-3": 1.5} if first else {}

    hook = Slow()
    result = await run_plan(cluster, build_plan(cluster, replace(FULL_UPGRADE, etcd="")), hook=hook)
    assert (result.outcome, world.violations) == ("done", []), result.why
    finish = [e.name for e in hook.effects if e.step.endswith("/finalize/cp-3")]
    assert finish.count("drain-balancer") == 1
    reported = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any("the safety check has expired. Retrying." in why for why in reported)


@pytest.mark.parametrize("fails", [False, True])
@virtual
async def test_api_server_serves_during_package_installation_and_controller_start(
    fails: bool,
) -> None:
    cluster, hook = SimCluster(kubeadm=True, elections=None, workers=1), EffectRecorder()
    if fails:
        cluster.world.crashing.add(("kube-scheduler", "1.37.0"))
    result = await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.37.0")), hook=hook)
    assert (result.outcome, cluster.world.violations) == ("failed" if fails else "done", [])
    drain, stop, enable = "drain-balancer cp-3", "stop cp-3/kube-apiserver", "enable-balancer cp-3"
    start = "start cp-3/kube-scheduler"
    expected = ["switch cp-3/kubelet to 1.37.0", drain, stop, enable, start]
    expected += [drain, stop, start, enable] if fails else []
    effects = [f"{e.name} {e.target}" for e in hook.effects if e.step.endswith("/finalize/cp-3")]
    assert [effect for effect in effects if effect in expected] == expected


@virtual
async def test_moved_pods_are_counted_across_all_attempts_of_a_step() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    plan = build_plan(cluster, replace(FULL_UPGRADE, etcd=""))
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect("stop", "cp-3/kube-scheduler"))
    result = await run_plan(cluster, plan, holder="again")
    assert result.outcome == "done", result.why
    notes = {e.step: e.note for e in cluster.journal.entries if isinstance(e, StepDone)}
    assert notes["control-plane/1.37.0/finalize/cp-3"].endswith("; 2 pods were moved.")


@virtual
async def test_patch_release_is_staged_on_workers_during_the_add_on_rollout() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    result = await run_plan(
        cluster, build_plan(cluster, replace(FULL_UPGRADE, etcd="", kubernetes="1.36.1"))
    )
    assert result.outcome == "done", result.why
    order = [(type(e), e.step) for e in cluster.journal.entries if hasattr(e, "step")]
    staged = order.index((StepDone, "nodes/1.36.1/stage/kubelet/worker-3"))
    assert staged < order.index((StepDone, "add-ons/1.36.1/kubeadm"))
    assert order.index((StepStarted, "add-ons/1.36.1/kubeadm")) < staged


@virtual
async def test_etcd_run_by_systemd_alongside_static_pods_gets_separate_steps() -> None:
    """kubespray runs etcd this way, so the kubelet does not restart it."""
    cluster = SimCluster(kubeadm=True, etcd_version="3.6.8", elections=None)
    for host in cluster.world.hosts.values():
        host.pods = tuple(name for name in host.pods if name != "etcd")
    result = await run_plan(cluster, build_plan(cluster, FULL_UPGRADE))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["etcd"] == {"3.6.14"}


@virtual
async def test_control_plane_is_uncordoned_when_an_image_cannot_be_staged_again() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)

    def remove_image(world: World) -> None:
        world.lost_images.add(("cp-3", "kube-scheduler", "1.37.0"))
        world.bad_checksums.add(("kube-scheduler", "1.37.0"))

    cluster.world.on("after", "kubeadm-upgrade", "cp-3 node 1.37.0", remove_image)
    result = await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.37.0")))
    assert (result.outcome, "kube-scheduler 1.37.0" in result.why) == ("failed", True), result.why
    assert not any(n.unschedulable for n in cluster.state().nodes)


@virtual
async def test_control_plane_is_back_in_service_when_its_package_cannot_be_installed() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)

    def fail_installation(world: World) -> None:
        raise StepFailed("dpkg could not install the packages.")

    cluster.world.on("before", "switch", "cp-3/kubelet to 1.37.0", fail_installation)
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(cluster, plan)
    assert (result.outcome, "dpkg could not" in result.why) == ("failed", True), result.why
    assert not any(n.unschedulable for n in cluster.state().nodes)
    assert {b.admin for b in cluster.state().balancer} == {"ready"}


@virtual
async def test_etcd_patch_is_staged_once_if_the_api_servers_are_already_upgraded() -> None:
    """The patch cannot share the API servers' restart then, and gets steps of its own."""
    cluster = SimCluster(kubeadm=True, etcd_version="3.6.8", elections=None, workers=1)
    alone = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    assert (await run_plan(cluster, alone, run="run-0")).outcome == "done"
    ids = [step.id for step in build_plan(cluster, FULL_UPGRADE).steps]
    assert "etcd/3.6.14/stage/cp-1" in ids
    assert len(ids) == len(set(ids))
