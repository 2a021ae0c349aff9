"""Which plan a person means."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.selection import load_plan
from pawl.core.model.plan import Target, encode
from pawl.core.planning.planner import plan
from pawl.simulator.journal import MemoryJournal
from support.cluster_states import cluster, config

STATE = cluster()


def test_a_file_does_not_take_the_place_of_the_plan_whose_digest_is_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who copies `pawl approve 1a2b3c4d5e6f` from the screen means what the journal has."""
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
