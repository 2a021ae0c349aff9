"""A worker executes only the plans that its own planner and its own pawl.yaml produce.

Each `cluster.session()` is another machine: it shares the journal and nothing else.
"""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.rollback import run_rollback
from pawl.app.rollback_selection import find_rollback
from pawl.app.run import abort, run
from pawl.app.runs.progress import RunResult
from pawl.core.adapters.store.entries import decode_event
from pawl.core.decision.approvals import approval_names
from pawl.core.model.actions import BackupEtcd, Preflight, Soak, UpgradeEtcdMember
from pawl.core.model.errors import Refused
from pawl.core.model.events import Backup, BackupRecord, RunStarted, StepStarted, of_type
from pawl.core.model.findings import Code, finding
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.plan import Plan, Step, Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.model.waivers import Waiver
from pawl.simulator.cluster import SimCluster
from support.sim.harness import Crash, EffectRecorder, build_plan, versions, virtual
from support.sim.rollback import planned_rollback

POLICY = PolicyConfig(soak=SoakConfig(etcd=10.0, control_plane=10.0, node=10.0))
ETCD = Goal(etcd="3.6.14", only=("etcd",))
EVERYTHING = Goal(kubernetes="1.37.0", etcd="3.6.14")


def new_cluster(**options: Any) -> SimCluster:
    return SimCluster(policy=POLICY, elections=None, **options)


async def run_elsewhere(cluster: SimCluster, stored: Plan, **options: Any) -> RunResult:
    worker = cluster.session()
    worker.journal.save_plan(stored)
    approve(worker, stored, *approval_names(stored), by="anyone")
    return await run(worker, stored.digest, wait=False, **options)


def edit_steps(original: Plan, kind: type, edit: Callable[[Any], Step]) -> Plan:
    steps = (edit(s) if isinstance(s.action, kind) else s for s in original.steps)
    return replace(original, steps=tuple(steps))


def without(original: Plan, kind: type) -> Plan:
    gone = {s.id for s in original.steps if isinstance(s.action, kind)}
    kept = (s for s in original.steps if s.id not in gone)
    return replace(
        original, steps=tuple(replace(s, after=tuple(sorted({*s.after} - gone))) for s in kept)
    )


def other_checksums(original: Plan, *, released: bool) -> Plan:
    rows = (
        replace(b, files=dict.fromkeys(b.files, "0" * 64)) if b.released == released else b
        for b in original.binaries
    )
    return replace(original, binaries=tuple(rows))


WAIVED = replace(
    finding(Code.UNMANAGED_POD, "pod shop/db", "is bare", ""), waived="waived by nobody"
)
FORGERIES: dict[str, Callable[[Plan], Plan]] = {
    "flags": lambda p: replace(p, graceful_stops={"cp-1": GracefulStop(flags=("--profiling=1",))}),
    "no backup": lambda p: without(p, BackupEtcd),
    "no soak": lambda p: without(p, Soak),
    "no preflight": lambda p: without(p, Preflight),
    "short soak": lambda p: edit_steps(
        p, Soak, lambda s: replace(s, action=replace(s.action, seconds=0.0))
    ),
    "no approvals": lambda p: edit_steps(p, object, lambda s: replace(s, approval="")),
    "all at once": lambda p: edit_steps(p, UpgradeEtcdMember, lambda s: replace(s, after=())),
    "repeated step": lambda p: replace(p, steps=(*p.steps, p.steps[1])),
    "posing as a rollback": lambda p: replace(p, kind="rollback"),
    "posing as a repair": lambda p: replace(p, kind="repair"),
    "new checksums": lambda p: other_checksums(p, released=True),
    "old checksums": lambda p: other_checksums(p, released=False),
    "additional checksums": lambda p: replace(
        p, binaries=(*p.binaries, replace(p.binaries[0], version="9.9.9", files={"etcdutl": "0"}))
    ),
    "pace": lambda p: replace(p, pace=replace(p.pace, **{p.pace.__struct_fields__[0]: 99})),
    "waived finding": lambda p: replace(p, findings=(*p.findings, WAIVED)),
    "waiver": lambda p: replace(
        p, waivers=(Waiver(code="PAWL-W105", owner="x", expires="2099-01-01", reason="x"),)
    ),
    "member ids": lambda p: replace(p, source=replace(p.source, members={})),
}


