"""Checks the journals after each lab test for steps that ran out of order or failed unexpectedly.

To allow a step to fail, pass a substring of its ID before it runs: `may_fail("/upgrade/etcd-2")`.
"""

from contextlib import closing
from pathlib import Path

import yaml

from pawl.core.adapters.store import SqliteJournal
from pawl.core.model.replay import fold
from support.step_order import failures, out_of_order

CONFIGS: set[Path] = set()
"""Every pawl.yaml with which this session has run pawl."""
_EXPECTED_FAILURES: list[str] = []
_CHECKED_EVENT_COUNTS: dict[tuple[Path, str], int] = {}
"""The number of events that were checked after earlier tests, by (journal path, run)."""


def may_fail(*steps: str) -> None:
    """Allow steps whose IDs contain one of these substrings to fail in the current test."""
    _EXPECTED_FAILURES.extend(steps)


def collect_problems() -> list[str]:
    """Return the problems in the current test's runs, and reset the state for the next test.

    Journals that the test deliberately deleted are skipped.
    """
    named, found = _EXPECTED_FAILURES.copy(), []
    _EXPECTED_FAILURES.clear()
    for path in {state_directory(config) / "journal.db" for config in CONFIGS if config.is_file()}:
        if not path.is_file():
            continue
        with closing(SqliteJournal(path)) as journal:
            for run in journal.runs():
                events = journal.events(run)
                before = _CHECKED_EVENT_COUNTS.get((path, run), 0)
                _CHECKED_EVENT_COUNTS[path, run] = len(events)
                if len(events) <= before:
                    continue
                if plan := fold(events).plan:  # no plan if a verification pack blocked the run
                    found += out_of_order(journal.plan(plan), events)
                found += [
                    f"{step} failed: {why}"
                    for step, why in failures(events[before:])
                    if not any(part in step for part in named)
                ]
    return found


def state_directory(config: Path) -> Path:
    """Return the state directory that a pawl.yaml names."""
    state = yaml.safe_load(config.read_text()).get("state", ".pawl")
    return config.parent / str(state)
