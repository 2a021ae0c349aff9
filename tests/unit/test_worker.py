"""A worker of a fleet beside its clusters: what must not end the runs that it drives."""

from __future__ import annotations

import os
import re
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest
from anyio import to_thread
from msgspec.structs import replace

from pawl.app.execution import StopListener
from pawl.app.fleet.worker import SCHEDULER_LOCK, Worker, hand_over
from pawl.app.progress import RunResult
from pawl.app.wiring import open_session
from pawl.cli.main import main
from pawl.core.adapters.config import load_config
from pawl.core.engine.run_journal import read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import ConfigError, Fenced, JournalLost, PawlError
from pawl.core.model.events import HealthChecksEvaluated, HealthChecksStarted, Paused, RunEnded
from pawl.core.model.settings.schedule import Schedule
from pawl.core.scheduling import scheduling
from support.fleet import Site, fleet_yaml
from support.pki import credentials


class Alone(Counter[str]):
    """`pawl.fleet.work_claims.WorkClaims` of the only worker."""

    def claim(self, name: str) -> bool:
        self[name] += 1
        return True

    def release(self, name: str) -> None:
        self[name] -= 1

    def taken(self, name: str) -> bool:
        return self[name] > 0

    def refresh(self) -> None:
        return

    def lost_count(self) -> int:
        return 0

    def is_settled(self) -> bool:
        return True

    def clock_skew_error(self) -> str:
        return ""


