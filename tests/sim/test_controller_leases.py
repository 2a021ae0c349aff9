"""Tests that pawl releases the leader election Lease of each controller that it stops."""

from __future__ import annotations

import pytest

from pawl.core.model.events import StepDone
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.leader_leases import LEASE_SECONDS
from support.groups import replacing
from support.sim.harness import RUN, build_plan, run_plan, virtual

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
