"""Clusters that a rollout skips never start and do not block other clusters."""

from __future__ import annotations

import sqlite3
import time
from contextlib import closing, suppress
from pathlib import Path

import anyio
import pytest
import yaml

from pawl.app.fleet.approve import pending_approvals
from pawl.app.fleet.members import open_tracked_clusters, rollout_members
from pawl.cli.main import main
from pawl.core.adapters.config.fleet import load_fleet
from pawl.core.model.errors import ConfigError, JournalLost
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.core.model.settings.schedule import Schedule
from pawl.fleet.calendar import predict_calendar
from pawl.fleet.scheduler import RolloutMember, StartNow, Wait, decide
from pawl.web.dashboard import Dashboard
from support.fleet import ROLES, Site, client_with_running_board

DEV = Wave(name="dev", clusters=("dev-*",), canaries=1)
PROD = Wave(name="prod", clusters=("prod-*",))
SKIP_REASON = "It is switched off in March."


def member(name: str, **more: object) -> RolloutMember:
    given = {"seconds": 3600.0, "schedule": Schedule()} | more
    return RolloutMember(name=name, wave=name.split("-")[0], **given)  # type: ignore[arg-type]


async def read(fleet: Fleet) -> tuple[RolloutMember, ...]:
    async with open_tracked_clusters(fleet) as clusters:
        return await rollout_members(fleet, clusters)


def fleet_file(at: Path, *skipped: str) -> Path:
    file = at / "fleet.yaml"
    waves = [{"name": w, "clusters": [f"{w}-*"]} for w in ("dev", "prod")]
    skip = [{"cluster": name, "reason": SKIP_REASON} for name in skipped]
    settings = {"clusters": ["*/pawl.yaml"], "waves": waves, "skip": skip}
    file.write_text(
        yaml.safe_dump(settings | {"web_ui": {"trusted_proxies": ["10.0.0.5"], **ROLES}})
    )
    return file


@pytest.mark.parametrize(
    "old",
    [
        {"required_action": "No plan exists yet."},
        {"started_at": 0.0, "failed": "The disk is full."},
        {"started_at": 0.0, "completed_at": 1.0, "promotion_blocker": "3 requests failed."},
        {"is_canary": True},
    ],
)
def test_skipped_cluster_blocks_neither_its_wave_nor_the_next(old: dict[str, object]) -> None:
    for skipped in ("", SKIP_REASON):
        dev = member("dev-old", skipped=skipped, **old)
        completed = member("dev-1", started_at=0.0, completed_at=1.0)
        found = decide((DEV, PROD), (dev, completed, member("prod-1")), 9.0)
        assert isinstance(found["prod-1"], StartNow) == bool(skipped)
        assert not isinstance(found.get("dev-old"), StartNow) or not skipped


def test_running_cluster_counts_toward_the_cap_even_if_skipped() -> None:
    known = (member("dev-old", started_at=0.0, skipped=SKIP_REASON), member("dev-1"))
    assert "in progress: dev-old" in decide((DEV,), known, 9.0)["dev-1"].why


def test_calendar_lists_skipped_cluster_without_scheduling_it() -> None:
    known = (member("dev-old", skipped=SKIP_REASON), member("dev-1"), member("prod-1"))
    dev, prod, old = predict_calendar((DEV, PROD), known, 60.0)
    assert (dev.starts_at, prod.starts_at) == (60.0, 3660.0)
    assert (old.cluster, old.starts_at, old.skipped) == ("dev-old", None, SKIP_REASON)


def test_status_and_plan_show_skipped_clusters_with_the_reason(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "dev-old")
    Site(tmp_path, "prod-1").planned().approved()
    file = fleet_file(tmp_path, "dev-old")
    for command in ("status", "plan"):
        with pytest.raises(SystemExit) as exited:
            main(["fleet", command, "-f", str(file)])
        assert exited.value.code == 0
        [line] = [t for t in capsys.readouterr().out.splitlines() if t.startswith("dev-old")]
        assert "skipped" in line
        assert SKIP_REASON in line


