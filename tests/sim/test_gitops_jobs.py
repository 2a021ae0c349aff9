"""Tests of CI jobs that are killed, overlap, or follow an operator command.

The tests use real Git and simulated clusters.
"""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pawl.app import operator_commands
from pawl.app.gitops.applying import apply_merged
from pawl.app.gitops.desired_plan import plan_for_versions
from pawl.app.gitops.proposing import propose
from pawl.app.rollback import run_rollback
from pawl.app.rollback_selection import find_rollback
from pawl.app.run import abort, run
from pawl.core.model.errors import Refused
from pawl.core.model.events import Approved, StepDone
from pawl.core.ports.lock import Locked
from pawl.core.report.proposal import render_comment
from pawl.infra.git import Git
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.world import World
from support.sim.gitops import NEW, OLD, Repo, simulated_terraform_plan
from support.sim.harness import Crash, virtual

pytestmark = pytest.mark.system


class FakeTerraform:
    """A fake Terraform with pending changes to resources other than machines. Crashes at `at`."""

    def __init__(self, case: str = "an unrelated new resource", at: str = "") -> None:
        self.at, self.calls = at, list[str]()
        self.directory = Path()
        self.outside: tuple[Path, ...] = ()
        plan = json.loads(simulated_terraform_plan(case))
        if case == "an unrelated new resource":  # omit this case's machine replacement
            plan["resource_changes"] = [
                r for r in plan["resource_changes"] if r["change"]["actions"] == ["create"]
            ]
        self._plan = parse_plan(json.dumps(plan))

    def _record_call(self, verb: str) -> None:
        self.calls.append(verb)
        if verb == self.at:
            raise Crash

    async def prepare(self) -> None:
        self._record_call("prepare")

    def modules(self) -> tuple[Path, ...]:
        return self.outside

    async def plan(self) -> TerraformPlan:
        self._record_call("plan")
        return self._plan

    def discard(self) -> None:
        self.calls.append("discard")

    async def apply(self) -> None:
        self._record_call("apply")


class Jobs:
    """Runs CI jobs for the `dev` environment, each in a new pawl session."""

    def __init__(self, at: Path) -> None:
        self.repo, self.cluster = Repo(at), SimCluster()
        self.cluster.add_group("etcd")
        self.repo.commit("dev: etcd 3.6.14", dev=NEW)

    def session(self) -> SimSession:
        return self.repo.session("dev", self.cluster)

    async def run_job(self, terraform: FakeTerraform | None = None, *, again: bool = False) -> str:
        """Run a job and return its outcome, or "" if there was nothing to apply."""
        git, folder = Git(self.repo.at), self.repo.at / "dev"
        if terraform is not None:
            terraform.directory = folder
        result = await apply_merged(
            self.session(), git, folder, terraform, actor="ben", again=again
        )
        assert result is None or result.ended
        return result.ended.outcome if result and result.ended else ""

    @contextmanager
    def killed(self) -> Iterator[None]:
        """Expect the job in this block to crash, then release its lock as process exit would."""
        with pytest.raises(Crash):
            yield
        self.cluster.lock.release()

    def crash_at(self, when: str, verb: str, target: str) -> None:
        def die(_: World) -> None:
            raise Crash

        self.cluster.world.on(when, verb, target, die)

    @property
    def versions(self) -> set[str]:
        return {m.version for m in self.cluster.state().members}


@virtual
async def test_killed_job_can_be_restarted_without_repeating_a_step(
    tmp_path: Path,
) -> None:
    jobs = Jobs(tmp_path)
    for verb in ("prepare", "plan", "apply"):
        with jobs.killed():
            await jobs.run_job(FakeTerraform(at=verb))
    for member in ("etcd-2", "etcd-3"):
        for when in ("before", "after"):
            jobs.crash_at(when, "retire", member)
            with jobs.killed():
                await jobs.run_job(FakeTerraform())
    assert await jobs.run_job(FakeTerraform()) == "done"
    assert jobs.versions == {"3.6.14"}
    (run,) = jobs.cluster.journal.runs()
    done = Counter(e.step for e in jobs.cluster.journal.events(run) if isinstance(e, StepDone))
    assert set(done.values()) == {1}
    assert jobs.cluster.world.violations == []


@virtual
async def test_unrelated_terraform_change_does_not_block_a_resumed_run(
    tmp_path: Path,
) -> None:
    jobs = Jobs(tmp_path)
    jobs.crash_at("after", "retire", "etcd-2")
    with jobs.killed():
        await jobs.run_job()
    machine_changes, other_changes = FakeTerraform("two members"), FakeTerraform()
    jobs.crash_at("after", "retire", "etcd-3")
    with jobs.killed():
        await jobs.run_job(machine_changes)
    assert machine_changes.calls == ["prepare", "plan", "discard"], (
        "only the run may replace machines"
    )
    assert await jobs.run_job(other_changes) == "done"
    assert other_changes.calls == ["prepare", "plan", "apply"]


@virtual
async def test_second_job_does_not_run_terraform_while_the_first_holds_the_lock(
    tmp_path: Path,
) -> None:
    jobs, terraform = Jobs(tmp_path), FakeTerraform()
    jobs.cluster.lock.acquire()
    with pytest.raises(Locked):
        await jobs.run_job(terraform)
    assert terraform.calls == ["prepare"]


