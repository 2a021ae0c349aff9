"""A temporary change that an operator or a reboot has reverted is not a problem of the run."""

import pytest

from pawl.core.model.events import AnyEvent, EffectDone, StateObserved
from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node
from pawl.core.report.temporary_changes import list_temporary_changes


@pytest.mark.parametrize("is_reverted", [True, False])
def test_final_state_decides_whether_a_change_remains(is_reverted: bool) -> None:
    etcd = Installed(component="etcd", state="up" if is_reverted else "down")
    state = ClusterState(
        cluster="c",
        taken_at=3,
        hosts=(Host(name="a", address="192.0.2.1", installed=(etcd,)),),
        nodes=(Node(name="a", unschedulable=not is_reverted),),
    )
    events: list[AnyEvent] = [
        EffectDone(at=1, run="r", step="s", effect="cordon", target="a"),
        EffectDone(at=2, run="r", step="s", effect="stop", target="a/etcd"),
        StateObserved(at=3, run="r", when="after", state=state),
    ]
    assert [row.reverted_at == 3 for row in list_temporary_changes(events)] == [is_reverted] * 2
