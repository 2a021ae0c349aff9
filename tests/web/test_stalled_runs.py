"""The web UI reports runs and plans that should be active but have no runner."""

import socket
import time
from pathlib import Path

import anyio
import pytest

from pawl.core.decision.cluster_status import START_TIMEOUT
from pawl.core.decision.run_notifications import alert_for
from pawl.core.engine.identity import holder_identity
from pawl.core.model.events import Aborted, Paused
from pawl.web.tracked_cluster import TrackedCluster
from support.sites import RecordingLauncher, Site, make_board, signed_in_client, status_of

ALL_DAY = {"window": [{"rule": "FREQ=DAILY", "duration": 86_400}]}
NEVER = {"window": [{"rule": "FREQ=DAILY", "duration": 60}]}
GONE = f"{socket.gethostname()}/earlier-boot/1/1/1"


def tomorrow() -> dict[str, object]:
    day = time.gmtime(time.time() + 86_400.0)
    rule = f"FREQ=YEARLY;BYMONTH={day.tm_mon};BYMONTHDAY={day.tm_mday}"
    return {"window": [{"rule": rule, "duration": 86_400}]}


def waiting(at: Path, policy: dict[str, object], by: str = GONE, *, waits: bool = True) -> Site:
    """Create a run that stopped at the end of a maintenance window."""
    site = Site(at, "dev-1", policy).planned().approved("plan", "etcd-last-member")
    return site.with_started_run(12, by=by, waits=waits).ended("waiting", "The window closes.")


@pytest.mark.parametrize("policy", [ALL_DAY, tomorrow()], ids=["open", "closed"])
def test_waiting_run_without_a_runner_needs_attention(
    tmp_path: Path, policy: dict[str, object]
) -> None:
    """Regression test: the web UI showed nothing to do."""
    site = waiting(tmp_path, policy)
    status = status_of(site)
    assert status.kind == "stopped"
    assert status.command == f"pawl run {site.run}"


def test_stalled_run_shows_when_it_would_resume(tmp_path: Path) -> None:
    """Regression test: the page reported waiting for a window although the window was open."""
    waiting(tmp_path, ALL_DAY)

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            page = (await client.get("/cluster/dev-1")).text
            assert "The run resumes immediately" in page
            assert "Done by about" not in page

    anyio.run(run)


@pytest.mark.parametrize("policy", [ALL_DAY, tomorrow(), NEVER], ids=["open", "closed", "never"])
def test_run_blocked_by_windows_offers_run_now(tmp_path: Path, policy: dict[str, object]) -> None:
    """Regression test: the button was missing if the runner was gone or no window was long
    enough."""
    if policy == NEVER:
        Site(tmp_path, "dev-1", policy).planned().approved()
    else:
        waiting(tmp_path, policy)

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            page = (await client.get("/cluster/dev-1")).text
            assert ("Run now" in page) == (policy != ALL_DAY)

    anyio.run(run)


@pytest.mark.parametrize("begun", ["in a shell that lives", "by cron", "by a launcher"])
def test_run_with_a_runner_waits_for_its_window(tmp_path: Path, begun: str) -> None:
    """This includes `pawl run --no-wait` from cron, which was once reported as stopped."""
    by = holder_identity() if "shell" in begun else GONE
    site = waiting(tmp_path, tomorrow(), by, waits="cron" not in begun)
    if "launcher" in begun:
        site.with_waiting_process()
    seen = TrackedCluster(site.file, "dev-1")

    async def run() -> None:
        await seen.poll(time.time())
        assert seen.status.kind == "waiting"
        await seen.aclose()

    anyio.run(run)


def test_waiting_run_that_is_not_picked_up_needs_attention(tmp_path: Path) -> None:
    """Regression test: cron no longer ran `pawl run --no-wait`, and a window passed unnoticed."""
    begun = waiting(tmp_path, ALL_DAY, waits=False)
    Site(tmp_path, "prod-1").planned().approved().with_waiting_process(GONE, state="scheduled")
    board = make_board(tmp_path)
    now = time.time()

    async def kinds(at: float) -> list[str]:
        for seen in board.clusters.values():
            seen.invalidate_status()
            await seen.poll(at)
        return [seen.status.kind for seen in board.clusters.values()]

    async def run() -> None:
        dev = board.clusters["dev-1"]
        assert await kinds(now) == ["waiting", "waiting"]
        assert await kinds(now + START_TIMEOUT) == ["stopped", "stopped"]
        assert "no process has picked it up" in dev.status.why
        begun.with_waiting_process()
        assert await kinds(now + 2 * START_TIMEOUT) == ["starting", "stopped"]
        for seen in board.clusters.values():
            await seen.aclose()

    anyio.run(run)


@pytest.mark.parametrize(("order", "verb"), [(Paused, "run"), (Aborted, "runs abort")])
def test_suggested_command_matches_the_run_state(
    tmp_path: Path, order: type[Paused | Aborted], verb: str
) -> None:
    """Regression test: a notification suggested `pawl run`, which does not resume a paused run."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    site.journal.append(order(run=site.run, at=time.time(), why="Lunch.", by="ana"))
    seen = TrackedCluster(site.file, "dev-1")

    async def run() -> None:
        await seen.poll(time.time())
        alert = alert_for(seen.status, seen.view)
        assert alert
        assert alert.command == f"pawl {verb} {site.run}"
        await seen.aclose()

    anyio.run(run)
