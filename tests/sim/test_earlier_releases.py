"""This version reports on, aborts and rolls back the saved runs of earlier releases."""

import json
import re
import sqlite3
from contextlib import closing

import pytest
import yaml

from pawl.cli import exit_codes
from pawl.core.adapters.store import SqliteJournal
from pawl.core.model.actions import KINDS
from pawl.core.model.events import Detail
from pawl.core.model.findings import Code, Trait
from pawl.core.model.plan import digest_of
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import virtual
from support.sim.saved_runs import RELEASES, load_run
from support.sites import RecordingLauncher, signed_in_client

COMPONENTS = (API, "kube-controller-manager", "kube-scheduler", "kubelet")
TASKS = {
    "kubeadm": ["Record Kubernetes"],
    "groups": ["Record Kubernetes", "Remove the waivers"],
    "unfinished": ["Finish the run", "Revert the temporary changes"],
}
"""The follow-up tasks that each release printed for its own saved runs."""
each_release = pytest.mark.parametrize("release", RELEASES)


def assert_in_service(drill: Drill, *versions: str) -> None:
    world = drill.world
    assert {v for name in COMPONENTS for v in drill.versions(name)} <= set(versions)
    assert [n.name for n in world.nodes.values() if n.unschedulable or n.taints] == []
    assert {entry.admin for entry in world.balancer.values()} == {"ready"}
    assert "down" not in drill.versions("etcd")
    assert world.violations == []


@each_release
@pytest.mark.parametrize("name", ["kubeadm", "groups", "unfinished"])
@virtual
async def test_saved_journal_loses_only_the_kinds_that_no_longer_exist(
    release: str, name: str
) -> None:
    drill, run = load_run(release, name)
    path = drill.workstation() / "state/journal.db"
    with closing(sqlite3.connect(path)) as database, closing(SqliteJournal(path)) as journal:
        stored = json.loads(database.execute("SELECT body FROM plans").fetchone()[0])
        rows = database.execute("SELECT body FROM events WHERE run = ? ORDER BY id", (run,))
        tags = [json.loads(body)["event"] for (body,) in rows]
        plan, events = journal.plan(stored["digest"], past=True), journal.events(run)

    assert digest_of(plan) == stored["digest"]
    assert plan.kind == "upgrade"
    assert (plan.source.releases["kubernetes"], plan.target.kubernetes) == (OLD, NEW)
    assert len(plan.binaries) == len(stored["binaries"])
    known = [step["id"] for step in stored["steps"] if step["action"]["kind"] in KINDS]
    assert [step.id for step in plan.steps] == known
    skipped = {tag for tag, event in zip(tags, events, strict=True) if type(event) is Detail}
    assert not skipped & {kind.__struct_config__.tag for kind in Detail.__subclasses__()}


@each_release
@pytest.mark.parametrize("name", ["kubeadm", "groups", "unfinished"])
@virtual
async def test_saved_run_is_listed_and_reported(release: str, name: str) -> None:
    drill, run = load_run(release, name)
    assert await drill.pawl("runs") == 0
    assert run in drill.out
    await drill.pawl(f"report {run} -o json")
    report, _ = json.JSONDecoder().raw_decode(drill.out)  # Standard error follows it.
    assert (report["outcome"] == "done") == (name != "unfinished")
    expected = [*TASKS[name], "Protect the etcd snapshots"]
    if name == "kubeadm":
        expected += ["package repository" if release in ("0.4.0", "0.5.0") else "imageTag"]
    assert [task for task in expected if task not in " ".join(report["follow_ups"])] == []
    assert len(report["follow_ups"]) == len(expected)
    assert await drill.pawl(f"report {run}") != exit_codes.ERROR
    assert OLD in drill.out
    assert NEW in drill.out


