"""The Git workflow for a cluster whose etcd, control plane and workers are machine groups."""

from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.gitops import versions_file
from pawl.app.gitops.applying import apply_merged
from pawl.app.gitops.history import unfinished_run
from pawl.app.gitops.promotion import promote, revert
from pawl.app.gitops.proposing import propose
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.report.proposal import render_comment
from pawl.infra.git import Git
from pawl.infra.terraform.plan import Change, Resource, TerraformPlan
from pawl.simulator.cluster import SimSession
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.world import World
from support.groups import SKEW_WAIVER
from support.sim.gitops import Repo
from support.sim.group_runs import kill, target_for
from support.sim.groups import assert_settled, grouped
from support.sim.harness import Crash, build_plan, run_plan, versions, virtual

pytestmark = pytest.mark.system
OLD = {"kubernetes_version": "v1.36.0", "etcd_version": "v3.5.33"}
PATCH = OLD | {"kubernetes_version": "v1.36.1"}
MINOR = {"kubernetes_version": "v1.37.0", "etcd_version": "v3.6.14"}


class Environment:
    """A simulated cluster, and a Terraform module whose plain apply publishes every template.

    As with the `terraform` driver, the etcd template is the checkout itself.
    """

    def __init__(self, at: Path, etcd_version: str = "3.5.33") -> None:
        self.repo, self.git, self.directory = Repo(at), Git(at), at / "dev"
        self.cluster, self.has_new_image = grouped(elections=None, etcd_version=etcd_version), False
        self.groups, config = self.cluster.world.groups, self.cluster.config
        self._own_plans: set[str] = set()
        self._jobs = count()
        waivers.add(at / "waivers.yaml", [SKEW_WAIVER], "2026-01-01")
        self.cluster.config = replace(
            config,
            findings=replace(config.findings, waivers=str(at / "waivers.yaml")),
            groups=tuple(replace(g, publish=()) if g.role == "etcd" else g for g in config.groups),
        )
        self.repo.commit("groups", dev=OLD, prod=OLD)

    def desired(self, product: str) -> str:
        return versions_file.parse(self.repo.file("dev").read_text(), "dev")[product]

    def session(self) -> SimSession:
        session = self.repo.session("dev", self.cluster)
        session.own_plans = self._own_plans  # the jobs share their state directory
        checkout = Path(f"/runner-{next(self._jobs)}")
        session.path = checkout / "pawl.yaml"
        session.config = replace(
            session.config, api=replace(session.config.api, kubeconfig=str(checkout / "admin.conf"))
        )
        return session

    async def job(self) -> str:
        result = await apply_merged(self.session(), self.git, self.directory, self)
        return result.ended.outcome if result and result.ended else ""

    def running(self) -> list[str]:
        found = versions(self.cluster)
        return [v for name in ("etcd", "kube-apiserver", "kubelet") for v in sorted(found[name])]

    async def prepare(self) -> None:
        self.groups["etcd"].publish(self.cluster.world, self.desired("etcd"))

    def modules(self) -> tuple[Path, ...]:
        return ()

    async def plan(self) -> TerraformPlan:
        kind, change = "aws_launch_template", Change(actions=("update",), before={"id": "1"})
        changes = tuple(
            Resource(address=f"{kind}.{g.name}", type=kind, name=g.name, change=change)
            for g in self.groups.values()
            if g.role != "etcd" and (self.has_new_image or g.version != self.desired("kubernetes"))
        )
        return TerraformPlan(format_version="1.2", resource_changes=changes)

    def discard(self) -> None:
        return

    async def apply(self) -> None:
        assert set(self.running()[1:]) == {self.desired("kubernetes")}, "published too early"
        for group in self.groups.values():
            group.revision += self.has_new_image and group.role != "etcd"
        self.has_new_image = False


