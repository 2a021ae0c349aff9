"""Tests that pawl releases the leader election Lease of each controller that it stops, and that no
leader keeps running while its only API server restarts."""

from typing import Any

import anyio
import pytest

from pawl.core.engine.effects import Effect
from pawl.core.model.events import StepDone
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.leader_leases import LEASE_SECONDS
from support.groups import replacing
from support.sim.faults import CrashAfterEffect
from support.sim.harness import (
    FULL_UPGRADE,
    RUN,
    Crash,
    EffectRecorder,
    build_plan,
    run_plan,
    virtual,
)

NAMES = ("kube-controller-manager", "kube-scheduler")
CONTROL_PLANE = Target(kubernetes="1.37.0", only=("control-plane",))


def leaderless_seconds(cluster: SimCluster) -> list[float]:
    """Return, for each controller, the seconds from its last stop until that step completed."""
    done = [e for e in cluster.journal.events(RUN) if isinstance(e, StepDone)]
    found = []
    for name in NAMES:
        stop = [c for c in cluster.world.changes if c.verb == "stop" and name in c.target][-1]
        step = f"control-plane/1.37.0/{name}/{stop.target.partition('/')[0]}"
        found += [e.at - stop.at for e in done if e.step == step]
    assert len(found) == len(NAMES)
    return found


@virtual
async def test_lease_of_a_stopped_controller_is_released() -> None:
    cluster = SimCluster()
    result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
    assert result.outcome == "done", result.why
    freed = [c.target for c in cluster.world.changes if c.verb == "free-lease"]
    assert freed == [f"{name} of cp-1" for name in NAMES], (
        "only the leader's Lease should be released"
    )
    assert max(leaderless_seconds(cluster)) < LEASE_SECONDS / 2


@virtual
async def test_lease_is_released_when_the_hostname_differs_from_the_node_name() -> None:
    cluster = SimCluster()
    for number, name in enumerate(("cp-1", "cp-2", "cp-3"), 11):
        cluster.world.hosts[name].hostname = f"ip-10-0-0-{number}"
    result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
    assert result.outcome == "done", result.why
    freed = [c.target for c in cluster.world.changes if c.verb == "free-lease"]
    assert freed == [f"{name} of ip-10-0-0-11" for name in NAMES]


@virtual
async def test_run_waits_for_an_unwritable_lease_to_expire() -> None:
    cluster = SimCluster()
    cluster.world.leases.writable = False
    result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
    assert result.outcome == "done", result.why
    assert min(leaderless_seconds(cluster)) >= LEASE_SECONDS - 1


@pytest.mark.parametrize("way", ["in-place", "replace"])
def test_final_lease_holder_is_running(way: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster()
        target = replacing(
            Target(kubernetes="1.37.0", only=("control-plane",)), "control-plane", method=way
        )
        assert (await run_plan(cluster, build_plan(cluster, target))).outcome == "done"
        assert [c for c in cluster.world.changes if c.verb == "free-lease"]
        for name in NAMES:
            assert cluster.world.runs(cluster.world.leases.holder(name).partition("_")[0], name)

    scenario()


class LeadersAtServerStops(EffectRecorder):
    """Records, for each stop of an API server, the controllers whose Lease its host still holds."""

    def __init__(self, cluster: SimCluster) -> None:
        super().__init__()
        self._leases = cluster.world.leases
        self.leaders: list[list[str]] = []

    async def before(self, effect: Effect) -> None:
        host, _, component = effect.target.partition("/")
        if (effect.name, component) == ("stop", "kube-apiserver"):
            holder = self._leases.holder
            self.leaders.append([name for name in NAMES if holder(name).startswith(f"{host}_")])


def connect_controllers(cluster: SimCluster, url: str) -> SimCluster:
    for host in cluster.world.hosts.values():
        host.api_server_urls = dict.fromkeys(NAMES, url.format(own=host.address))
    return cluster


def all_controllers_run(cluster: SimCluster) -> bool:
    world = cluster.world
    return all(world.runs(host, name) for host in world.balancer for name in NAMES)


@virtual
@pytest.mark.parametrize(
    ("options", "url", "target"),
    [
        ({"kubeadm": True}, "https://{own}:6443", FULL_UPGRADE),
        ({"kubeadm": True}, "https://127.0.0.1:6443", FULL_UPGRADE),
        ({"kubeadm": True}, "https://{own}:6443", Target(etcd="3.6.14", only=("etcd",))),
        ({}, "https://{own}:6443", CONTROL_PLANE),
        ({"control_planes": 1}, "https://198.18.4.1:6443", CONTROL_PLANE),
    ],
    ids=["kubeadm", "loopback", "etcd only", "systemd", "one API server"],
)
async def test_no_leader_runs_while_its_only_api_server_restarts(
    options: dict[str, Any], url: str, target: Target
) -> None:
    """In a real cluster, such a leader's watches lagged until it marked every pod as not Ready."""
    cluster = connect_controllers(SimCluster(**options), url)
    stops = LeadersAtServerStops(cluster)
    result = await run_plan(cluster, build_plan(cluster, target), hook=stops)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert stops.leaders
    assert not any(stops.leaders)
    assert all_controllers_run(cluster)


@virtual
async def test_standby_controllers_keep_running_while_their_api_server_restarts() -> None:
    cluster = connect_controllers(SimCluster(), "https://{own}:6443")
    recorder = EffectRecorder()
    await run_plan(cluster, build_plan(cluster, CONTROL_PLANE), hook=recorder)
    stopped = [e.target for e in recorder.effects if e.name == "stop" and "/upgrade/" in e.step]
    assert "cp-1/kube-controller-manager" in stopped
    assert "cp-3/kube-apiserver" in stopped
    assert "cp-3/kube-controller-manager" not in stopped


@virtual
async def test_leader_behind_the_load_balancer_keeps_running() -> None:
    cluster = connect_controllers(SimCluster(), "https://198.18.4.1:6443")
    stops = LeadersAtServerStops(cluster)
    await run_plan(cluster, build_plan(cluster, CONTROL_PLANE), hook=stops)
    assert stops.leaders[0] == list(NAMES)


@virtual
@pytest.mark.parametrize(
    "effect",
    [
        ("stop", "cp-1/kube-controller-manager"),
        ("stop", "cp-1/kube-apiserver"),
        ("enable-balancer", "cp-1"),
    ],
)
async def test_stopped_leader_is_started_after_a_crash(effect: tuple[str, str]) -> None:
    cluster = connect_controllers(SimCluster(), "https://{own}:6443")
    plan = build_plan(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect(*effect))
    assert not all_controllers_run(cluster)
    result = await run_plan(cluster, plan, holder="second")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert all_controllers_run(cluster)


@virtual
async def test_stopped_leader_is_started_after_its_api_server_is_rolled_back() -> None:
    cluster = connect_controllers(SimCluster(), "https://{own}:6443")
    cluster.world.never_ready.add(("kube-apiserver", "1.37.0"))
    result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
    assert result.outcome == "failed"
    assert ("stop", "cp-1/kube-controller-manager") in {c.identity for c in cluster.world.changes}
    await anyio.sleep(LEASE_SECONDS)
    assert all_controllers_run(cluster)
