"""Capacity on the nodes that stay: a lack is told only where no placement could help."""

from __future__ import annotations

import itertools

from hypothesis import given
from hypothesis import strategies as st

from pawl.core.drain.state.capacity import CapacityTracker
from pawl.core.ports.kube import Pod
from pawl.core.ports.watch import Deleted, Listed, Upserted, WatchedBudget, WatchedNode


def node(name: str, cpu: int = 1000, **more: object) -> WatchedNode:
    return WatchedNode(name=name, cpu=cpu, memory=1 << 30, pods=10, **more)  # type: ignore[arg-type]


def pod(name: str, where: str, cpu: int = 400, **more: object) -> Pod:
    return Pod(
        namespace="shop", name=name, uid=name, node=where, cpu=cpu,
        **{"owner": "ReplicaSet/web-1", **more},  # type: ignore[arg-type]
    )  # fmt: skip


def room(*items: WatchedNode | Pod) -> CapacityTracker:
    found = CapacityTracker()
    nodes = tuple(i for i in items if isinstance(i, WatchedNode))
    found.apply(Listed(what="nodes", items=nodes))
    found.apply(Listed(what="pods", items=tuple(i for i in items if isinstance(i, Pod))))
    return found


OLD = node("old", closed=True)


def test_what_still_has_to_move_must_fit() -> None:
    assert not room(OLD, node("new"), pod("a", "old"), pod("b", "new")).shortage({"old"})
    told = room(OLD, node("new"), pod("a", "old"), pod("b", "new", 700)).shortage({"old"})
    assert told == (
        "Not enough capacity: 1 schedulable node has 300m CPU free in total, but the pods that "
        "still have to leave old request 400m CPU."
    )


def test_pods_are_counted_by_places_too() -> None:
    crowd = [pod(f"p{i}", "new", 0) for i in range(10)]
    told = room(OLD, node("new"), pod("a", "old"), *crowd).shortage({"old"})
    assert "has 0 pod slots free" in told


def test_a_successor_counts_once() -> None:
    """A pod that is released or ends is not counted beside the one that comes in its place."""
    for gone in ({"released": "ReplicaSet/web-1", "owner": ""}, {"terminating": True}):
        bound = room(OLD, node("new", 400), pod("a", "old", **gone), pod("b", "new"))
        assert not bound.shortage({"old"})
        waits = room(OLD, node("new", 400), pod("a", "old", **gone), pod("b", ""))
        assert not waits.shortage({"old"})
        lost = room(OLD, node("new", 300), pod("a", "old", **gone), pod("b", ""))
        assert "request 400m CPU" in lost.shortage({"old"})


def test_pods_of_others_that_wait_for_a_node_are_no_matter_of_the_move() -> None:
    other = pod("c", "", 9000, owner="ReplicaSet/other-1")
    assert not room(OLD, node("new"), pod("a", "old"), other).shortage({"old"})


def test_what_belongs_to_the_node_or_has_ended_does_not_move() -> None:
    for stays in ({"mirror": True}, {"owner": "DaemonSet/net"}, {"finished": True}):
        assert not room(OLD, node("new", 0), pod("a", "old", **stays)).shortage({"old"})


def test_a_node_that_takes_no_pods_is_no_room() -> None:
    for no in ({"ready": False}, {"unschedulable": True}, {"closed": True}):
        assert room(OLD, node("new", **no), pod("a", "old")).shortage({"old"})


def test_where_a_node_does_not_tell_nothing_is_told() -> None:
    assert not room(OLD, WatchedNode(name="new"), pod("a", "old", 9000)).shortage({"old"})


def test_what_changes_no_sum_is_no_reason_to_look() -> None:
    seen = room(OLD, node("new"), pod("a", "old"))
    assert not seen.apply(Upserted(what="pods", item=pod("a", "old", ready=True)))
    assert not seen.apply(Upserted(what="nodes", item=node("new")))
    assert not seen.apply(
        Upserted(what="budgets", item=WatchedBudget(namespace="a", name="b", allowed=1))
    )
    for matters in ({"terminating": True}, {"finished": True}, {"released": "x/y", "owner": ""}):
        assert room(OLD, pod("a", "old")).apply(
            Upserted(what="pods", item=pod("a", "old", **matters))
        )
    assert seen.apply(Upserted(what="pods", item=pod("a", "new")))
    assert seen.apply(Upserted(what="nodes", item=node("new", ready=False)))


def test_changes_come_to_the_same_as_a_new_list() -> None:
    changed = room(OLD, node("new"), pod("a", "old"), pod("b", "new", 700))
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
def test_what_has_a_placement_is_never_said_to_lack_room(has: list[int], asks: list[int]) -> None:
    """Every placement is tried."""
    fits = any(
        all(
            sum(a for a, to in zip(asks, where, strict=True) if to == i) <= cpu
            for i, cpu in enumerate(has)
        )
        for where in itertools.product(range(len(has)), repeat=len(asks))
    )
    nodes = [node(f"n{i}", cpu) for i, cpu in enumerate(has)]
    told = room(OLD, *nodes, *(pod(f"p{i}", "old", a) for i, a in enumerate(asks))).shortage(
        {"old"}
    )
    assert not (fits and told)