@virtual
async def test_minor_upgrade_is_planned_applied_promoted_and_reverted(
    tmp_path: Path,
) -> None:
    dev = Environment(tmp_path)
    dev.repo.write(dev=MINOR)
    comment = render_comment(await propose(dev.session(), "dev", dev))
    assert "Do not merge" not in comment
    assert all(f"{host}` |" in comment for host in ("etcd-1", "cp-1", "worker-1"))
    assert "publishes new versions one group at a time" in comment

    def crash(_: World) -> None:
        raise Crash

    dev.repo.commit("dev: 1.37")
    dev.cluster.world.on("after", "surge", "control-plane", crash)
    with pytest.raises(Crash):
        await dev.job()
    dev.cluster.lock.release()
    assert [await dev.job(), await dev.job()] == ["done", ""]
    assert dev.running() == ["3.6.14", "1.37.0", "1.37.0"]
    assert [g.launches for g in dev.groups.values()] == [3, 3, 3]

    promotion = promote(dev.session(), dev.git, "dev", dev.repo.config("prod"), "prod", {})
    assert '+  "kubernetes_version": "v1.37.0"' in dev.repo.git("show", promotion.branch)

    reverted = await revert(dev.session(), dev.git, "dev", dev)
    assert not reverted.blockers
    dev.repo.git("revert", "--no-edit", "HEAD")
    comment = render_comment(await propose(dev.session(), "dev", dev, dev.git))
    assert "**rolls back**" in comment
    assert "Rollback readiness" in comment
    assert [await dev.job(), await dev.job()] == ["done", ""]
    assert dev.running() == ["3.5.33", "1.36.0", "1.36.0"]
    assert [g.launches for g in dev.groups.values()] == [6, 6, 6]

    dev.repo.git("revert", "--no-edit", "HEAD")
    assert await dev.job() == "done"
    assert dev.running() == ["3.6.14", "1.37.0", "1.37.0"]
    assert_settled(dev.cluster)


