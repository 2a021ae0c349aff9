"""Jobs of a CI that are killed, meet each other, or come after a person's order: real git, and
simulated clusters."""

from __future__ import annotations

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
from pawl.app.rollback import find_rollback, run_rollback
from pawl.app.run import abort, run
from pawl.core.model.errors import Refused
from pawl.core.model.events import Approved, StepDone
from pawl.core.ports.lock import Locked
from pawl.core.report.proposal import render_comment
from pawl.infra.git import Git
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.world import World
from support.sim.gitops import NEW, OLD, Repo, beside_dev
from support.sim.harness import Crash, virtual


class Beside:
    """A Terraform that has something to change beside the machines, and dies at `at`."""

    def __init__(self, case: str = "something new beside it", at: str = "") -> None:
        self.at, self.did = at, list[str]()
        self.directory = Path()
        self.outside: tuple[Path, ...] = ()
        plan = json.loads(beside_dev(case))
        if case == "something new beside it":  # and not the machine that this case makes anew
            plan["resource_changes"] = [
                r for r in plan["resource_changes"] if r["change"]["actions"] == ["create"]
            ]
            plan["output_changes"] = json.loads(beside_dev("nothing"))["output_changes"]
        self._plan = parse_plan(json.dumps(plan))

    def _do(self, verb: str) -> None:
        self.did.append(verb)
        if verb == self.at:
            raise Crash

    async def prepare(self) -> None:
        self._do("prepare")

    def modules(self) -> tuple[Path, ...]:
        return self.outside

    async def plan(self) -> TerraformPlan:
        self._do("plan")
        return self._plan

    def discard(self) -> None:
        self.did.append("discard")

    async def apply(self) -> None:
        self._do("apply")


class Jobs:
    """Jobs for `dev`, each in a pawl of its own."""

    def __init__(self, at: Path) -> None:
        self.repo, self.cluster = Repo(at), SimCluster()
        self.repo.commit("dev: etcd 3.6.14", dev=NEW)

    def session(self) -> SimSession:
        return self.repo.session("dev", self.cluster)

    async def land(self, terraform: Beside | None = None, *, again: bool = False) -> str:
        """How the job ended; "" where it had nothing to do."""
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
        """The job in this block dies, and its lock with its process."""
        with pytest.raises(Crash):
            yield
        self.cluster.lock.release()

    def dies(self, when: str, verb: str, target: str) -> None:
        def die(_: World) -> None:
            raise Crash

        self.cluster.world.on(when, verb, target, die)

    @property
    def versions(self) -> set[str]:
        return {m.version for m in self.cluster.state().members}


@virtual
async def test_a_job_that_is_killed_anywhere_is_started_again_and_repeats_no_step(
    tmp_path: Path,
) -> None:
    jobs = Jobs(tmp_path)
    for verb in ("prepare", "plan", "apply"):
        with jobs.killed():
            await jobs.land(Beside(at=verb))
    for member in ("etcd-2", "etcd-3"):
        for when in ("before", "after"):
            jobs.dies(when, "replace", member)
            with jobs.killed():
                await jobs.land(Beside())
    assert await jobs.land(Beside()) == "done"
    assert jobs.versions == {"3.6.14"}
    (run,) = jobs.cluster.journal.runs()
    done = Counter(e.step for e in jobs.cluster.journal.events(run) if isinstance(e, StepDone))
    assert set(done.values()) == {1}
    assert jobs.cluster.world.violations == []


@virtual
async def test_what_is_merged_beside_the_machines_does_not_stop_a_run_that_goes_on(
    tmp_path: Path,
) -> None:
    """Each machine's own plan would have held it too, and be refused."""
    jobs = Jobs(tmp_path)
    jobs.dies("after", "replace", "etcd-2")
    with jobs.killed():
        await jobs.land()
    half, more = Beside("two members"), Beside()
    jobs.dies("after", "replace", "etcd-3")
    with jobs.killed():
        await jobs.land(half)
    assert half.did == ["prepare", "plan", "discard"], "a machine that is half made is the run's"
    assert await jobs.land(more) == "done"
    assert more.did == ["prepare", "plan", "apply"]


@virtual
async def test_a_second_job_leaves_terraform_alone_while_the_first_rolls(tmp_path: Path) -> None:
    jobs, terraform = Jobs(tmp_path), Beside()
    jobs.cluster.lock.acquire()
    with pytest.raises(Locked):
        await jobs.land(terraform)
    assert terraform.did == ["prepare"]


