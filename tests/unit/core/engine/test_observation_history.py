"""A condition that held in earlier observations does not have to be waited for again."""

import pytest
from msgspec.structs import replace

from pawl.core.engine.observation_history import ObservationHistory
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import ALL_PARTS
from pawl.core.rules.quorum import stop_blocker
from support.cluster_states import cluster

ETCD = frozenset({"etcd"})
HEALTHY = cluster()
UNHEALTHY = replace(
    HEALTHY, members=(replace(HEALTHY.members[0], healthy=False), *HEALTHY.members[1:])
)
UNREAD = replace(HEALTHY, members=())


def etcd_stop_blocker(state: ClusterState) -> str:
    return stop_blocker(state, "etcd-2")


@pytest.mark.parametrize(
    ("readings", "since"),
    [
        ([], None),
        ([HEALTHY], 0.0),
        ([HEALTHY, HEALTHY, HEALTHY], 0.0),
        ([HEALTHY, UNHEALTHY, HEALTHY, HEALTHY], 2.0),
        ([HEALTHY, UNREAD, HEALTHY], 2.0),
        ([HEALTHY, HEALTHY, UNHEALTHY], None),
    ],
)
def test_condition_holds_since_the_last_contrary_observation(
    readings: list[ClusterState], since: float | None
) -> None:
    history = ObservationHistory()
    for at, state in enumerate(readings):
        history.note(float(at), ALL_PARTS, state)
    assert history.satisfied_since(etcd_stop_blocker, ETCD) == since


def test_observation_without_etcd_is_ignored_for_etcd_conditions() -> None:
    history = ObservationHistory()
    history.note(0.0, frozenset({"api"}), HEALTHY)
    history.note(1.0, ETCD, HEALTHY)
    history.note(2.0, frozenset({"api"}), UNHEALTHY)
    assert history.satisfied_since(etcd_stop_blocker, ETCD) == 1.0


def test_history_keeps_six_seconds_of_the_fastest_polls() -> None:
    history = ObservationHistory()
    for poll in range(40):
        history.note(poll / 4, ALL_PARTS, HEALTHY)
    assert history.satisfied_since(etcd_stop_blocker, ETCD) == 10 - 6