def test_wave_approval_excludes_skipped_clusters(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("dev-1", "dev-old"):
        Site(tmp_path, name).planned()
    with pytest.raises(SystemExit):
        main(["fleet", "approve", "dev", "--yes", "-f", str(fleet_file(tmp_path, "dev-old"))])
    captured = capsys.readouterr()
    assert "approved 1 plan by" in captured.out
    assert f"skipped dev-old: fleet.yaml skips it: {SKIP_REASON}" in captured.err


def test_cluster_rejoins_when_removed_from_the_skip_list(tmp_path: Path) -> None:
    Site(tmp_path, "dev-old").planned()
    Site(tmp_path, "prod-1").planned().approved()
    for skipped in (["dev-old"], []):
        fleet = load_fleet(fleet_file(tmp_path, *skipped))
        found = decide(fleet.waves, anyio.run(read, fleet), time.time())
        assert isinstance(found["prod-1"], StartNow) == bool(skipped)


def test_web_ui_requests_no_approval_for_skipped_clusters(tmp_path: Path) -> None:
    Site(tmp_path, "dev-old").planned()
    board = Dashboard.from_fleet(load_fleet(fleet_file(tmp_path, "dev-old")))

    async def scenario() -> str:
        await board.poll()
        async with client_with_running_board(board) as browser:
            return (await browser.get("/")).text

    page = anyio.run(scenario)
    assert SKIP_REASON in page
    assert "No action needed" in page


@pytest.mark.parametrize("lost", ["journal.db", "pawl.yaml", "one line"])
def test_unreadable_skipped_cluster_blocks_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], lost: str
) -> None:
    old = Site(tmp_path, "dev-old").planned()
    Site(tmp_path, "prod-1").planned().approved()
    if lost == "journal.db":
        old.journal.close()
        (old.state / lost).write_bytes(b"no database" * 100)
    else:
        old.file.write_text(old.file.read_text() + "hosst: []" if lost == "one line" else "")
    file = fleet_file(tmp_path, "dev-old")
    fleet = load_fleet(file)
    assert isinstance(decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], StartNow)
    with pytest.raises(SystemExit):
        main(["fleet", "approve", "dev", "--yes", "-f", str(file)])
    assert f"skipped dev-old: fleet.yaml skips it: {SKIP_REASON}" in capsys.readouterr().err
    board = Dashboard.from_fleet(fleet)
    anyio.run(board.poll)
    assert board.clusters["dev-old"].status.kind == "idle"


def test_skipping_an_unknown_cluster_is_an_error(tmp_path: Path) -> None:
    """Otherwise a typo would let the cluster's upgrade start."""
    Site(tmp_path, "dev-old").planned().approved()
    with pytest.raises(ConfigError, match="skip: no cluster is named `dev-od`"):
        anyio.run(read, load_fleet(fleet_file(tmp_path, "dev-od")))


@pytest.mark.parametrize("lost", ["an entry", "the plan"])
def test_corrupt_completed_run_stops_blocking_once_skipped(tmp_path: Path, lost: str) -> None:
    """Only its report reads the whole run. It does not block approvals of other clusters either."""
    old = Site(tmp_path, "dev-old").with_completed_run()
    prod = Site(tmp_path, "prod-1").planned()
    with closing(sqlite3.connect(old.state / "journal.db")) as db:
        db.executescript(
            "DROP TRIGGER events_keep; UPDATE events SET body = '{' WHERE id = 4"
            if lost == "an entry"
            else "DROP TRIGGER plans_stay; DELETE FROM plans"
        )
    fleet = load_fleet(fleet_file(tmp_path))
    found = anyio.run(pending_approvals, fleet, fleet.waves[1], ["plan"])
    assert [each.plan for each in found.plans] == [prod.plan]
    prod.approved()
    with suppress(JournalLost):
        assert isinstance(decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], Wait)
    fleet = load_fleet(fleet_file(tmp_path, "dev-old"))
    assert isinstance(decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], StartNow)
