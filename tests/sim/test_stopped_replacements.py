"""A machine replacement that stops leaves the old nodes in service."""

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Temporary
from pawl.core.model.plan import Target
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.aws import AwsCluster
from support.sim.group_runs import At, complete, kill, target_for
from support.sim.groups import POLICY, assert_settled, grouped
from support.sim.harness import Crash, build_plan, resume, run_plan, virtual

CANARY = "default-new-1"


@virtual
async def test_run_that_stops_after_a_failed_canary_removes_its_taints() -> None:
    cluster = grouped("worker", policy=replace(POLICY, soak=replace(POLICY.soak, node=90.0)))
    hook = At("after", "delete-node", lambda: cluster.world.power_off(CANARY))
    ended = await run_plan(cluster, build_plan(cluster, target_for("worker")), hook=hook)
    assert ended.outcome in ("failed", "paused")
    assert [n.name for n in cluster.state().nodes if n.taints or n.unschedulable] == []


@virtual
async def test_old_nodes_accept_pods_after_pawl_is_killed() -> None:
    cluster = grouped("worker", workloads=False)
    world, plan = cluster.world, build_plan(cluster, target_for("worker"))
    with pytest.raises((Crash, BaseExceptionGroup)):
        await run_plan(cluster, plan, hook=At("after", "delete-node", kill))
    world.power_off(CANARY)
    world.pods.deployments.append(app := Deployment("shop", "checkout", 1))
    world.settle()
    await anyio.sleep(3600)
    assert world.pods.serving(app) == 1


@virtual
async def test_node_whose_drain_fails_is_uncordoned_and_replaced_on_resume() -> None:
    async def refuse(*_: object, **__: object) -> None:
        raise Temporary("the API server is overloaded.", 30.0)

    cluster = grouped("worker")
    session, plan = cluster.session(), build_plan(cluster, target_for("worker"))
    hook = At("after", "cordon", lambda: setattr(session.kube, "taint", refuse))
    assert (await run_plan(cluster, plan, session=session, hook=hook)).outcome == "failed"
    assert [n.name for n in cluster.state().nodes if n.taints or n.unschedulable] == []
    del session.kube.taint
    resume(cluster)
    await complete(cluster, plan)
    assert_settled(cluster)


@virtual
async def test_maximum_size_that_an_operator_raises_during_the_run_is_kept() -> None:
    cluster = AwsCluster("worker", policy=POLICY)
    asg, cluster.world.groups["web"].revision = cluster.aws.groups["web"], 2
    plan = build_plan(cluster, Target(kubernetes="1.36.0", only=("nodes",)))
    await complete(
        cluster, plan, hook=At("after", "delete-node", lambda: setattr(asg, "max_size", 50))
    )
    assert asg.max_size == 50


@virtual
async def test_publish_command_that_deletes_a_machine_of_another_group_stops_the_run() -> None:
    cluster = grouped()
    world, plan = cluster.world, build_plan(cluster, target_for("worker"))
    hook = At(
        "after", "publish", lambda: world.groups["etcd"].terminate(world, "etcd-3", shrink=False)
    )
    ended = await run_plan(cluster, plan, hook=hook)
    assert (ended.outcome, "other groups lost etcd/" in ended.why) == ("failed", True), ended.why
