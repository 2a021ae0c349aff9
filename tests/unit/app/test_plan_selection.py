"""Resolving a plan argument to a stored plan or a file."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.runs.selection import load_plan
from pawl.core.model.plan import Target, encode
from pawl.core.planning.planner import plan
from pawl.simulator.journal import MemoryJournal
from support.cluster_states import cluster, config

STATE = cluster()


def test_digest_takes_precedence_over_a_file_with_that_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An operator who copies `pawl approve 1a2b3c4d5e6f` means the plan in the journal."""
    shown, other = (
        replace(plan(STATE, Target(etcd="3.6.14"), config(STATE)), cluster=name).with_digest()
        for name in ("prod", "other")
    )
    journal = MemoryJournal()
    journal.save_plan(shown)
    monkeypatch.chdir(tmp_path)
    for name in (shown.digest[:12], "plan.json"):
        Path(name).write_bytes(encode(other))
    assert load_plan(journal, shown.digest[:12]) == shown
    assert load_plan(journal, "plan.json") == other