@virtual
async def test_unfinished_run_is_aborted_and_planned_again_as_advised() -> None:
    drill, run = load_run("0.4.0", "unfinished")
    assert drill.world.nodes["cp-1"].unschedulable
    assert "down" in drill.versions(API)
    await drill.pawl("status")
    assert f"pawl runs abort {run}" in " ".join(drill.out.split())
    for line in ("run", f"run {run}", f"upgrade --to {NEW} --yes"):
        assert await drill.pawl(line) == exit_codes.REFUSED
        assert "pawl 0.4.0" in drill.out
        abort, plan_again = re.findall("`pawl (.*?)`", drill.out)
    assert drill.world.changes == []

    assert await drill.pawl(abort) == 0
    assert_in_service(drill, OLD, NEW)
    assert set(drill.world.hosts["cp-1"].plans.values()) == {"ended"}

    assert await drill.pawl(f"{plan_again} --out plan.json") == 0
    plan = json.loads((drill.workstation() / "plan.json").read_text())
    approvals = " ".join(step["approval"] for step in plan["steps"])
    assert await drill.pawl(f"approve plan.json plan {approvals}") == 0
    assert await drill.pawl("run") == 0
    assert_in_service(drill, NEW)
    assert drill.world.kubeadm_config == NEW


@pytest.mark.parametrize("release", ["0.5.0", "0.6.0"])
@virtual
async def test_unfinished_run_of_a_compatible_format_is_resumed(release: str) -> None:
    drill, run = load_run(release, "unfinished")
    with closing(SqliteJournal(drill.workstation() / "state/journal.db")) as journal:
        plan = journal.plan(*journal.plans())
    approvals = " ".join(step.approval for step in plan.steps)
    assert await drill.pawl(f"approve {plan.digest} {approvals}") == 0
    assert await drill.pawl(f"run {run}") == 0
    assert_in_service(drill, NEW)


@pytest.mark.parametrize(
    "code", ["B010", "C014", "E025", "H015", "H017", "N010", "U008", "U009", "U021"]
)
def test_warning_that_a_release_listed_as_a_task_remains_one(code: str) -> None:
    assert f"PAWL-{code}" in Code.having(Trait.LASTING)


@virtual
async def test_plan_of_an_earlier_format_cannot_be_approved_or_started() -> None:
    drill, run = load_run("0.4.0", "kubeadm")
    digest = run.rpartition("-")[2]
    for line in (f"approve {digest}", f"run {digest}", f"run {digest} --prepare", f"run {run}"):
        assert await drill.pawl(line) == exit_codes.REFUSED
        assert f"Create a new plan with `pawl plan --to {NEW}" in drill.out
    assert drill.world.changes == []


@pytest.mark.anyio
async def test_web_ui_shows_and_aborts_an_unfinished_run() -> None:
    drill, run = load_run("0.4.0", "unfinished")
    directory, launcher = drill.workstation(), RecordingLauncher()
    (directory / "pawl.yaml").write_text(yaml.safe_dump(drill.settings))
    with closing(SqliteJournal(directory / "state/journal.db")) as journal:
        (digest,) = journal.plans()
    form = {"plan": digest, "run": run, "reason": "pawl was updated"}
    async with signed_in_client(directory.parent, launcher) as client:
        page = await client.get("/cluster/sim")
        assert f"cannot resume run {run}" in page.text
        assert "/cluster/sim/abort" in page.text
        assert '/cluster/sim/run"' not in page.text
        assert (await client.get(f"/cluster/sim/plan/{digest}")).status_code == 200
        await client.post("/cluster/sim/run", data=form)
        assert launcher.runs == []
        await client.post("/cluster/sim/abort", data=form)
    assert launcher.runs == [run]


@each_release
@pytest.mark.parametrize(
    ("name", "workstation"),
    [
        ("kubeadm", "first"),
        ("kubeadm", "without-journal"),
        ("groups", "first"),
        ("groups", "without-journal"),
        ("unfinished", "first"),
        pytest.param("unfinished", "without-journal", marks=pytest.mark.full),
    ],
)
@virtual
async def test_saved_run_is_rolled_back(release: str, name: str, workstation: str) -> None:
    drill, run = load_run(release, name)
    assert await drill.pawl(f"rollback {run} --yes", at=workstation) == 0
    assert_in_service(drill, OLD)
    assert drill.serves() == ["1.33"] * 3
    original = Drill(kubeadm=name != "groups").world
    assert drill.world.kubeadm_config == original.kubeadm_config
    for workload, add_on in original.add_ons.items():
        assert drill.world.add_ons[workload].images == add_on.images
