"""Tests with a load balancer that only polls /readyz and cannot be drained by pawl."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from pawl.core.model.events import Waiting
from pawl.core.model.facts import edits
from pawl.core.model.plan import Target
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.planning import render
from pawl.simulator.cluster import SimCluster
from support.sim.checksums import plan_with_checksums
from support.sim.harness import FULL_UPGRADE, build_plan, run_plan, virtual

SERVERS = [f"cp-{n}" for n in (1, 2, 3)]
CONTROL_PLANE = replace(FULL_UPGRADE, etcd="", only=("control-plane",))
ETCD_SERVERS_FLAG = "--etcd-servers=https://127.0.0.1:2379"


def health_checked_cluster(
    notices: float,
    *more: str,
    grace: float | None = None,
    control_planes: int = 3,
    kubernetes: str = "1.36.0",
) -> SimCluster:
    """Return a kubeadm cluster whose load balancer detects failures after `detection_time`
    seconds."""
    cluster = SimCluster(
        kubeadm=True,
        elections=None,
        control_planes=control_planes,
        etcd=control_planes,
        kubernetes=kubernetes,
    )
    cluster.world.has_balancer = False
    balancer = LoadBalancerConfig(kind="health", detection_time=notices)
    cluster.config = replace(cluster.config, load_balancer=balancer)
    for name in SERVERS[:control_planes]:
        host = cluster.world.hosts[name]
        unit = host.units["kube-apiserver"]
        host.flags["kube-apiserver"] = unit.flags = (*unit.flags, *more)
        if grace is not None:
            host.grace["kube-apiserver"] = unit.grace = grace
    return cluster


@pytest.mark.parametrize("target", [CONTROL_PLANE, FULL_UPGRADE], ids=["control plane", "all"])
def test_only_the_first_stop_of_each_server_refuses_connections(target: Target) -> None:
    """The shutdown flags are added to the manifest during the first stop."""

    @virtual
    async def scenario() -> None:
        cluster = health_checked_cluster(40.0)
        plan = build_plan(cluster, target)
        result = await run_plan(cluster, plan)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert sorted(cluster.world.health_check_balancer.refused) == [
            (name, 40.0) for name in SERVERS
        ]
        for name in SERVERS:
            host = cluster.world.hosts[name]
            assert host.flags["kube-apiserver"] == (
                ETCD_SERVERS_FLAG,
                "--shutdown-delay-duration=40s",
                "--shutdown-watch-termination-grace-period=2s",
            )
            assert host.grace == {"kube-apiserver": 70}

    scenario()


@virtual
async def test_no_connection_is_refused_if_the_shutdown_delay_is_long_enough() -> None:
    cluster = health_checked_cluster(20.0, "--shutdown-delay-duration=20s")
    result = await run_plan(cluster, build_plan(cluster, FULL_UPGRADE))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert cluster.world.health_check_balancer.refused == []
    assert cluster.world.hosts["cp-1"].grace == {}


@virtual
async def test_shutdown_settings_of_the_operator_are_preserved() -> None:
    """The plan only warns about the short delay, so connections are still refused."""
    cluster = health_checked_cluster(40.0, "--shutdown-delay-duration=35s", grace=30.0)
    plan = build_plan(cluster, CONTROL_PLANE)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert {seconds for _, seconds in cluster.world.health_check_balancer.refused} == {10.0}
    host = cluster.world.hosts["cp-1"]
    assert "--shutdown-delay-duration=35s" in host.flags["kube-apiserver"]
    assert host.grace == {"kube-apiserver": 30.0}


@virtual
async def test_rolled_back_server_gets_no_flag_that_its_old_binary_rejects() -> None:
    for kubernetes, target, written in (("1.26.0", "1.27.0", 1), ("1.36.0", "1.37.0", 2)):
        cluster = health_checked_cluster(40.0, kubernetes=kubernetes)
        cluster.world.never_ready.add(("kube-apiserver@cp-1", target))
        result = await run_plan(
            cluster, build_plan(cluster, replace(CONTROL_PLANE, kubernetes=target))
        )
        assert "is running again with the same data and is healthy" in result.why
        host = cluster.world.hosts["cp-1"]
        assert host.current["kube-apiserver"] == kubernetes
        assert len(host.flags["kube-apiserver"]) == 1 + written


@virtual
async def test_plan_shows_the_user_impact_and_the_added_settings() -> None:
    cluster = health_checked_cluster(40.0)
    text = render.text(build_plan(cluster, CONTROL_PLANE))
    assert "the server is drained first" not in text
    first, second = (line for line in text.splitlines() if "disruption" in line)
    assert "new connections may be refused for up to 40 s" in first
    assert "removes the server during its 40 s shutdown delay" in second
    assert (
        "Adds these missing settings to the kube-apiserver manifest on cp-1, cp-2, cp-3: "
        "--shutdown-delay-duration=40s, --shutdown-watch-termination-grace-period=2s, "
        "terminationGracePeriodSeconds: 70.\n"
    ) in text


@pytest.mark.parametrize(
    ("delay", "expected"),
    [
        ((), "new connections may be refused for up to 20 s"),
        (
            ("--shutdown-delay-duration=20s",),
            "the load balancer removes the server during its 20 s shutdown delay",
        ),
    ],
)
def test_plan_shows_the_user_impact_of_a_restart_with_the_etcd_member(
    delay: tuple[str, ...], expected: str
) -> None:
    @virtual
    async def scenario() -> None:
        plan = build_plan(
            health_checked_cluster(20.0, *delay),
            replace(FULL_UPGRADE, kubernetes="", only=("etcd",)),
        )
        impacts = [s.disruption for s in plan.steps if "/upgrade/" in s.id]
        assert len(impacts) == 3
        assert all(
            f"the API server on the same host restarts: {expected}" in upgrade
            for upgrade in impacts
        )

    scenario()


@virtual
async def test_plan_shows_downtime_for_a_single_api_server_despite_a_load_balancer() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, control_planes=1, etcd=1)
    assert cluster.config.load_balancer
    assert cluster.config.load_balancer.is_managed
    [impact] = [
        s.disruption
        for s in build_plan(cluster, FULL_UPGRADE).steps
        if "with the kubelet" in s.disruption
    ]
    assert impact.endswith("restart with the kubelet: the API is down during the restart")


@virtual
async def test_predicted_duration_includes_the_shutdown_delay() -> None:
    plan = build_plan(health_checked_cluster(40.0), CONTROL_PLANE)
    shorter = build_plan(health_checked_cluster(15.0), CONTROL_PLANE)
    upgrade, finish = (
        plan.step(step).seconds - shorter.step(step).seconds
        for step in (f"control-plane/1.37.0/{part}/cp-1" for part in ("upgrade", "finalize"))
    )
    assert finish - upgrade == 25.0, "the first stop has no delay"


@virtual
async def test_second_server_stops_only_after_the_detection_time() -> None:
    cluster = health_checked_cluster(15.0, control_planes=2)
    result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    stops = [c.at for c in cluster.world.changes if c.identity[0] == "stop" and "api" in c.target]
    assert all(later - earlier > 15.0 for earlier, later in pairwise(stops))
    waits = [e.why for e in cluster.journal.events(result.run) if isinstance(e, Waiting)]
    assert "API server cp-1 is ready; waiting 15 s for the load balancer to use it." in waits


@virtual
async def test_virtual_ip_moves_away_from_a_machine_before_its_pods_restart() -> None:
    """keepalived and HAProxy run on each control plane node, as the kubeadm HA guide describes."""
    cluster = health_checked_cluster(10.0, "--shutdown-delay-duration=10s")
    cluster.world.has_balancer = True
    balancer = replace(cluster.config.load_balancer, address="198.18.2.100")
    cluster.config = replace(cluster.config, load_balancer=balancer)
    plan = build_plan(cluster, FULL_UPGRADE)
    assert "198.18.2.100" in render.text(plan)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert cluster.world.health_check_balancer.refused == []
    changes = cluster.world.changes
    enabled_times = [c.at for c in changes if c.verb == "enable"]
    assert len(enabled_times) > 3
    for enabled in enabled_times[:-1]:
        drained = next(c.at for c in changes if c.verb == "drain" and c.at > enabled)
        assert drained - enabled > 9.0, "the load balancers need time to detect readiness"


@virtual
async def test_plan_names_other_static_pods_that_restart_with_the_kubelet() -> None:
    cluster = health_checked_cluster(10.0, "--shutdown-delay-duration=10s")
    state = cluster.state()
    standard_pods = {"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}
    for name in SERVERS:
        files = {
            pod: (f"/etc/kubernetes/manifests/{pod}.yaml",) for pod in {*standard_pods, "haproxy"}
        }
        state = edits.host(state, name, manifests=files)
    plan = plan_with_checksums(state, FULL_UPGRADE, cluster.config)
    impact = {s.disruption for s in plan.steps if "/finalize/" in s.id}
    assert len(impact) == 1
    assert "kube-scheduler, haproxy restart with the kubelet" in impact.pop()
