"""Fleet and cluster maintenance windows and freezes both delay a run and give a reason."""

from __future__ import annotations

import json
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import anyio
import pytest
import yaml

from pawl.app.wiring import open_session
from pawl.cli.main import main
from pawl.core.adapters.config.fleet import load_fleet
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.settings.schedule import Freeze, Schedule, Window
from pawl.core.scheduling.scheduling import delay_for
from pawl.core.scheduling.windows import bounds, openings
from pawl.fleet.scheduler import RolloutMember, Wait, decide
from support.fleet import Site

HOUR = 3600.0
BERLIN, PACIFIC = "Europe/Berlin", "America/Los_Angeles"
NIGHTS = Window(rule="FREQ=DAILY;BYHOUR=22", duration=8 * HOUR, zone=BERLIN)
SATURDAYS = Window(rule="FREQ=WEEKLY;BYDAY=SA;BYHOUR=22", duration=8 * HOUR, zone=BERLIN)


def berlin(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(BERLIN)).timestamp()


def test_cluster_is_changed_only_when_its_windows_and_the_fleets_are_open() -> None:
    """Regression test: a run was started on a Wednesday and resumed on a Sunday."""
    own = PolicyConfig(window=(NIGHTS,))
    schedule = Fleet(clusters=(), window=(SATURDAYS,)).effective_policy(own).schedule
    assert delay_for(schedule, HOUR, berlin("2026-12-26 22:30")) is None
    for closed in ("2026-12-23 22:30", "2026-12-27 22:30"):
        found = delay_for(schedule, HOUR, berlin(closed))
        assert found is not None
        assert found.why.startswith("No maintenance window is open. The run begins on Sat")


def test_fleet_freeze_uses_the_fleet_time_zone_or_falls_back_to_the_cluster() -> None:
    friday = Freeze(begin="2026-11-27", until="2026-11-27", reason="Black Friday")
    policy = PolicyConfig(window=(Window(rule="FREQ=DAILY", duration=HOUR, zone=PACIFIC),))
    for window, zone in (((), PACIFIC), ((SATURDAYS,), BERLIN)):
        schedule = (
            Fleet(clusters=(), window=window, freeze=(friday,)).effective_policy(policy).schedule
        )
        begins = datetime(2026, 11, 27, tzinfo=ZoneInfo(zone)).timestamp()
        assert bounds(schedule.freezes[0], schedule.zone)[0] == begins


def test_wait_during_a_freeze_shows_the_freeze_reason() -> None:
    """Regression test: the message referred to a maintenance window, but none was configured."""
    trade = Freeze(begin="2026-12-18", until="2027-01-03", reason="Christmas trade", zone=BERLIN)
    member = RolloutMember(
        name="dev-1", wave="dev", seconds=HOUR, schedule=Schedule(freezes=(trade,))
    )
    dev = Wave(name="dev", clusters=("*",))
    assert decide((dev,), (member,), berlin("2026-12-23"))["dev-1"] == Wait(
        "Frozen until Mon 2027-01-04 00:00 CET: Christmas trade. The run begins on Mon 2027-01-04 "
        "00:00 CET.",
        berlin("2027-01-04"),
    )


def test_status_and_calendar_show_the_command_that_overrides_windows(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    short = {"rule": "FREQ=DAILY;BYHOUR=22", "duration": 600}
    site = Site(tmp_path, "dev-1", {"window": [short]}).planned().approved()
    file = tmp_path / "fleet.yaml"
    waves = [{"name": "dev", "clusters": ["*"]}]
    file.write_text(yaml.safe_dump({"clusters": ["*/pawl.yaml"], "waves": waves}))
    for command in ("status", "plan"):
        with pytest.raises(SystemExit):
            main(["fleet", command, "-o", "json", "-f", str(file)])
        [row] = json.loads(capsys.readouterr().out)
        assert f'pawl run --config {site.file} --fleet {file} --now "REASON"' in row["reason"]


def test_fleet_run_uses_both_fleet_and_cluster_windows(tmp_path: Path) -> None:
    now = datetime.now(ZoneInfo("UTC"))
    own, fleets = ((now + timedelta(hours=h)).hour for h in (2, 3))
    Site(tmp_path, "dev-1", {"window": [{"rule": f"FREQ=DAILY;BYHOUR={own}", "duration": 7200}]})
    file = tmp_path / "fleet.yaml"
    settings = {
        "clusters": ["*/pawl.yaml"],
        "waves": [{"name": "dev", "clusters": ["*"]}],
        "window": [{"rule": f"FREQ=DAILY;BYHOUR={fleets}", "duration": 7200}],
    }
    file.write_text(yaml.safe_dump(settings))

    async def schedule() -> Schedule:
        path = tmp_path / "dev-1/pawl.yaml"
        async with open_session(path, offline=True, fleet=file) as session:
            return session.config.policy.schedule

    opened = openings(anyio.run(schedule), now.timestamp())[0]
    assert datetime.fromtimestamp(opened.begin, ZoneInfo("UTC")).hour == fleets
    assert opened.end - opened.begin == HOUR
    assert load_fleet(file).window