@virtual
async def test_forged_plans_are_refused_before_anything_changes() -> None:
    cluster = new_cluster()
    original = await plan(cluster.session(), EVERYTHING)
    for name, forge in FORGERIES.items():
        with pytest.raises(Refused, match="PAWL-P006"):
            await run_elsewhere(cluster, forge(original).with_digest())
        assert (cluster.world.changes, cluster.journal.runs()) == ([], ()), name


@virtual
async def test_refusal_of_another_versions_plan_names_that_version() -> None:
    cluster = new_cluster()
    older = replace(without(await plan(cluster.session(), ETCD), Soak), pawl_version="0.5.0")
    with pytest.raises(Refused, match=r"PAWL-P006 .* made by pawl 0\.5\.0") as refused:
        await run_elsewhere(cluster, older.with_digest())
    assert "edited" not in str(refused.value)


@pytest.mark.parametrize("same_machine", [True, False])
@virtual
async def test_plan_made_with_a_laxer_policy_is_refused(same_machine: bool) -> None:
    cluster = new_cluster()
    lax = cluster.session()
    lax.config = replace(cluster.config, policy=replace(POLICY, approvals=("plan",)))
    original = await plan(lax, ETCD)
    approve(lax, original, by="ana")
    worker = lax if same_machine else cluster.session()
    worker.config = cluster.config
    with pytest.raises(Refused, match="differs in `approval`"):
        await run(worker, original.digest)


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_plan_from_another_machine_runs_after_harmless_drift(kubeadm: bool) -> None:
    cluster = new_cluster(kubeadm=kubeadm)
    original = await plan(cluster.session(), EVERYTHING)
    world = cluster.world
    world.etcd.lead(sorted(world.etcd.members)[1])
    world.nodes["worker-1"].unschedulable = True
    await cluster.session().clock.sleep(30.0)
    assert [s.id for s in (await plan(cluster.session(), EVERYTHING)).steps] != [
        s.id for s in original.steps
    ]
    assert (await run_elsewhere(cluster, original)).done


@virtual
async def test_plan_runs_after_a_node_has_joined() -> None:
    goal = Goal(kubernetes="1.37.0")
    original = await plan(new_cluster(workers=2).session(), goal)
    assert (await run_elsewhere(new_cluster(workers=3), original)).done


@virtual
async def test_plan_without_evidence_runs_if_its_steps_are_the_same() -> None:
    cluster = new_cluster(kubeadm=True)
    original = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    assert (await run_elsewhere(cluster, original)).done


async def crashed(cluster: SimCluster, goal: Goal = ETCD, effect: int = 6) -> Plan:
    original = await plan(cluster.session(), goal)
    with pytest.raises(Crash):
        await run_elsewhere(cluster, original, hook=EffectRecorder(effect, "after"))
    return original


@virtual
async def test_run_resumes_elsewhere_after_a_forged_plan_was_put_into_its_journal() -> None:
    cluster = new_cluster()
    original = await crashed(cluster)
    (run_id,), forged = cluster.journal.runs(), without(original, Soak).with_digest()
    cluster.journal.save_plan(forged)
    cluster.journal.append(RunStarted(at=0.0, run=run_id, plan=forged.digest, operator="x"))
    with pytest.raises(Refused, match="PAWL-P006"):
        await run(cluster.session(), run_id, wait=False)
    back = await planned_rollback(cluster.session(), run_id)
    assert not any(row.released for row in back.binaries), "the forged checksums are not used"
    assert (await run(cluster.session(), original.digest, wait=False)).done
    assert versions(cluster)["etcd"] == {"3.6.14"}


