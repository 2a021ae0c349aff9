"""The output of `pawl fleet status` and `pawl fleet plan` for a run that needs an operator."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from pawl.cli import exit_codes
from pawl.cli.main import main
from support.fleet import Site, fleet_yaml

REASON = "The disk is full."


def fleet_with_ended_run(at: Path, outcome: str) -> str:
    Site(at, "dev").planned().approved().with_started_run(3, alive=False).ended(outcome, REASON)
    return str(fleet_yaml(at, ["dev"]))


@pytest.mark.parametrize(
    ("outcome", "status"), [("paused", "paused"), ("failed", "failed"), ("interrupted", "stopped")]
)
def test_fleet_status_uses_the_same_status_as_the_web_ui(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], outcome: str, status: str
) -> None:
    with pytest.raises(SystemExit) as exited:
        main(["fleet", "status", "-o", "json", "-f", fleet_with_ended_run(tmp_path, outcome)])
    [row] = json.loads(capsys.readouterr().out)
    assert (row["status"], row["reason"]) == (status, REASON)
    assert exited.value.code == exit_codes.FINDINGS


def test_fleet_plan_prints_the_reason_in_its_own_column(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        main(["fleet", "plan", "-f", fleet_with_ended_run(tmp_path, "paused")])
    head, row = capsys.readouterr().out.splitlines()
    assert row[head.index("END") : head.index("REASON")].strip() == "-"
    assert row[head.index("REASON") :] == REASON
