"""The events of a run are unchanged after a journal has stored them as JSON."""

import msgspec
import pytest

from pawl.core.adapters.store.entries import decode_event
from pawl.core.model.errors import JournalLost
from pawl.core.model.events import BackupRecord, Detail, Drained, NetworkBaseline, StateObserved
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import build_plan, run_plan, virtual


@virtual
async def test_every_event_of_a_run_can_be_decoded() -> None:
    cluster = SimCluster()
    await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.37.0")))
    events = cluster.journal.entries
    assert {BackupRecord, Drained, NetworkBaseline, StateObserved} <= set(map(type, events))
    for event in events:
        assert decode_event("", 1, msgspec.json.encode(event).decode()) == event


def test_event_type_of_another_version_is_skipped_but_a_damaged_pause_is_not() -> None:
    assert decode_event("", 1, '{"event":"removed","at":1,"run":"r"}') == Detail(at=1, run="r")
    with pytest.raises(JournalLost):
        decode_event("", 1, '{"event":"paused","at":1,"run":"r"}')
