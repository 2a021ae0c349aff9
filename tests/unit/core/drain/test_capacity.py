"""Capacity of the remaining nodes: a shortage is reported only if no placement is possible."""

import itertools

from hypothesis import given
from hypothesis import strategies as st

from pawl.core.drain.state.invariants import CapacityTracker
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import Deleted, Listed, Upserted, WatchedBudget, WatchedNode


def node(name: str, cpu: int = 1000, **more: object) -> WatchedNode:
    return WatchedNode(name=name, cpu=cpu, memory=1 << 30, pods=10, **more)  # type: ignore[arg-type]


def pod(name: str, where: str, cpu: int = 400, **more: object) -> Pod:
    return Pod(
        namespace="shop", name=name, uid=name, node=where, cpu=cpu,
        **{"owner": "ReplicaSet/web-1", **more},  # type: ignore[arg-type]
    )  # fmt: skip


def make_tracker(*items: WatchedNode | Pod) -> CapacityTracker:
    found = CapacityTracker()
    nodes = tuple(i for i in items if isinstance(i, WatchedNode))
    found.apply(Listed(what="nodes", items=nodes))
    found.apply(Listed(what="pods", items=tuple(i for i in items if isinstance(i, Pod))))
    return found


OLD = node("old", unschedulable=True)


def test_pods_still_to_be_moved_must_fit() -> None:
    assert not make_tracker(OLD, node("new"), pod("a", "old"), pod("b", "new")).shortage({"old"})
    shortage = make_tracker(OLD, node("new"), pod("a", "old"), pod("b", "new", 700)).shortage(
        {"old"}
    )
    assert shortage == (
        "Not enough capacity: 1 schedulable node has 300m CPU free in total, but the pods that "
        "still have to leave old request 400m CPU."
    )


def test_pod_slots_count_as_capacity() -> None:
    crowd = [pod(f"p{i}", "new", 0) for i in range(10)]
    shortage = make_tracker(OLD, node("new"), pod("a", "old"), *crowd).shortage({"old"})
    assert "has 0 pod slots free" in shortage


def test_replacement_pod_is_counted_once() -> None:
    """A terminating pod is not counted in addition to its replacement."""
    bound = make_tracker(OLD, node("new", 400), pod("a", "old", terminating=True), pod("b", "new"))
    assert not bound.shortage({"old"})
    waits = make_tracker(OLD, node("new", 400), pod("a", "old", terminating=True), pod("b", ""))
    assert not waits.shortage({"old"})
    lost = make_tracker(OLD, node("new", 300), pod("a", "old", terminating=True), pod("b", ""))
    assert "request 400m CPU" in lost.shortage({"old"})


def test_unrelated_pending_pods_are_ignored() -> None:
    other = pod("c", "", 9000, owner="ReplicaSet/other-1")
    assert not make_tracker(OLD, node("new"), pod("a", "old"), other).shortage({"old"})


def test_node_bound_and_finished_pods_need_no_capacity() -> None:
    for stays in ({"mirror": True}, {"owner": "DaemonSet/net"}, {"finished": True}):
        assert not make_tracker(OLD, node("new", 0), pod("a", "old", **stays)).shortage({"old"})


def test_unschedulable_node_provides_no_capacity() -> None:
    for no in ({"ready": False}, {"unschedulable": True}):
        assert make_tracker(OLD, node("new", **no), pod("a", "old")).shortage({"old"})


def test_no_shortage_is_reported_when_node_capacity_is_unknown() -> None:
    assert not make_tracker(OLD, WatchedNode(name="new"), pod("a", "old", 9000)).shortage({"old"})


def test_irrelevant_events_do_not_trigger_a_recheck() -> None:
    seen = make_tracker(OLD, node("new"), pod("a", "old"))
    assert not seen.apply(Upserted(what="pods", item=pod("a", "old", ready=True)))
    assert not seen.apply(Upserted(what="nodes", item=node("new")))
    assert not seen.apply(
        Upserted(what="budgets", item=WatchedBudget(namespace="a", name="b", allowed=1))
    )
    for matters in ({"terminating": True}, {"finished": True}):
        assert make_tracker(OLD, pod("a", "old")).apply(
            Upserted(what="pods", item=pod("a", "old", **matters))
        )
    assert seen.apply(Upserted(what="pods", item=pod("a", "new")))
    assert seen.apply(Upserted(what="nodes", item=node("new", ready=False)))


def test_incremental_updates_match_a_relist() -> None:
    changed = make_tracker(OLD, node("new"), pod("a", "old"), pod("b", "new", 700))
    changed.apply(Deleted(what="pods", item=pod("b", "new")))
    assert not changed.shortage({"old"})
    changed.apply(Upserted(what="pods", item=pod("a", "old", terminating=True)))
    changed.apply(Upserted(what="pods", item=pod("d", "")))
    changed.apply(Upserted(what="pods", item=pod("d", "new")))
    changed.apply(Deleted(what="pods", item=pod("a", "old", terminating=True)))
    assert not changed.shortage({"old"})
    changed.apply(Upserted(what="pods", item=pod("e", "old", 700)))
    assert changed.shortage({"old"})
    changed.apply(Listed(what="pods", items=(pod("e", "old", 700),)))
    assert not changed.shortage({"old"})


@given(
    st.lists(st.integers(0, 1000), min_size=1, max_size=4),
    st.lists(st.integers(0, 600), max_size=4),
)
def test_no_shortage_is_reported_when_a_placement_exists(
    has: list[int], requests: list[int]
) -> None:
    """Compare the result with a brute-force search over all placements."""
    fits = any(
        all(
            sum(a for a, to in zip(requests, where, strict=True) if to == i) <= cpu
            for i, cpu in enumerate(has)
        )
        for where in itertools.product(range(len(has)), repeat=len(requests))
    )
    nodes = [node(f"n{i}", cpu) for i, cpu in enumerate(has)]
    shortage = make_tracker(
        OLD, *nodes, *(pod(f"p{i}", "old", a) for i, a in enumerate(requests))
    ).shortage({"old"})
    assert not (fits and shortage)
