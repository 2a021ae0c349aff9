"""pawl changes only this cluster's groups, and deletes only the intended machines and Nodes."""

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.kubernetes.objects import SimNode
from support.sim.aws import AwsCluster
from support.sim.errors import SMALL
from support.sim.group_runs import At, abort, changes, complete, kill, target_for
from support.sim.groups import assert_settled, grouped
from support.sim.harness import Crash, build_plan, pause, resume, run_plan, versions, virtual
from support.sim.rollback import roll_back, rollback_plan_for

WORKERS = target_for("worker")


@pytest.mark.parametrize("resumes", [False, True])
@virtual
async def test_group_whose_only_worker_never_joins_is_rolled_back(resumes: bool) -> None:
    cluster = AwsCluster("worker", **{**SMALL, "workers": 1}, workloads=False)
    world, before, plan = cluster.world, versions(cluster), build_plan(cluster, WORKERS)
    await run_plan(cluster, plan, hook=At("after", "publish", lambda: pause(cluster)))
    group = world.groups["web"]
    group.boots = False
    group.terminate(world, "worker-1")
    del world.nodes["worker-1"]  # as the cloud controller does
    await anyio.sleep(120.0)
    if resumes:
        resume(cluster)
        assert "has only 0 of 1 machines" in (await run_plan(cluster, plan)).why
    group.boots = True
    await roll_back(cluster)
    assert versions(cluster) == before
    assert_settled(cluster, 1)


@virtual
async def test_empty_group_of_another_account_is_not_changed() -> None:
    cluster = grouped(**SMALL)
    group = cluster.world.groups["default"]
    empty = cluster.world.groups["spare"] = type(group)(
        "spare", "worker", group.version, group.components, size=0, identity=""
    )
    cluster.config = replace(
        cluster.config,
        groups=(*cluster.config.groups, replace(cluster.config.groups[-1], name="spare")),
    )
    with pytest.raises(Refused, match="PAWL-G015 group spare"):
        build_plan(cluster, WORKERS)
    empty.identity = "account-1"
    plan = build_plan(cluster, WORKERS)
    empty.identity = "account-2"
    assert "no longer account-1" in (await run_plan(cluster, plan)).why
    assert empty.version == "1.36.0"
    empty.identity = "account-1"
    resume(cluster)
    await complete(cluster, plan)
    group.identity = "account-2"
    rollback = rollback_plan_for(cluster, plan)
    assert "no longer account-1" in (await run_plan(cluster, rollback, run="back")).why
    assert empty.version == group.version == "1.36.1"


@virtual
async def test_launch_is_not_canceled_once_its_machine_exists() -> None:
    def launch() -> None:
        group.has_capacity = True
        group.fill(cluster.world)

    cluster = grouped("worker", **SMALL)
    plan, group = build_plan(cluster, WORKERS), cluster.world.groups["default"]
    group.has_capacity = False
    await complete(cluster, plan, hook=At("before", "cancel-launch", launch))
    assert_settled(cluster, 2)


@pytest.mark.parametrize("field", ["machine", "successor", "known"])
@pytest.mark.parametrize(
    ("victim", "has_journal"), [("worker-3", False), ("worker-3", True), ("default-new-1", True)]
)
@virtual
async def test_forged_lease_cannot_select_the_surplus_machine(
    field: str, victim: str, has_journal: bool
) -> None:
    cluster = grouped("worker", workloads=False)
    world, plan = cluster.world, build_plan(cluster, WORKERS)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=At("after", "surge", kill, nth=2))
    (progress,) = world.lease.progress
    (record,), group = progress.replacements, cluster.state().group("default")
    if field == "machine":
        record = replace(record, machine=group.machine(victim), discarding=True)
    elif field == "successor":
        record = replace(record, successor=victim)
    else:
        progress = replace(progress, known=tuple(m.id for m in group.active if m.id != victim))
    world.lease = replace(world.lease, progress=(replace(progress, replacements=(record,)),))
    if has_journal:
        await abort(cluster, plan)
    else:
        cluster.journal = MemoryJournal()
        await run_plan(cluster, plan, hook=At("before", "publish", lambda: pause(cluster)))
    assert changes(cluster, "remove-machine") == ["worker-1"]


@pytest.mark.parametrize("has_provider_id", [False, True])
@virtual
async def test_inherited_node_is_reported(has_provider_id: bool) -> None:
    cluster = grouped("worker", surge=False, **SMALL)
    world, plan = cluster.world, build_plan(cluster, WORKERS)
    world.nodes["worker-1"].uid = "old"
    world.nodes["worker-1"].instance_id = world.hosts["worker-1"].machine_id * has_provider_id
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=At("before", "delete-node", kill))
    await anyio.sleep(60.0)
    if has_provider_id:
        assert "`kubectl delete node worker-1`" in (await run_plan(cluster, plan)).why
        assert world.nodes.pop("worker-1").unschedulable
        world.reboot("worker-1")
        resume(cluster)
    await complete(cluster, plan)
    assert ("previous labels" in str(cluster.journal.entries)) is not has_provider_id
    assert_settled(cluster, 2)


@pytest.mark.parametrize("surge", [False, True])
@virtual
async def test_version_of_a_stale_node_is_not_attributed_to_the_successor(surge: bool) -> None:
    def leave_stale_node() -> None:
        if surge:  # An earlier machine had the successor's address.
            world.nodes["stale"] = SimNode("stale", "default-new-1", "1.36.0", "")
        else:  # Something else replaces the machine before pawl does.
            world.groups["default"].terminate(world, "worker-1")

    cluster = grouped("worker", surge=surge, workloads=False, **SMALL)
    world, plan = cluster.world, build_plan(cluster, WORKERS)
    hook = At("after", "surge" if surge else "cordon", leave_stale_node)
    await complete(cluster, plan, hook=hook)
    assert changes(cluster, "delete-node") == ["worker-1", "worker-2"]
    assert_settled(cluster, 2)