@virtual
async def test_a_revert_that_comes_while_its_merge_rolls_is_told_what_takes_it_back(
    tmp_path: Path,
) -> None:
    jobs = Jobs(tmp_path)
    jobs.dies("after", "replace", "etcd-2")
    with jobs.killed():
        await jobs.land()
    (run,) = jobs.cluster.journal.runs()
    jobs.repo.commit("Revert", dev=OLD)
    session = jobs.session()
    assert f"pawl rollback {run}" in render_comment(await propose(session, "dev"))
    with pytest.raises(Refused, match=f"is unfinished.*pawl rollback {run}"):
        await jobs.land()
    found = await find_rollback(session, run)
    assert found.taken.plan
    assert (await run_rollback(session, run, found.taken.plan, by="ana")).done
    assert await jobs.land() == ""
    assert jobs.versions == {"3.5.33"}


async def given_up(jobs: Jobs) -> None:
    jobs.dies("after", "replace", "etcd-2")
    with jobs.killed():
        await jobs.land()
    assert (await abort(jobs.session(), why="Wrong week", by="ana")).aborted


@virtual
async def test_what_a_person_has_ended_is_not_begun_again_by_another_merge(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    await given_up(jobs)
    jobs.repo.commit("prod: etcd 3.6.14", prod=NEW)  # starts the jobs of all environments
    with pytest.raises(Refused, match=r"ana aborted run .*: Wrong week\. \(merge"):
        await jobs.land()
    assert await jobs.land(again=True) == "done"
    assert await jobs.land() == ""


@virtual
async def test_nor_by_a_merge_that_changes_no_version_there(tmp_path: Path) -> None:
    """That of a robot, say, which keeps Terraform's lock file current at night."""
    jobs = Jobs(tmp_path)
    await given_up(jobs)
    (jobs.repo.at / "dev" / ".terraform.lock.hcl").write_text("# newer\n")
    jobs.repo.commit("dev: providers")
    with pytest.raises(Refused, match=r"ana aborted run .*: Wrong week\. \(merge"):
        await jobs.land()


@virtual
async def test_nor_after_that_person_has_run_something_else(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    await given_up(jobs)
    session = jobs.session()
    made = await plan_for_versions(session, {"kubernetes": "1.37.0"})
    operator_commands.approve(
        session, made, "plan", *{s.approval for s in made.steps if s.approval}, by="ana"
    )
    assert (await run(session, made)).done
    with pytest.raises(Refused, match="ana aborted run"):
        await jobs.land()


@virtual
async def test_what_a_person_has_upgraded_further_is_not_taken_back_by_the_next_job(
    tmp_path: Path,
) -> None:
    """Its merge is old, and etcd would go down a minor because some other file was merged."""
    repo, cluster = Repo(tmp_path), SimCluster()
    session, git = repo.session("dev", cluster), Git(repo.at)
    assert await apply_merged(session, git, repo.at / "dev") is None
    made = await plan_for_versions(session, NEW)
    operator_commands.approve(
        session, made, "plan", *{s.approval for s in made.steps if s.approval}, by="ana"
    )
    assert (await run(session, made)).done
    repo.commit("prod: etcd 3.6.14", prod=NEW)
    with pytest.raises(
        Refused, match=r"3\.6\.14, which was never merged.*apply ENVIRONMENT --again"
    ):
        await apply_merged(session, git, repo.at / "dev")
    told = render_comment(await propose(session, "dev", repository=git))
    assert "**Do not merge.**" in told
    assert {m.version for m in cluster.state().members} == {"3.6.14"}
    result = await apply_merged(session, git, repo.at / "dev", again=True)
    assert result
    assert {m.version for m in cluster.state().members} == {"3.5.33"}


@virtual
async def test_a_new_merge_is_a_new_order(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    await given_up(jobs)
    jobs.repo.commit("Revert", dev=OLD)
    await jobs.land()
    jobs.repo.commit("dev: etcd 3.6.14", dev=NEW)
    assert await jobs.land() == "done"
    assert jobs.versions == {"3.6.14"}


@virtual
async def test_a_way_back_that_was_cut_off_is_finished_and_not_undone(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    jobs.dies("after", "replace", "etcd-2")
    with jobs.killed():
        await jobs.land()
    session = jobs.session()
    found = await find_rollback(session)
    assert found.taken.plan
    jobs.dies("before", "replace", "etcd-2")
    with jobs.killed():
        await run_rollback(session, found.run, found.taken.plan, by="ana")
    with pytest.raises(Refused, match="rolled back this upgrade"):
        await jobs.land()
    assert jobs.versions == {"3.5.33"}


@virtual
async def test_the_comment_on_a_large_cluster_is_short_enough_for_a_forge(tmp_path: Path) -> None:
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
    assert await jobs.land() == "done"
    (merge,) = Git(jobs.repo.at).changes(jobs.repo.at / "dev")[:1]
    approved = [
        e
        for e in jobs.cluster.journal.events(operator_commands.APPROVALS)
        if isinstance(e, Approved)
    ]
    assert {(e.by, e.why) for e in approved} == {("ben", f"merge {merge.id}")}
