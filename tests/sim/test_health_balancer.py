"""Behind a load balancer that only asks /readyz: an API server leaves it by its own shutdown."""

from __future__ import annotations

from itertools import pairwise

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.plan import Target
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.planning import render
from pawl.simulator.checksums import plan_with_checksums
from pawl.simulator.cluster import SimCluster
from support.sim.harness import UP, drive, planned, virtual

SERVERS = [f"cp-{n}" for n in (1, 2, 3)]
CONTROL_PLANE = replace(UP, etcd="", only=("control-plane",))
OWN = "--etcd-servers=https://127.0.0.1:2379"


def behind(
    notices: float,
    *more: str,
    grace: float | None = None,
    control_planes: int = 3,
    kubernetes: str = "1.36.0",
) -> SimCluster:
    """Return kubeadm's cluster, with more flags for its API servers, behind a balancer that needs
    `notices` seconds."""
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


@pytest.mark.parametrize("target", [CONTROL_PLANE, UP], ids=["control plane", "all"])
def test_only_the_first_stop_of_each_server_refuses_connections(target: Target) -> None:
    """Its manifest gets the flags while it is away for that."""

    @virtual
    async def go() -> None:
        cluster = behind(40.0)
        plan = planned(cluster, target)
        ended = await drive(cluster, plan)
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
        assert sorted(cluster.world.health_check_balancer.refused) == [
            (name, 40.0) for name in SERVERS
        ]
        for name in SERVERS:
            host = cluster.world.hosts[name]
            assert host.flags["kube-apiserver"] == (
                OWN,
                "--shutdown-delay-duration=40s",
                "--shutdown-watch-termination-grace-period=2s",
            )
            assert host.grace == {"kube-apiserver": 70}

    go()


@virtual
async def test_nobody_is_refused_where_the_delay_suffices() -> None:
    cluster = behind(20.0, "--shutdown-delay-duration=20s")
    ended = await drive(cluster, planned(cluster, UP))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert cluster.world.health_check_balancer.refused == []
    assert cluster.world.hosts["cp-1"].grace == {}


@virtual
async def test_what_a_person_has_set_stays() -> None:
    """It is told instead, and refuses as long as it is so."""
    cluster = behind(40.0, "--shutdown-delay-duration=35s", grace=30.0)
    plan = planned(cluster, CONTROL_PLANE)
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert {seconds for _, seconds in cluster.world.health_check_balancer.refused} == {10.0}
    host = cluster.world.hosts["cp-1"]
    assert "--shutdown-delay-duration=35s" in host.flags["kube-apiserver"]
    assert host.grace == {"kube-apiserver": 30.0}


@virtual
async def test_a_server_that_goes_back_has_no_flag_that_its_old_binary_refuses() -> None:
    for kubernetes, target, written in (("1.26.0", "1.27.0", 1), ("1.36.0", "1.37.0", 2)):
        cluster = behind(40.0, kubernetes=kubernetes)
        cluster.world.never_ready.add(("kube-apiserver@cp-1", target))
        ended = await drive(cluster, planned(cluster, replace(CONTROL_PLANE, kubernetes=target)))
        assert "runs there again, healthy" in ended.why
        host = cluster.world.hosts["cp-1"]
        assert host.current["kube-apiserver"] == kubernetes
        assert len(host.flags["kube-apiserver"]) == 1 + written


@virtual
async def test_a_plan_tells_who_is_refused_and_what_is_written() -> None:
    cluster = behind(40.0)
    text = render.text(planned(cluster, CONTROL_PLANE))
    assert "the server is drained first" not in text
    first, second, _ = (line for line in text.splitlines() if "disruption" in line)
    assert "new connections may be refused for up to 40 s" in first
    assert "removes the server during its 40 s shutdown delay" in second
    assert (
        "Adds these missing settings to the kube-apiserver manifest on cp-1, cp-2, cp-3: "
        "--shutdown-delay-duration=40s, --shutdown-watch-termination-grace-period=2s, "
        "terminationGracePeriodSeconds: 70.\n"
    ) in text


@pytest.mark.parametrize(
    ("delay", "told"),
    [
        ((), "new connections may be refused for up to 20 s"),
        (
            ("--shutdown-delay-duration=20s",),
            "the load balancer removes the server during its 20 s shutdown delay",
        ),
    ],
)
def test_so_it_does_where_a_server_restarts_with_its_etcd_member(
    delay: tuple[str, ...], told: str
) -> None:
    @virtual
    async def go() -> None:
        plan = planned(behind(20.0, *delay), replace(UP, kubernetes="", only=("etcd",)))
        swaps = [s.disruption for s in plan.steps if "/swap/" in s.id]
        assert len(swaps) == 3
        assert all(f"the API server on the same host restarts: {told}" in swap for swap in swaps)

    go()


@virtual
async def test_a_load_balancer_hides_no_restart_of_the_only_server() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, control_planes=1, etcd=1)
    assert cluster.config.load_balancer
    assert cluster.config.load_balancer.is_managed
    [told] = [
        s.disruption for s in planned(cluster, UP).steps if "with the kubelet" in s.disruption
    ]
    assert told.endswith("restart with the kubelet: the API is down during the restart")


@virtual
async def test_a_plan_takes_longer_by_the_delay_of_the_servers_that_it_stops() -> None:
    plan = planned(behind(40.0), CONTROL_PLANE)
    swap, finish = (
        next(s.seconds for s in plan.steps if f"/{part}/cp-1" in s.id)
        for part in ("swap", "finish")
    )
    assert finish - swap == 35.0, "the first stop has no delay, and 5 s are in what was measured"


@virtual
async def test_two_servers_are_never_both_unknown_to_the_balancer() -> None:
    cluster = behind(15.0, control_planes=2)
    ended = await drive(cluster, planned(cluster, CONTROL_PLANE))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    stops = [c.at for c in cluster.world.changes if c.identity[0] == "stop" and "api" in c.target]
    assert all(later - earlier > 15.0 for earlier, later in pairwise(stops))


@virtual
async def test_an_address_before_such_balancers_leaves_a_machine_before_its_pods_restart() -> None:
    """keepalived and HAProxy on each control plane, as kubeadm's recipe has them."""
    cluster = behind(10.0, "--shutdown-delay-duration=10s")
    cluster.world.has_balancer = True
    balancer = replace(cluster.config.load_balancer, address="198.18.2.100")
    cluster.config = replace(cluster.config, load_balancer=balancer)
    plan = planned(cluster, UP)
    assert "198.18.2.100" in render.text(plan)
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert cluster.world.health_check_balancer.refused == []
    changes = cluster.world.changes
    back = [c.at for c in changes if c.verb == "enable"]
    assert len(back) > 3
    for enabled in back[:-1]:
        drained = next(c.at for c in changes if c.verb == "drain" and c.at > enabled)
        assert drained - enabled > 9.0, "the balancers have to notice first that it is ready"


@virtual
async def test_a_plan_names_other_static_pods_that_restart_with_the_kubelet() -> None:
    cluster = behind(10.0, "--shutdown-delay-duration=10s")
    state = cluster.state()
    own = {"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}
    for name in SERVERS:
        files = {pod: (f"/etc/kubernetes/manifests/{pod}.yaml",) for pod in {*own, "haproxy"}}
        state = edits.host(state, name, manifests=files)
    plan = plan_with_checksums(state, UP, cluster.config)
    told = {s.disruption for s in plan.steps if "/finish/" in s.id}
    assert len(told) == 1
    assert "kube-scheduler, haproxy restart with the kubelet" in told.pop()