@virtual
async def test_revert_during_an_unfinished_run_rolls_it_back(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    jobs.crash_at("after", "retire", "etcd-2")
    with jobs.killed():
        await jobs.run_job()
    (run,) = jobs.cluster.journal.runs()
    jobs.repo.commit("Revert", dev=OLD)
    comment = render_comment(await propose(jobs.session(), "dev"))
    assert f"**rolls back** run `{run}`" in comment
    assert await jobs.run_job() == "done"
    group = jobs.cluster.world.groups["etcd"]  # real drivers compare the content of templates
    group.revisions = dict.fromkeys(group.revisions, group.revision)
    assert await jobs.run_job() == ""
    assert jobs.versions == {"3.5.33"}


async def crash_and_abort(jobs: Jobs) -> None:
    jobs.crash_at("after", "retire", "etcd-2")
    with jobs.killed():
        await jobs.run_job()
    assert (await abort(jobs.session(), why="Wrong week", by="ana")).aborted


@virtual
async def test_aborted_run_is_not_restarted_by_a_merge_for_another_environment(
    tmp_path: Path,
) -> None:
    jobs = Jobs(tmp_path)
    await crash_and_abort(jobs)
    jobs.repo.commit("prod: etcd 3.6.14", prod=NEW)  # starts the jobs of all environments
    with pytest.raises(Refused, match=r"ana aborted run .*: Wrong week \(merge"):
        await jobs.run_job()
    assert await jobs.run_job(again=True) == "done"
    assert await jobs.run_job() == ""


@virtual
async def test_aborted_run_is_not_restarted_by_a_merge_without_a_version_change(
    tmp_path: Path,
) -> None:
    """For example, a bot may update Terraform's lock file every night."""
    jobs = Jobs(tmp_path)
    await crash_and_abort(jobs)
    (jobs.repo.at / "dev" / ".terraform.lock.hcl").write_text("# newer\n")
    jobs.repo.commit("dev: providers")
    with pytest.raises(Refused, match=r"ana aborted run .*: Wrong week \(merge"):
        await jobs.run_job()


@virtual
async def test_aborted_run_is_not_restarted_after_an_unrelated_manual_run(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    await crash_and_abort(jobs)
    session = jobs.session()
    upgrade_plan = await plan_for_versions(session, {"kubernetes": "1.37.0"})
    operator_commands.approve(
        session,
        upgrade_plan,
        "plan",
        *{s.approval for s in upgrade_plan.steps if s.approval},
        by="ana",
    )
    assert (await run(session, upgrade_plan)).done
    with pytest.raises(Refused, match="ana aborted run"):
        await jobs.run_job()


@virtual
async def test_manual_upgrade_is_not_downgraded_by_the_next_job(
    tmp_path: Path,
) -> None:
    """Otherwise, merging an unrelated file would downgrade etcd to the last merged version."""
    repo, cluster = Repo(tmp_path), SimCluster()
    session, git = repo.session("dev", cluster), Git(repo.at)
    assert await apply_merged(session, git, repo.at / "dev") is None
    upgrade_plan = await plan_for_versions(session, NEW)
    operator_commands.approve(
        session,
        upgrade_plan,
        "plan",
        *{s.approval for s in upgrade_plan.steps if s.approval},
        by="ana",
    )
    assert (await run(session, upgrade_plan)).done
    repo.commit("prod: etcd 3.6.14", prod=NEW)
    with pytest.raises(
        Refused, match=r"3\.6\.14, which was never merged.*apply ENVIRONMENT --reapply"
    ):
        await apply_merged(session, git, repo.at / "dev")
    comment = render_comment(await propose(session, "dev", repository=git))
    assert "**Do not merge.**" in comment
    assert {m.version for m in cluster.state().members} == {"3.6.14"}
    result = await apply_merged(session, git, repo.at / "dev", again=True)
    assert result
    assert {m.version for m in cluster.state().members} == {"3.5.33"}


@virtual
async def test_new_merge_restarts_an_aborted_upgrade(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    await crash_and_abort(jobs)
    jobs.repo.commit("Revert", dev=OLD)
    await jobs.run_job()
    jobs.repo.commit("dev: etcd 3.6.14", dev=NEW)
    assert await jobs.run_job() == "done"
    assert jobs.versions == {"3.6.14"}


@virtual
async def test_interrupted_rollback_is_completed_by_the_next_job(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    jobs.crash_at("after", "retire", "etcd-2")
    with jobs.killed():
        await jobs.run_job()
    session = jobs.session()
    found = await find_rollback(session)
    assert found.plan
    jobs.crash_at("before", "retire", "etcd-2")
    with jobs.killed():
        await run_rollback(session, found.run, found.plan, by="ana")
    with pytest.raises(Refused, match="rolled back this upgrade"):
        await jobs.run_job()
    assert jobs.versions == {"3.5.33"}


@virtual
async def test_comment_for_a_large_cluster_fits_the_size_limit(tmp_path: Path) -> None:
    repo, cluster = Repo(tmp_path), SimCluster(workers=150)
    session = repo.session("dev", cluster)
    repo.write(dev={"kubernetes": "1.37.0"})
    found = await propose(session, "dev")
    assert found.plan
    assert len(found.plan.steps) > 500
    assert len(render_comment(found)) < 65_536
    assert "more steps are not shown" in render_comment(found)


@virtual
async def test_approver_is_the_actor_of_the_job_and_not_the_commit_author(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    assert await jobs.run_job() == "done"
    (merge,) = Git(jobs.repo.at).changes(jobs.repo.at / "dev")[:1]
    approved = [
        e
        for e in jobs.cluster.journal.events(operator_commands.APPROVALS)
        if isinstance(e, Approved)
    ]
    assert {(e.by, e.why) for e in approved} == {("ben", f"merge {merge.id}")}
