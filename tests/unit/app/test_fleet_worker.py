"""A fleet worker: which runs it starts or resumes, and which failures must not stop them."""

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


class SoleWorkerClaims(Counter[str]):
    """Fake `pawl.fleet.work_claims.WorkClaims` for a fleet with a single worker."""

    def claim(self, name: str) -> bool:
        self[name] += 1
        return True

    def release(self, name: str) -> None:
        self[name] -= 1

    def is_claimed(self, name: str) -> bool:
        return self[name] > 0

    def refresh(self) -> None:
        return

    def lost_count(self) -> int:
        return 0

    def is_settled(self) -> bool:
        return True

    def clock_skew_error(self) -> str:
        return ""


def test_invalid_fleet_yaml_does_not_stop_a_run(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1").planned().approved()
    file, shutdown, ended = fleet_yaml(tmp_path, ["dev"]), StopRequest(), []
    messages: list[str] = []

    async def drive(cluster: Path, what: str, stop_listener: StopListener) -> RunResult:
        stop = StopRequest()
        async with anyio.create_task_group() as group:
            await stop_listener(stop, group.cancel_scope)
        file.write_text("clusters: none\n")
        while not any("cannot pick up new runs" in line for line in messages):
            await anyio.sleep(0.01)
        shutdown.request("SIGTERM was received.")
        while not stop.reason():
            await anyio.sleep(0.01)
        ended.append(stop.reason())
        return RunResult(run="a", ended=None)

    anyio.run(Worker(file, ["*"], SoleWorkerClaims(), drive, messages.append, 0.01).work, shutdown)
    assert ended == ["SIGTERM was received."]


class CountingClaims(SoleWorkerClaims):
    """Counts queries, because the database considers a worker dead if it stops sending them."""

    times = 0

    def is_claimed(self, name: str) -> bool:
        self.times += 1
        return super().is_claimed(name)


@pytest.mark.parametrize("why", ["mistake", "end"])
def test_worker_sends_heartbeats_while_it_has_runs(tmp_path: Path, why: str) -> None:
    """Otherwise other workers would take over its runs, for example during a long final step."""
    Site(tmp_path, "dev-1").planned().approved()
    file, shutdown, claims, heartbeats = (
        fleet_yaml(tmp_path, ["dev"]),
        StopRequest(),
        CountingClaims(),
        list[bool](),
    )

    async def drive(cluster: Path, what: str, stop_listener: StopListener) -> RunResult:
        if why == "mistake":
            file.write_text("clusters: none\n")
        else:
            shutdown.request("SIGTERM was received.")
        await anyio.sleep(0.1)  # give the worker time to notice
        before = claims.times
        with anyio.move_on_after(10):
            while claims.times < before + 3:
                await anyio.sleep(0.01)
        heartbeats.append(claims.times >= before + 3)
        shutdown.request("SIGTERM was received.")
        return RunResult(run="a", ended=None)

    anyio.run(Worker(file, ["*"], claims, drive, print, 0.01).work, shutdown)
    assert heartbeats == [True]


class ThreePollClaims(SoleWorkerClaims):
    """Stops the worker after its third poll, and calls a callback when a cluster is claimed."""

    def __init__(self, on_claim: Callable[[], object] = lambda: None) -> None:
        super().__init__()
        self.ends, self._left, self._on_claim = StopRequest(), 3, on_claim

    def claim(self, name: str) -> bool:
        if name == SCHEDULER_LOCK:
            self._left -= 1
            if not self._left:
                self.ends.request("SIGTERM was received.")
        else:
            self._on_claim()
        return super().claim(name)


def started_runs(at: Path, claims: ThreePollClaims, names: str = "*") -> list[str]:
    """Return the plans and runs that a worker picks up during its first polls."""
    found: list[str] = []

    async def drive(cluster: Path, what: str, stop_listener: StopListener) -> RunResult:
        found.append(what)
        return RunResult(run=what, ended=None)

    worker = Worker(fleet_yaml(at, ["dev"]), [names], claims, drive, print, 0.01)
    anyio.run(worker.work, claims.ends)
    return found


def test_run_that_failed_after_the_journal_was_read_is_not_resumed(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()

    def failed() -> None:
        site.with_started_run(1).ended("failed", "The disk is full.")

    assert started_runs(tmp_path, ThreePollClaims(failed)) == []


def test_unreadable_cluster_does_not_block_resuming_others(tmp_path: Path) -> None:
    orphaned = Site(tmp_path, "dev-1").planned().approved().with_started_run(1, alive=False)
    Site(tmp_path, "dev-2").planned().approved()
    (Site(tmp_path, "dev-3").state / "journal.db").write_bytes(b"no journal")
    assert set(started_runs(tmp_path, ThreePollClaims())) == {orphaned.run}, "no new run may start"


def test_worker_needs_no_credentials_for_clusters_outside_its_selection(tmp_path: Path) -> None:
    """It does not claim those clusters, but they still count toward the cap."""
    mine = Site(tmp_path, "dev-eu").planned().approved()
    credentials(mine.at)
    other = Site(tmp_path, "dev-us").planned().approved().with_started_run(1)
    with pytest.raises(ConfigError, match=r"ssh\.key"):
        load_config(other.file)
    assert started_runs(tmp_path, ThreePollClaims(), "*-eu") == []
    other.ended("done", "All done.")
    (other.state / "lock").unlink()  # its process has ended
    assert set(started_runs(tmp_path, ThreePollClaims(), "*-eu")) == {mine.plan.digest}


class NonSchedulerClaims(SoleWorkerClaims):
    """Simulates another worker that holds the scheduler lock indefinitely."""

    def claim(self, name: str) -> bool:
        return name != SCHEDULER_LOCK and super().claim(name)


def test_run_is_resumed_while_scheduling_and_report_reading_are_blocked(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    slow = Site(tmp_path, "dev-2").with_completed_run().state / "probes/probe-1.ndjson"
    slow.parent.mkdir()
    os.mkfifo(slow)
    shutdown, found = StopRequest(), list[str]()

    async def drive(cluster: Path, what: str, stop_listener: StopListener) -> RunResult:
        found.append(what)
        return RunResult(run=what, ended=None)

    async def work() -> None:
        async with anyio.create_task_group() as group:
            worker = Worker(
                fleet_yaml(tmp_path, ["dev"]), ["*"], NonSchedulerClaims(), drive, print, 0.01
            )
            group.start_soon(worker.work, shutdown)
            with await to_thread.run_sync(slow.open, "w"):  # returns when it is being read
                site.with_started_run(1, alive=False)
                with anyio.move_on_after(30):
                    while not found:
                        await anyio.sleep(0.01)
                shutdown.request("SIGTERM was received.")

    anyio.run(work)
    assert set(found) == {site.run}


@pytest.mark.parametrize("error", [Fenced("Another has it."), JournalLost("It is away.")])
def test_run_is_retried_soon_after_fencing_or_a_journal_outage(
    tmp_path: Path, error: PawlError
) -> None:
    """The worker that took over the run may be killed too."""
    Site(tmp_path, "dev-1").planned().approved().with_started_run(1, alive=False)
    shutdown, tries = StopRequest(), list[str]()

    async def drive(cluster: Path, what: str, stop_listener: StopListener) -> RunResult:
        tries.append(what)
        if len(tries) == 1:
            raise error
        shutdown.request("SIGTERM was received.")
        return RunResult(run=what, ended=None)

    async def work() -> None:
        worker = Worker(
            fleet_yaml(tmp_path, ["dev"]), ["*"], SoleWorkerClaims(), drive, print, 0.01
        )
        with anyio.move_on_after(30):
            await worker.work(shutdown)

    anyio.run(work)
    assert tries[1:]


class SuspendedClaims(ThreePollClaims):
    """Simulates a suspended process, during which other workers may have made decisions."""

    def refresh(self) -> None:
        self["slept"] += 1

    def lost_count(self) -> int:
        return self["slept"]


class RecoveringClaims(ThreePollClaims):
    """Simulates an outage that the next query detects, before the other workers have
    reconnected."""

    def refresh(self) -> None:
        self["requests"] += 1

    def is_settled(self) -> bool:
        return not self["requests"]


def test_runs_are_not_taken_over_right_after_a_database_outage(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1").planned().approved().with_started_run(1, alive=False)
    assert started_runs(tmp_path, RecoveringClaims()) == []


def test_decision_made_before_a_suspend_starts_nothing(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1").planned().approved()
    assert started_runs(tmp_path, SuspendedClaims()) == []
    assert started_runs(tmp_path, ThreePollClaims()) != []


class SkewedClaims(ThreePollClaims):
    """Simulates a clock that is ahead, which would make the previous wave's soak look complete."""

    def clock_skew_error(self) -> str:
        return "this machine's clock is +7200 s off"


def test_worker_with_clock_skew_resumes_runs_but_starts_none(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    assert started_runs(tmp_path, SkewedClaims()) == []
    site.with_started_run(1, alive=False)
    assert set(started_runs(tmp_path, SkewedClaims())) == {site.run}


def test_plan_from_another_pawl_version_blocks_only_its_cluster(tmp_path: Path) -> None:
    """The workers were updated during running upgrades, and the plan schema has changed."""
    Site(tmp_path, "dev-1").with_old_plan_schema().planned().approved().with_started_run(
        1, alive=False
    )
    orphaned = Site(tmp_path, "dev-2").planned().approved().with_started_run(1, alive=False)
    assert set(started_runs(tmp_path, ThreePollClaims())) == {orphaned.run}


def test_plan_approved_after_the_scheduling_decision_waits_for_the_next_one(
    tmp_path: Path,
) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()

    def approved() -> None:
        source = replace(site.plan.source, taken_at=time.time())
        site.plan = replace(site.plan, source=source).with_digest()
        site.planned().approved()

    assert started_runs(tmp_path, ThreePollClaims(approved)) == []


def test_schedule_override_does_not_start_an_unapproved_plan(tmp_path: Path) -> None:
    """The worker would wait for the approval, which blocks the cluster and its own shutdown."""
    site = Site(tmp_path, "dev-1").planned().approved(scheduling.OVERRIDE_APPROVAL)
    assert started_runs(tmp_path, ThreePollClaims()) == []
    site.approved()
    assert set(started_runs(tmp_path, ThreePollClaims())) == {site.plan.digest}


@pytest.mark.parametrize(
    ("right", "wrong"), [("roles:", "rolls:"), ("cluster:", "<<<<<<< HEAD\ncluster:")]
)
def test_config_invalid_at_startup_blocks_only_its_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], right: str, wrong: str
) -> None:
    broken, valid = (Site(tmp_path, name).planned().approved() for name in ("dev-1", "dev-2"))
    broken.file.write_text(broken.file.read_text().replace(right, wrong, 1))
    assert set(started_runs(tmp_path, ThreePollClaims())) == {valid.plan.digest}
    with pytest.raises(SystemExit):
        main(["fleet", "status", "-f", str(tmp_path / "fleet.yaml")])
    assert re.search("dev-1 .*dev-1/pawl.yaml is invalid", capsys.readouterr().out)


def test_handover_is_not_recorded_as_an_operator_resume(tmp_path: Path) -> None:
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

    async def hand_over_run() -> None:
        async with open_session(site.file, offline=True) as session:
            session.prober = prober  # type: ignore[assignment]
            paused = replace(ended, run="a", outcome="paused")
            await hand_over(
                session,
                RunResult(run="a", ended=paused, rollback=RunResult(run=site.run, ended=ended)),
            )

    anyio.run(hand_over_run)
    state = read_run_state(site.journal, site.run)
    assert scheduling.should_resume(site.plan, state, 0.0, Schedule())
    assert state.metric_checks
    assert (state.paused, state.resumes, state.metric_checks.open) == ("Lunch.", 0, False)
    assert site.journal.events("a") == ()
    assert prober.ended, "the next worker may be on another host and starts its own prober"