@virtual
async def test_revert_rolls_back_kubernetes_and_etcd(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    dev.repo.commit("dev: 1.36.1", dev=PATCH | {"etcd_version": "v3.6.14"})
    assert await dev.job() == "done"
    reverted = await revert(dev.session(), dev.git, "dev", dev)
    assert not reverted.blockers
    assert reverted.change
    dev.repo.git("merge", "-q", reverted.change.branch)
    assert await dev.job() == "done"
    assert dev.running() == ["3.5.33", "1.36.0", "1.36.0"]
    assert_settled(dev.cluster)


@virtual
async def test_failed_canary_leaves_the_worker_template_and_can_be_reverted(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    dev.repo.commit("dev: 1.36.1", dev=PATCH)
    dev.groups["control-plane"].boots = False
    assert await dev.job() == "failed"
    assert dev.groups["default"].version == "1.36.0"
    dev.repo.commit("another version", dev=MINOR)
    with pytest.raises(Refused, match="is unfinished"):
        await dev.job()
    dev.repo.git("reset", "-q", "--hard", "HEAD^")
    reverted = await revert(dev.session(), dev.git, "dev", dev)
    assert reverted.change
    dev.repo.git("merge", "-q", reverted.change.branch)
    assert "**aborts**" in render_comment(await propose(dev.session(), "dev", dev))
    assert await dev.job() == ""
    assert not unfinished_run(dev.cluster.journal)
    assert dev.groups["control-plane"].version == "1.36.0"
    assert_settled(dev.cluster)


@virtual
async def test_revert_during_a_run_rolls_back_what_it_can(tmp_path: Path) -> None:
    dev = Environment(tmp_path, etcd_version="3.4.16")
    workers, message = dev.groups["default"], "etcd cannot be rolled back"
    dev.repo.commit("upgrade", dev=MINOR | {"etcd_version": "v3.5.33"})
    dev.cluster.world.on("after", "retire", "worker-1", lambda _: setattr(workers, "boots", False))
    assert await dev.job() == "failed"
    workers.boots = True
    dev.repo.commit("Revert", dev=OLD | {"etcd_version": "v3.4.16"})
    assert message in render_comment(await propose(dev.session(), "dev", dev))
    with pytest.raises(Refused, match=f"(?s){message}.*has rolled back the other changes"):
        await dev.job()
    assert (dev.running(), workers.version) == (["3.5.33", "1.36.0", "1.36.0"], "1.36.0")
    assert_settled(dev.cluster)


@pytest.mark.parametrize("loses_journal", [False, True])
@pytest.mark.parametrize(
    "point", [("surge", "default"), ("surge", "control-plane"), ("retire", "etcd-1")]
)
@virtual
async def test_killed_rollback_is_completed_by_the_next_job(
    tmp_path: Path, point: tuple[str, str], loses_journal: bool
) -> None:
    dev = Environment(tmp_path)
    dev.repo.commit("upgrade", dev=MINOR)
    assert await dev.job() == "done"
    dev.cluster.journal = MemoryJournal()
    dev.repo.commit("Revert", dev=OLD)
    dev.cluster.world.on("after", *point, lambda _: kill())
    with pytest.raises(Crash):
        await dev.job()
    dev.cluster.lock.release()
    if loses_journal:
        dev.cluster.journal = MemoryJournal()
    assert not (await propose(dev.session(), "dev", dev, dev.git)).refused
    assert [await dev.job(), await dev.job()] == ["done", ""]
    assert dev.running() == ["3.5.33", "1.36.0", "1.36.0"]
    assert_settled(dev.cluster)


@virtual
async def test_revert_aborts_a_run_that_has_changed_nothing(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    dev.repo.commit("upgrade", dev=PATCH)
    dev.cluster.world.etcd.corrupt.add("etcd-2")
    assert await dev.job() == "failed"
    dev.cluster.world.etcd.corrupt.clear()
    dev.repo.commit("Revert", dev=OLD)
    assert await dev.job() == ""
    assert not unfinished_run(dev.cluster.journal)


@virtual
async def test_scheduled_job_does_not_roll_back_a_manual_run(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    dev.groups["control-plane"].boots = False
    await run_plan(dev.cluster, build_plan(dev.cluster, target_for("control-plane")))
    with pytest.raises(Refused, match="is unfinished"):
        await dev.job()


@virtual
async def test_merged_os_image_is_rolled_out(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    dev.has_new_image = True
    assert "replaces every machine" in render_comment(await propose(dev.session(), "dev", dev))
    assert [await dev.job(), await dev.job()] == ["done", ""]
    assert [g.launches for g in dev.groups.values()] == [0, 3, 3]
    assert_settled(dev.cluster)


@virtual
async def test_versions_file_must_declare_the_version_of_the_templates(tmp_path: Path) -> None:
    dev = Environment(tmp_path)
    dev.repo.commit("only etcd", dev={"etcd": "3.5.33"})
    with pytest.raises(ConfigError, match="kubernetes_version: is missing"):
        await dev.job()


@pytest.mark.parametrize(
    ("merged", "effect", "target"),
    [
        (MINOR, "retire", "etcd-2"),
        (OLD | {"kubernetes_version": "v1.37.0"}, "surge", "control-plane"),
        (PATCH, "retire", "worker-1"),
    ],
)
@virtual
async def test_revert_rolls_back_a_killed_job(
    tmp_path: Path, merged: dict[str, str], effect: str, target: str
) -> None:
    dev = Environment(tmp_path)
    before = dev.running()
    dev.repo.commit("upgrade", dev=merged)
    dev.cluster.world.on("after", effect, target, lambda _: kill())
    with pytest.raises(Crash):
        await dev.job()
    dev.cluster.lock.release()
    dev.repo.commit("Revert", dev=OLD)
    assert [await dev.job(), await dev.job()] == ["done", ""]
    assert dev.running() == before
    assert_settled(dev.cluster)
