"""Planning, resuming and rolling back in a cluster where pawl cannot log in to any machine."""

from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from pawl.app.check.waivers import load as load_waivers
from pawl.app.operator_commands import pause
from pawl.app.planning import own_plans
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.rollback import run_rollback
from pawl.app.rollback_selection import find_rollback
from pawl.app.run import resume, run
from pawl.core.model.errors import ArtifactError, Refused
from pawl.core.model.events import BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Target
from pawl.core.model.version import Version
from pawl.core.planning import planner
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.ports.artifacts import Artifact, ArtifactFile
from pawl.core.ports.observer import Observer, Sample
from pawl.simulator.cluster import SimCluster
from support.groups import SKEW_WAIVER
from support.sim.drill import API, OLD
from support.sim.group_runs import At
from support.sim.groups import assert_settled, grouped
from support.sim.harness import versions, virtual
from support.sim.recovery import first_advice, small_drill

BACKUP_WAIVER = replace(SKEW_WAIVER, code="PAWL-H052", subject="etcd")


class WithoutEtcd:
    """Observes a cluster as the live observer does if pawl.yaml has no `etcd` section."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        state = await self._observer.observe(known)
        hosts = tuple(h for h in state.hosts if "etcd" not in h.roles)
        return replace(state, hosts=hosts, members=(), etcd_access=False)

    async def refresh(self, state: ClusterState, *hosts: str, **parts: Any) -> ClusterState:
        return await self.observe(state)


@virtual
async def test_another_workstation_resumes_and_rolls_back_with_the_cluster_record() -> None:
    cluster = grouped(kubelets=True)
    first, second = cluster.session(), cluster.session("second")
    upgrade = await plan(first, Goal(kubernetes="1.36.1"))
    hook = At("after", "retire-machine", lambda: pause(first, why="lunch", by="ana"), nth=2)
    assert not (await run(first, upgrade, hook=hook)).done
    assert (await resume(second, by="bo")).done
    assert cluster.world.records["pawl-plans"] == {upgrade.digest: "ended"}
    assert (await find_rollback(second)).plan
    cluster.world.records["pawl-plans"].clear()
    assert (await find_rollback(second)).plan


@pytest.mark.parametrize("has_binaries", [True, False])
@virtual
async def test_snapshot_is_restored_on_the_runner_or_the_plan_lists_the_gap(
    has_binaries: bool,
) -> None:
    class Source:
        async def fetch(self, component: str, version: Version) -> Artifact:
            if not has_binaries:
                raise ArtifactError("no source has this release")
            files = (ArtifactFile(name="etcdutl", path=Path("etcdutl"), sha256="", size=1),)
            return Artifact(
                component=component, version=version, files=files, source="", verified_by=""
            )

    session = grouped().session()
    session.artifacts = Source()
    upgrade = await plan(session, Goal(etcd="3.6.14", only=("etcd",)))
    assert any("test restore" in gap.name for gap in upgrade.skipped_checks) is not has_binaries
    assert (await run(session, upgrade)).done
    records = session.journal.find(BackupRecord)
    assert {r.backup.verification.startswith("Test restore") for r in records} == {has_binaries}


@virtual
async def test_upgrade_without_etcd_access_takes_and_promises_no_snapshot() -> None:
    cluster = grouped("control-plane", "worker", kubelets=True)
    cluster.config = replace(cluster.config, hosts=(), ssh=None, etcd=None)
    session = cluster.session()
    session.observer, session.etcd = WithoutEtcd(session.observer), None
    state = await session.observer.observe()
    target = Target(kubernetes="1.37.0")
    with pytest.raises(Refused, match="PAWL-G017 group control-plane: may run etcd"):
        planner.plan(state, target, cluster.config, waivers=[SKEW_WAIVER])
    elsewhere = replace(SKEW_WAIVER, code="PAWL-G017", subject="group control-plane")
    with pytest.raises(Refused, match="PAWL-H052 etcd: is not accessible"):
        planner.plan(state, target, cluster.config, waivers=[SKEW_WAIVER, elsewhere])
    waivers = [SKEW_WAIVER, elsewhere, BACKUP_WAIVER]
    upgrade = planner.plan(state, target, cluster.config, waivers=waivers)
    own_plans.remember(session, upgrade)
    assert "PAWL-H052" in {finding.code for finding in upgrade.findings}
    assert not any("snapshot" in step.rollback.description for step in upgrade.steps)
    assert (await run(session, upgrade)).done
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    assert not cluster.world.etcd.snapshots
    assert_settled(cluster)


@virtual
async def test_single_control_plane_is_upgraded_in_place_without_etcd_access(
    tmp_path: Path,
) -> None:
    cluster = SimCluster(etcd=1, control_planes=1, workers=2, workloads=False)
    hosts = tuple(h for h in cluster.config.hosts if "etcd" not in h.roles)
    file = tmp_path / "waivers.yaml"
    file.write_bytes(msgspec.yaml.encode({"waivers": [BACKUP_WAIVER]}))
    findings = replace(cluster.config.findings, waivers=str(file))
    cluster.config = replace(cluster.config, hosts=hosts, etcd=None, findings=findings)
    session = cluster.session()
    session.waivers = (BACKUP_WAIVER,)
    session.observer, session.etcd = WithoutEtcd(session.observer), None
    upgrade = await plan(session, Goal(kubernetes="1.37.0"))
    assert "PAWL-H052" in {finding.code for finding in upgrade.findings}
    assert (await run(session, upgrade)).done
    assert versions(cluster)["kubelet"] == {"1.37.0"}


@virtual
async def test_repair_of_a_machine_that_may_run_etcd_needs_the_printed_waiver() -> None:
    drill = await small_drill(groups=("control-plane", "worker"))
    drill.crash(API, *drill.world.groups["control-plane"].revisions)
    await drill.wait(120)
    cluster, request = drill.cluster, RollbackRequest(kubernetes=OLD)
    findings = replace(cluster.config.findings, waivers=str(drill.workstation() / "waivers.yaml"))
    drill.settings["findings"]["waivers"] = findings.waivers
    cluster.config = replace(cluster.config, hosts=(), ssh=None, etcd=None, findings=findings)
    session = cluster.session()
    session.observer, session.etcd = WithoutEtcd(session.observer), None
    with pytest.raises(Refused, match="PAWL-G017 group control-plane") as refused:
        await find_rollback(session, request)
    assert await drill.pawl(first_advice(str(refused.value))) == 0
    session.waivers = load_waivers(findings.waivers).by_code
    repair = (await find_rollback(session, request)).plan
    assert repair is not None
    result = await run_rollback(session, "", repair, by="ana", probe=False)
    assert result.done, result.ended.why
    assert drill.versions(API) == [OLD] * 3


@virtual
async def test_rollback_starts_no_more_plans_than_its_approval_covers() -> None:
    drill = await small_drill(groups=("control-plane", "worker"))
    drill.crash(API, "cp-1")
    await drill.wait(120)
    session = drill.cluster.session()
    repair = (await find_rollback(session, RollbackRequest(kubernetes=OLD))).plan
    assert repair is not None
    with pytest.raises(Refused, match="starts no further plan") as refused:
        await run_rollback(session, "", repair, by="ana", probe=False, follow_ups=0)
    assert sum(group.launches for group in drill.world.groups.values()) == 1
    assert await drill.pawl(first_advice(str(refused.value))) == 0
    assert drill.versions(API) == [OLD] * 3


@virtual
async def test_control_plane_with_one_group_per_machine_is_rolled_back(tmp_path: Path) -> None:
    """This is the layout of kOps, which has no surge and gives pawl no access to etcd."""
    cluster, servers = SimCluster(workers=1, workloads=False), ("cp-1", "cp-2", "cp-3")
    for host in servers:
        cluster.add_group("control-plane", f"group-{host}", (host,), surge=False)
    cluster.add_group("worker")
    moved = replace(SKEW_WAIVER, code="PAWL-G017", subject="group group-cp-*")
    file = tmp_path / "waivers.yaml"
    file.write_bytes(msgspec.yaml.encode({"waivers": [SKEW_WAIVER, moved, BACKUP_WAIVER]}))
    findings = replace(cluster.config.findings, waivers=str(file))
    cluster.config = replace(cluster.config, hosts=(), ssh=None, etcd=None, findings=findings)
    session, before = cluster.session(), versions(cluster)
    session.observer, session.etcd = WithoutEtcd(session.observer), None
    session.waivers = load_waivers(findings.waivers).by_code

    assert (await run(session, await plan(session, Goal(kubernetes="1.37.0")))).done
    assert versions(cluster)["kubelet"] == versions(cluster)[API] == {"1.37.0"}
    rollback = (await find_rollback(session, RollbackRequest(kubernetes="1.36"))).plan
    assert rollback is not None
    result = await run_rollback(session, "", rollback, by="ana", probe=False)

    assert result.done, result.ended.why
    assert versions(cluster) == before
    assert_settled(cluster, size=1)
