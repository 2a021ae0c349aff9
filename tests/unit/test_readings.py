"""A rule that stood in earlier readings need not be waited for again."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from pawl.core.engine.observation_history import ObservationHistory
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import ALL_PARTS
from pawl.core.preflight.quorum import stop_blocker
from support.cluster_states import cluster

ETCD = frozenset({"etcd"})
WELL = cluster()
SICK = replace(WELL, members=(replace(WELL.members[0], healthy=False), *WELL.members[1:]))
UNREAD = replace(WELL, members=())


def why(state: ClusterState) -> str:
    return stop_blocker(state, "etcd-2")


@pytest.mark.parametrize(
    ("readings", "since"),
    [
        ([], None),
        ([WELL], 0.0),
        ([WELL, WELL, WELL], 0.0),
        ([WELL, SICK, WELL, WELL], 2.0),
        ([WELL, UNREAD, WELL], 2.0),
        ([WELL, WELL, SICK], None),
    ],
)
def test_it_stands_since_the_last_reading_that_said_otherwise(
    readings: list[ClusterState], since: float | None
) -> None:
    kept = ObservationHistory()
    for at, state in enumerate(readings):
        kept.note(float(at), ALL_PARTS, state)
    assert kept.satisfied_since(why, ETCD) == since


def test_a_reading_without_etcd_tells_nothing_of_it() -> None:
    kept = ObservationHistory()
    kept.note(0.0, frozenset({"api"}), WELL)
    kept.note(1.0, ETCD, WELL)
    kept.note(2.0, frozenset({"api"}), SICK)
    assert kept.satisfied_since(why, ETCD) == 1.0
