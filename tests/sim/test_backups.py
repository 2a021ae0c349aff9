"""Tests that a fresh snapshot precedes each point of no return and that pruning is safe."""

import pytest
from msgspec.structs import replace

from pawl.core.engine.run_journal import RunListener, read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model import backup
from pawl.core.model.actions import BackupEtcd
from pawl.core.model.errors import Refused
from pawl.core.model.events import AnyEvent, Backup, BackupRecord, StepDone
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import BackupConfig, PolicyConfig, SoakConfig
from pawl.core.model.version import Minor
from pawl.simulator.cluster import SimCluster
from support.sim.harness import RUN, approve, build_plan, run_plan, virtual
from support.sim.rollback import follow_rollback, offered_rollbacks

SOAK = SoakConfig(etcd=20.0, control_plane=20.0, node=10.0)
FAST_POLICY = PolicyConfig(approvals=(), soak=SOAK)
WITH_APPROVAL = PolicyConfig(approvals=("control-plane-finalize",), soak=SOAK)


def backups_of(cluster: SimCluster, run: str = RUN) -> list[BackupRecord]:
    return [k for k in cluster.journal.find(BackupRecord) if k.run == run]


@pytest.mark.parametrize(("hours", "snapshots"), [(0.0, 1), (60.0, 2)])
def test_late_approval_triggers_a_new_snapshot(hours: float, snapshots: int) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=WITH_APPROVAL)
        plan = build_plan(cluster, Target(kubernetes="1.37.0"))
        assert (await run_plan(cluster, plan, wait=False)).outcome == "paused"
        assert len(backups_of(cluster)) == 1
        await cluster.session().clock.sleep(hours * 3600.0)
        approve(cluster, plan, "control-plane-finalize")
        assert (await run_plan(cluster, plan)).outcome == "done"
        assert len(backups_of(cluster)) == snapshots
        began = (
            read_run_state(cluster.journal, RUN)
            .step("control-plane/1.37.0/finalize/cp-3")
            .started_at
        )
        assert began is not None
        assert 0 < began - backups_of(cluster)[-1].at < 60.0
        assert cluster.world.violations == []

    scenario()


@virtual
async def test_run_interrupted_after_the_point_of_no_return_check_takes_a_new_snapshot() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    stop = StopRequest()

    class StopAtPointOfNoReturn(RunListener):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, StepDone) and event.step.endswith("point-of-no-return"):
                stop.request("It is Friday.")

    assert (
        await run_plan(cluster, plan, stop=stop, listener=StopAtPointOfNoReturn())
    ).outcome == "interrupted"
    assert len(backups_of(cluster)) == 1
    await cluster.session().clock.sleep(60 * 3600.0)
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert len(backups_of(cluster)) == 2


@virtual
async def test_pruning_deletes_only_this_clusters_old_snapshots() -> None:
    cluster = SimCluster(policy=FAST_POLICY, etcd_version="3.6.14")
    cluster.config = replace(cluster.config, backup=BackupConfig(directory="backups", keep=2))
    snapshots_by_path = cluster.world.etcd.snapshots
    others = {
        "/nowhere/backups/etcd-before-upgrade-2026-12-01.db": ("by hand", Minor(3, 6)),
        "/nowhere/backups/sim-etcd-2-1.db": ("another cluster's, of the same name", Minor(3, 6)),
    }
    snapshots_by_path.update(others)

    async def upgrade(run: str, version: str) -> Plan:
        plan = build_plan(cluster, Target(etcd=version, only=("etcd",)))
        assert (await run_plan(cluster, plan, run=run)).outcome == "done"
        return plan

    for run, version in enumerate(["3.6.15", "3.6.16", "3.6.17", "3.6.18"]):
        await upgrade(f"run-{run}", version)
    managed = {p for p in snapshots_by_path if p not in others}
    assert managed == {backups_of(cluster, f"run-{run}")[0].backup.path for run in (2, 3)}
    assert others.items() <= snapshots_by_path.items()


@virtual
async def test_missing_snapshot_is_reported_and_not_offered_for_rollback() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    plan = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    assert (await run_plan(cluster, plan)).outcome == "done"
    default, restore = await offered_rollbacks(cluster)
    cluster.world.etcd.snapshots.clear()
    assert await offered_rollbacks(cluster) == [default]
    with pytest.raises(Refused, match=r"no snapshot from step .*backup-before-control-plane"):
        await follow_rollback(cluster, restore)


def test_expired_backups_exclude_those_of_unfinished_runs() -> None:
    """`expired_backups` returns the backups beyond `keep`, except those of unfinished runs."""
    records = [
        BackupRecord(
            run=run,
            at=at,
            backup=Backup(
                step="s", path=f"/b/{run}", sha256="", size=1, revision=1, etcd="", verification=""
            ),
        )
        for run, at in (("a", 1.0), ("b", 2.0), ("c", 3.0))
    ]
    assert [k.run for k in backup.expired_backups(records, 1, ())] == ["b", "a"]
    assert [k.run for k in backup.expired_backups(records, 1, ("a",))] == ["b"]
    assert backup.expired_backups(records, 3, ()) == ()


@virtual
async def test_kubernetes_only_upgrade_takes_a_snapshot() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    kinds = [type(s.action).__name__ for s in plan.steps]
    assert kinds[kinds.index("Finalization") - 1] == BackupEtcd.__name__
