"""A Git revert of a completed minor upgrade of hosts that are upgraded in place."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.gitops.applying import apply_merged
from pawl.app.gitops.desired_plan import plan_for_versions
from pawl.app.gitops.proposing import propose
from pawl.app.run import abort
from pawl.core.model.errors import Refused
from pawl.core.model.waivers import Waiver
from pawl.core.report.proposal import render_comment
from pawl.infra.git import Git
from pawl.simulator.cluster import SimCluster
from pawl.simulator.journal import MemoryJournal
from support.sim.gitops import Repo
from support.sim.group_runs import complete, kill
from support.sim.groups import POLICY
from support.sim.harness import Crash, versions, virtual

pytestmark = pytest.mark.system
OLD, NEW = "1.36.0", "1.37.0"


class Environment:
    def __init__(self, at: Path, kubernetes: str = OLD, *, kubeadm: bool = False) -> None:
        self.repo, self.git = Repo(at), Git(at)
        self.cluster = SimCluster(
            kubernetes=kubernetes, kubeadm=kubeadm, policy=POLICY, elections=None
        )
        self.repo.commit("first", dev={"kubernetes": kubernetes})

    async def job(self, merged: str = "", *, again: bool = False) -> set[str]:
        """Merge a version, if any, apply it, and return the versions that then run."""
        if merged:
            self.repo.commit(merged, dev={"kubernetes": merged})
        session = self.repo.session("dev", self.cluster)
        result = await apply_merged(session, self.git, self.repo.at / "dev", again=again)
        assert result is None or result.done, result.ended
        assert self.cluster.world.violations == []
        found = versions(self.cluster)
        return found["kube-apiserver"] | found["controllers"] | found["kubelet"]


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_revert_needs_no_journal_and_includes_later_patches(
    tmp_path: Path, kubeadm: bool
) -> None:
    dev = Environment(tmp_path, kubeadm=kubeadm)
    await dev.job(NEW)
    await dev.job("1.37.1")
    dev.cluster.journal = MemoryJournal()
    assert await dev.job(OLD) == {OLD}


@virtual
async def test_only_the_last_hop_of_a_run_can_be_reverted(tmp_path: Path) -> None:
    dev = Environment(tmp_path, "1.35.0")
    plan = await plan_for_versions(dev.repo.session("dev", dev.cluster), {"kubernetes": NEW})
    between = next(s.id.split("/")[1] for s in plan.steps if s.phase == "control-plane")
    await dev.job(NEW)
    with pytest.raises(Refused, match="only one minor"):
        await dev.job("1.35.0")
    assert versions(dev.cluster)["kubelet"] == {NEW}
    assert await dev.job(between) == {between}


@pytest.mark.parametrize("was_reverted", [False, True])
@virtual
async def test_scheduled_job_keeps_a_manual_upgrade(tmp_path: Path, was_reverted: bool) -> None:
    dev = Environment(tmp_path)
    for version in (NEW, OLD) if was_reverted else ():
        await dev.job(version)
    session = dev.repo.session("dev", dev.cluster)
    await complete(dev.cluster, await plan_for_versions(session, {"kubernetes": NEW}))
    assert was_reverted or (await propose(session, "dev", repository=dev.git)).refused
    with pytest.raises(Refused, match="outside of Git"):
        await dev.job()
    assert await dev.job(again=True) == {OLD}


@virtual
async def test_aborted_rollback_is_not_restarted(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    await dev.job(NEW)
    dev.cluster.world.on("after", "cordon", "worker-2", lambda _: kill())
    with pytest.raises(Crash):
        await dev.job(OLD)
    dev.cluster.lock.release()
    await abort(dev.repo.session("dev", dev.cluster), why="Wrong cause", by="ana")
    with pytest.raises(Refused, match="ana aborted run"):
        await dev.job()


@virtual
async def test_comment_lists_readiness_findings_that_block_until_waived(tmp_path: Path) -> None:
    dev, file = Environment(tmp_path, "1.33.4"), tmp_path / "waivers.yaml"
    config = dev.cluster.config
    dev.cluster.config = replace(config, findings=replace(config.findings, waivers=str(file)))
    await dev.job("1.34.3")
    dev.cluster.world.manifests.append(
        {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "metadata": {"name": "gpu"}}
    )
    with pytest.raises(Refused, match="B002 DeviceClass gpu"):
        await dev.job("1.33.4")
    comment = render_comment(await propose(dev.repo.session("dev", dev.cluster), "dev"))
    assert all(text in comment for text in ("Do not merge", "DeviceClass gpu", "waivers file"))

    waiver = Waiver(
        code="PAWL-B002",
        subject="DeviceClass gpu",
        owner="ana",
        expires="2099-01-01",
        reason="unused",
    )
    waivers.add(file, [waiver], "2026-01-01")
    comment = render_comment(await propose(dev.repo.session("dev", dev.cluster), "dev"))
    assert all(text in comment for text in ("readiness: 1 finding", "DeviceClass gpu"))
    assert await dev.job() == {"1.33.4"}