def test_a_mistake_in_fleet_yaml_ends_no_run(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1").planned().approved()
    file, ends, ended = fleet_yaml(tmp_path, ["dev"]), StopRequest(), []
    told: list[str] = []

    async def drive(cluster: Path, what: str, orders: StopListener) -> RunResult:
        stop = StopRequest()
        async with anyio.create_task_group() as group:
            await orders(stop, group.cancel_scope)
        file.write_text("clusters: none\n")
        while not any("cannot pick up new runs" in line for line in told):
            await anyio.sleep(0.01)
        ends.request("SIGTERM was received.")
        while not stop.reason():
            await anyio.sleep(0.01)
        ended.append(stop.reason())
        return RunResult(run="a", ended=None)

    anyio.run(Worker(file, ["*"], Alone(), drive, told.append, 0.01).work, ends)
    assert ended == ["SIGTERM was received."]


class Heard(Alone):
    """The database misses who does not ask it anything for a while."""

    times = 0

    def taken(self, name: str) -> bool:
        self.times += 1
        return super().taken(name)


@pytest.mark.parametrize("why", ["mistake", "end"])
def test_a_worker_is_heard_of_as_long_as_it_has_runs(tmp_path: Path, why: str) -> None:
    """Others would take its runs while it looks at nothing: in a long last step, say."""
    Site(tmp_path, "dev-1").planned().approved()
    file, ends, turns, heard = fleet_yaml(tmp_path, ["dev"]), StopRequest(), Heard(), list[bool]()

    async def drive(cluster: Path, what: str, orders: StopListener) -> RunResult:
        if why == "mistake":
            file.write_text("clusters: none\n")
        else:
            ends.request("SIGTERM was received.")
        await anyio.sleep(0.1)  # by then it has noticed
        before = turns.times
        with anyio.move_on_after(10):
            while turns.times < before + 3:
                await anyio.sleep(0.01)
        heard.append(turns.times >= before + 3)
        ends.request("SIGTERM was received.")
        return RunResult(run="a", ended=None)

    anyio.run(Worker(file, ["*"], turns, drive, print, 0.01).work, ends)
    assert heard == [True]


class Looks(Alone):
    """Ends the worker after its third look; `meanwhile` is called when a cluster is taken."""

    def __init__(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        super().__init__()
        self.ends, self._left, self._meanwhile = StopRequest(), 3, meanwhile

    def claim(self, name: str) -> bool:
        if name == SCHEDULER_LOCK:
            self._left -= 1
            if not self._left:
                self.ends.request("SIGTERM was received.")
        else:
            self._meanwhile()
        return super().claim(name)


def taken_up(at: Path, turns: Looks, names: str = "*") -> list[str]:
    """What a worker takes up at its first looks."""
    found: list[str] = []

    async def drive(cluster: Path, what: str, orders: StopListener) -> RunResult:
        found.append(what)
        return RunResult(run=what, ended=None)

    worker = Worker(fleet_yaml(at, ["dev"]), [names], turns, drive, print, 0.01)
    anyio.run(worker.work, turns.ends)
    return found


def test_a_run_that_has_failed_since_its_journal_was_read_is_left_to_people(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()

    def failed() -> None:
        site.with_started_run(1).ended("failed", "The disk is full.")

    assert taken_up(tmp_path, Looks(failed)) == []


def test_a_cluster_that_cannot_be_read_keeps_no_other_from_going_on(tmp_path: Path) -> None:
    left = Site(tmp_path, "dev-1").planned().approved().with_started_run(1, alive=False)
    Site(tmp_path, "dev-2").planned().approved()
    (Site(tmp_path, "dev-3").state / "journal.db").write_bytes(b"no journal")
    assert set(taken_up(tmp_path, Looks())) == {left.run}, "nothing new begins"


def test_a_worker_needs_no_keys_of_clusters_that_it_is_not_started_for(tmp_path: Path) -> None:
    """It takes none of them, and counts them for the cap all the same."""
    mine = Site(tmp_path, "dev-eu").planned().approved()
    credentials(mine.at)
    other = Site(tmp_path, "dev-us").planned().approved().with_started_run(1)
    with pytest.raises(ConfigError, match=r"ssh\.key"):
        load_config(other.file)
    assert taken_up(tmp_path, Looks(), "*-eu") == []
    other.ended("done", "All done.")
    (other.state / "lock").unlink()  # its process has ended
    assert set(taken_up(tmp_path, Looks(), "*-eu")) == {mine.plan.digest}


class Hangs(Alone):
    """Another worker decides what begins, and does not come to an end."""

    def claim(self, name: str) -> bool:
        return name != SCHEDULER_LOCK and super().claim(name)


def test_a_run_goes_on_while_reports_are_read_and_nobody_decides(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    slow = Site(tmp_path, "dev-2").with_completed_run().state / "probes/probe-1.ndjson"
    slow.parent.mkdir()
    os.mkfifo(slow)
    ends, found = StopRequest(), list[str]()

    async def drive(cluster: Path, what: str, orders: StopListener) -> RunResult:
        found.append(what)
        return RunResult(run=what, ended=None)

    async def work() -> None:
        async with anyio.create_task_group() as group:
            worker = Worker(fleet_yaml(tmp_path, ["dev"]), ["*"], Hangs(), drive, print, 0.01)
            group.start_soon(worker.work, ends)
            with await to_thread.run_sync(slow.open, "w"):  # returns when it is being read
                site.with_started_run(1, alive=False)
                with anyio.move_on_after(30):
                    while not found:
                        await anyio.sleep(0.01)
                ends.request("SIGTERM was received.")

    anyio.run(work)
    assert set(found) == {site.run}


@pytest.mark.parametrize("error", [Fenced("Another has it."), JournalLost("It is away.")])
def test_a_run_that_another_has_had_is_taken_up_again_soon(
    tmp_path: Path, error: PawlError
) -> None:
    """That one may be killed too."""
    Site(tmp_path, "dev-1").planned().approved().with_started_run(1, alive=False)
    ends, tries = StopRequest(), list[str]()

    async def drive(cluster: Path, what: str, orders: StopListener) -> RunResult:
        tries.append(what)
        if len(tries) == 1:
            raise error
        ends.request("SIGTERM was received.")
        return RunResult(run=what, ended=None)

    async def work() -> None:
        worker = Worker(fleet_yaml(tmp_path, ["dev"]), ["*"], Alone(), drive, print, 0.01)
        with anyio.move_on_after(30):
            await worker.work(ends)

    anyio.run(work)
    assert tries[1:]


class Sleeps(Looks):
    """Others may have decided since this process did."""

    def refresh(self) -> None:
        self["slept"] += 1

    def lost_count(self) -> int:
        return self["slept"]


class Restarts(Looks):
    """An outage is noticed with the next question, and the others come back a moment later."""

    def refresh(self) -> None:
        self["asked"] += 1

    def is_settled(self) -> bool:
        return not self["asked"]


def test_after_an_outage_nobody_takes_what_others_come_back_to(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1").planned().approved().with_started_run(1, alive=False)
    assert taken_up(tmp_path, Restarts()) == []


def test_what_was_decided_before_a_sleep_begins_nothing(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1").planned().approved()
    assert taken_up(tmp_path, Sleeps()) == []
    assert taken_up(tmp_path, Looks()) != []


class Ahead(Looks):
    """By a clock that is ahead, the wave before has been watched for long enough."""

    def clock_skew_error(self) -> str:
        return "this machine's clock is +7200 s off"


def test_a_worker_whose_clock_is_off_goes_on_with_runs_and_begins_none(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    assert taken_up(tmp_path, Ahead()) == []
    site.with_started_run(1, alive=False)
    assert set(taken_up(tmp_path, Ahead())) == {site.run}


def test_a_plan_of_another_pawl_holds_its_own_cluster_alone(tmp_path: Path) -> None:
    """Workers were updated under running upgrades, and plans have another schema by now."""
    Site(tmp_path, "dev-1").with_old_plan_schema().planned().approved().with_started_run(
        1, alive=False
    )
    left = Site(tmp_path, "dev-2").planned().approved().with_started_run(1, alive=False)
    assert set(taken_up(tmp_path, Looks())) == {left.run}


def test_a_plan_that_was_approved_after_the_campaign_was_asked_waits_for_its_answer(
    tmp_path: Path,
) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()

    def approved() -> None:
        source = replace(site.plan.source, taken_at=time.time())
        site.plan = replace(site.plan, source=source).with_digest()
        site.planned().approved()

    assert taken_up(tmp_path, Looks(approved)) == []


def test_an_order_to_run_now_begins_no_plan_that_nobody_has_approved(tmp_path: Path) -> None:
    """Who began it would wait for the approval, and hold the cluster and its own end meanwhile."""
    site = Site(tmp_path, "dev-1").planned().approved(scheduling.OVERRIDE_APPROVAL)
    assert taken_up(tmp_path, Looks()) == []
    site.approved()
    assert set(taken_up(tmp_path, Looks())) == {site.plan.digest}


@pytest.mark.parametrize(
    ("right", "wrong"), [("roles:", "rolls:"), ("cluster:", "<<<<<<< HEAD\ncluster:")]
)
def test_a_pawl_yaml_that_is_broken_from_the_start_holds_its_own_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], right: str, wrong: str
) -> None:
    broken, whole = (Site(tmp_path, name).planned().approved() for name in ("dev-1", "dev-2"))
    broken.file.write_text(broken.file.read_text().replace(right, wrong, 1))
    assert set(taken_up(tmp_path, Looks())) == {whole.plan.digest}
    with pytest.raises(SystemExit):
        main(["fleet", "status", "-f", str(tmp_path / "fleet.yaml")])
    assert re.search("dev-1 .*dev-1/pawl.yaml is invalid", capsys.readouterr().out)


def test_to_hand_a_run_on_is_no_order_of_a_person(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(1)
    stamp = {"at": time.time(), "run": site.run}
    site.journal.append(HealthChecksStarted(blocking=True, **stamp))
    site.journal.append(
        HealthChecksEvaluated(verdict="fail", why="", ends=1, failed=("errors",), **stamp)
    )
    site.journal.append(Paused(why="Lunch.", by="ana", **stamp))
    ended = RunEnded(outcome="interrupted", why="SIGTERM was received.", **stamp)
    site.journal.append(ended)

    class Prober:
        ended = False

        async def stop(self) -> None:
            self.ended = True

    prober = Prober()

    async def hands_on() -> None:
        async with open_session(site.file, offline=True) as session:
            session.prober = prober  # type: ignore[assignment]
            paused = replace(ended, run="a", outcome="paused")
            await hand_over(
                session, RunResult(run="a", ended=paused, back=RunResult(run=site.run, ended=ended))
            )

    anyio.run(hands_on)
    view = read_run_state(site.journal, site.run)
    assert scheduling.should_resume(site.plan, view, 0.0, Schedule())
    assert view.gates
    assert (view.paused, view.resumes, view.gates.open) == ("Lunch.", 0, False)
    assert site.journal.events("a") == ()
    assert prober.ended, "who goes on may be on another machine, and measures there"
