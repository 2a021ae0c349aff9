"""The time of a component's recovery changes only if the component fails again."""

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace as Stub
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.adapters.store import SqliteJournal
from pawl.core.engine.recovery_monitor import RecoveryMonitor
from pawl.core.model.events import RecoveryChanged
from pawl.core.model.facts import edits
from support.cluster_states import cluster, config

UP = cluster()
DOWN = edits.api_server(UP, "cp-1", ready=False)
RESTART = {"restart": Stub(action=Stub(NON_DISRUPTIVE=False))}


@pytest.mark.parametrize(("observed_at", "recovered_at"), [(15, 10), (25, 40)])
def test_state_from_before_the_end_of_a_restart_is_not_a_new_failure(
    observed_at: float, recovered_at: float, tmp_path: Path
) -> None:
    events: list[RecoveryChanged] = []
    clock = Stub(time=0.0, now=lambda: clock.time)
    run: Any = Stub(
        ports=Stub(journal=SqliteJournal(tmp_path / "journal.db"), config=config(UP), clock=clock),
        record=Stub(run="r", append=events.append, stamp=lambda: {"at": 0.0, "run": "r"}),
        cluster=Stub(state=DOWN),
        live=Stub(steps={}),
        fence=Stub(lost=None),
    )
    with closing(run.ports.journal):
        monitor = RecoveryMonitor(run, "")
    polls = [
        (10, UP, 10, {}),
        (20, DOWN, 15, RESTART),
        (30, DOWN, observed_at, {}),
        (40, UP, 40, {}),
    ]
    for now, state, taken_at, steps in polls:
        clock.time, run.live.steps = now, steps
        run.cluster.state = replace(state, taken_at=taken_at)
        monitor.update_components()
    assert (events[-1].recovery.status, events[-1].recovery.at) == ("recovered", recovered_at)
