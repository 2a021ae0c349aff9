"""Runs pawl commands against the configuration that a lab generates."""

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec
from rolling_upgrade import PAWL

from lab.versions import intermediate_releases
from pawl.core.report.report import Report

TARGET = ("--to", "1.37.0", "--etcd", "3.7.0", *intermediate_releases("3.6", "3.7.0"))
PLAN_ATTEMPTS = 5
"""The pods of a new lab may still be starting, which fails the preflight checks."""


def run_visibly(*argv: str) -> None:
    """Run a command with its output on standard error, keeping standard output for the tables."""
    subprocess.run(argv, check=True, stdout=sys.stderr)


def create_approved_plan(path: Path, target: Sequence[str] = TARGET) -> list[str]:
    """Create a plan, grant all of its approvals, and return the command that runs it."""
    config, file = ("--config", str(path)), path.parent / "plan.json"
    for attempts_left in reversed(range(PLAN_ATTEMPTS)):
        try:
            run_visibly(*PAWL, "plan", *config, *target, "--out", str(file))
            break
        except subprocess.CalledProcessError:
            if not attempts_left:
                raise
            time.sleep(10)
    plan = json.loads(file.read_text())
    names = dict.fromkeys(s["approval"] for s in plan["steps"] if s.get("approval"))
    run_visibly(*PAWL, "approve", plan["digest"], "plan", *names, *config)
    return [*PAWL, "run", plan["digest"], *config]


def read_report(path: Path, *run: str) -> Report:
    """Return the report of the given run, or of the most recent run by default."""
    # The exit code reflects the report's verdict, so it is not checked.
    argv = [*PAWL, "report", *run, "-o", "json", "--config", str(path)]
    return msgspec.json.decode(subprocess.run(argv, stdout=subprocess.PIPE).stdout, type=Report)