@virtual
async def test_abort_of_a_forged_run_executes_none_of_its_steps() -> None:
    cluster = new_cluster()
    forged = without(await plan(cluster.session(), ETCD), Soak).with_digest()
    cluster.journal.save_plan(forged)
    cluster.journal.append(RunStarted(at=0.0, run="forged", plan=forged.digest, operator="x"))
    for step in forged.steps:
        cluster.journal.append(StepStarted(at=0.0, run="forged", step=step.id, attempt=1))
    assert (await abort(cluster.session(), "forged", by="ana")).aborted
    assert cluster.world.changes == []
    with pytest.raises(Refused, match="PAWL-P006"):
        await run_elsewhere(cluster, forged)


@virtual
async def test_record_on_a_worker_node_is_not_trusted() -> None:
    cluster = new_cluster()
    forged = without(await plan(cluster.session(), ETCD), Soak).with_digest()
    cluster.world.hosts["worker-1"].plans[cluster.world.epoch_file, forged.digest] = "running"
    with pytest.raises(Refused, match="PAWL-P006"):
        await run_elsewhere(cluster, forged)


@virtual
async def test_stored_rollback_plan_is_verified() -> None:
    cluster = new_cluster()
    original = await plan(cluster.session(), ETCD)
    approve(cluster.session(), original, by="ana")
    await run(cluster.session(), original.digest, wait=False)  # up to the point of no return
    back = (await find_rollback(cluster.session())).plan
    assert back is not None
    for forged in (without(back, BackupEtcd), other_checksums(back, released=False)):
        with pytest.raises(Refused, match="PAWL-P006"):
            await run_elsewhere(cluster, forged.with_digest())
    cluster.world.etcd.lead("etcd-3")
    await cluster.session().clock.sleep(30.0)
    assert (await run_elsewhere(cluster, back)).done
    assert versions(cluster)["etcd"] == {"3.5.33"}


@pytest.mark.parametrize("end", ["abort", "rollback", "approved rollback plan", "done"])
@virtual
async def test_approvals_end_with_their_run(end: str) -> None:
    cluster = new_cluster()
    original, session = await crashed(cluster), cluster.session()
    (run_id,) = cluster.journal.runs()
    if end == "abort":
        await abort(session, by="ana")
    elif end == "done":
        assert (await run(session, run_id)).done
    else:
        back = (await find_rollback(session)).plan
        assert back is not None
        if end == "rollback":
            assert (await run_rollback(session, run_id, back, by="ana")).done
        else:
            approve(session, back, by="ana")
            assert (await run(session, back.digest)).done
    runs = cluster.journal.runs()
    again = (await run(session, original.digest, wait=False)).ended
    assert again is not None
    assert "needs an approval" in again.why
    assert cluster.journal.runs() == runs


@virtual
async def test_plan_that_was_rolled_back_is_verified_again() -> None:
    cluster = new_cluster()
    original, session = await crashed(cluster), cluster.session()
    (run_id,) = cluster.journal.runs()
    back = (await find_rollback(session)).plan
    assert back is not None
    assert (await run_rollback(session, run_id, back, by="ana")).done
    cluster.config = replace(cluster.config, policy=replace(POLICY, soak=SoakConfig(etcd=600.0)))
    with pytest.raises(Refused, match="PAWL-P006"):
        await run_elsewhere(cluster, original)


def test_snapshot_record_with_a_path_as_its_version_is_ignored() -> None:
    real = Backup(step="s", path="/b", sha256="", size=1, revision=1, etcd="3.6.4", verification="")
    records = [
        decode_event("", 1, msgspec.json.encode(BackupRecord(at=0.0, run="r", backup=it)).decode())
        for it in (real, replace(real, etcd="/tmp/place"))
    ]
    assert [kept.backup for kept in of_type(records, BackupRecord)] == [real]
