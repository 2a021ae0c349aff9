"""A run that stops with a surplus machine, while another API server is down, has a way out."""

from itertools import product

import pytest

from pawl.app.rollback import run_rollback
from pawl.core.model.events import Aborted
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster
from support.sampling import full, sampled
from support.sim.group_runs import At, abort, complete, kill
from support.sim.groups import assert_settled, grouped, stacked_group
from support.sim.harness import RUN, Crash, build_plan, run_plan, versions, virtual
from support.sim.rollback import planned_rollback

API, OLD, NEW = "kube-apiserver", "1.36.0", "1.36.1"
UPGRADE = Target(kubernetes=NEW, only=("control-plane",))
EFFECTS = ("surge", "add-to-balancer", "enable-balancer")
STOPS = ["/".join(case) for case in product("12", EFFECTS, ("abort", "resume", "rollback"))]


def crash(cluster: SimCluster, host: str, version: str) -> None:
    world = cluster.world
    world.crashing.add((f"{API}@{host}", version))
    world.excused.add(host)
    world.crash_loop(world.hosts[host], API)


async def kill_after(cluster: SimCluster, plan: Plan, run: str, effect: str) -> None:
    with pytest.RaisesGroup(Crash, flatten_subgroups=True, allow_unwrapped=True):
        await run_plan(cluster, plan, run=run, hook=At("after", effect, kill))


@pytest.mark.parametrize(
    "case", sampled(STOPS, "1/enable-balancer/abort", "2/enable-balancer/rollback")
)
@virtual
async def test_interrupted_repair_can_be_aborted_resumed_or_planned_again(case: str) -> None:
    down, effect, then = case.split("/")
    cluster = grouped("control-plane")
    session, group = cluster.session("operator"), cluster.world.groups["control-plane"]
    await complete(cluster, build_plan(cluster, UPGRADE))
    for host in sorted(group.revisions)[: int(down)]:
        crash(cluster, host, NEW)
    await session.clock.sleep(120)
    repair = await planned_rollback(session)
    await kill_after(cluster, repair, "repair", effect)
    await session.clock.sleep(120)
    serving = list(filter(cluster.state().is_serving, group.revisions))

    if then == "abort":
        cluster.journal.append(Aborted(at=cluster.world.now, run="repair", why="test.", by="ana"))
        ended = await run_plan(cluster, repair, run="repair")
        assert ended.outcome == "aborted", ended.why
        assert cluster.state().progress == ()
        assert all(map(cluster.state().is_serving, serving))
        assert ("keeps 1 additional machine" in ended.why) is (effect != "surge")
    elif then == "resume":
        await complete(cluster, repair, "repair")
    rollback = await planned_rollback(session)
    cluster.journal.save_plan(rollback)
    result = await run_rollback(cluster.session(), RUN, rollback, by="ana", probe=False)

    assert result.done, result.ended.why
    assert versions(cluster)[API] == {OLD}
    assert_settled(cluster, 3 if effect == "surge" or then == "resume" else 4)


@pytest.mark.parametrize("etcd", [full("external"), "stacked"])
@pytest.mark.parametrize("fault", ["crash", full("power"), "restart"])
@virtual
async def test_abort_keeps_a_serving_successor_only_while_another_server_is_down(
    etcd: str, fault: str
) -> None:
    cluster = (
        stacked_group(etcd_version="3.6.14") if etcd == "stacked" else grouped("control-plane")
    )
    world, plan = cluster.world, build_plan(cluster, UPGRADE)
    await kill_after(cluster, plan, RUN, "enable-balancer")
    world.excused.add("cp-3")
    if fault == "power":
        world.power_off("cp-3")
    elif fault == "crash":
        crash(cluster, "cp-3", OLD)
    await cluster.session().clock.sleep(120)
    if fault == "restart":
        world.stop(world.hosts["cp-3"], API)
        world.violations.clear()  # This stop is not pawl's.
        world.later(20, lambda: world.start(world.hosts["cp-3"], API))

    await abort(cluster, plan)

    state, is_kept = cluster.state(), fault != "restart"
    assert (state.progress, world.violations) == ((), [])
    assert state.is_serving("control-plane-new-1") is is_kept
    assert world.groups["control-plane"].size == 3 + is_kept
