"""Indexes do not change the value of a cluster state, and stay correct through edits."""

import copy
import pickle

import msgspec

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.indexed import Indexed, differences

NODES = (
    Node(name="a", host="host-a", kubelet="1.36.0"),
    Node(name="b", kubelet="1.36.0"),
    Node(name="c", host="host-a", kubelet="1.35.0"),
)


def state() -> ClusterState:
    return ClusterState(cluster="test", taken_at=0.0, nodes=NODES)


def test_a_lookup_changes_neither_equality_nor_encoding() -> None:
    used = state()
    assert used.node("b") == NODES[1]
    assert used == state() == copy.deepcopy(used) == pickle.loads(pickle.dumps(used))
    for order in (None, "sorted"):
        assert msgspec.json.encode(used, order=order) == msgspec.json.encode(state(), order=order)
    assert msgspec.to_builtins(used) == msgspec.to_builtins(state())


def test_node_is_found_by_its_host_or_else_by_its_name() -> None:
    assert state().node_on("host-a") == NODES[0]
    assert state().node_on("b") == NODES[1]
    assert state().node_on("a") is None
    assert state().node_on("") is None


def test_an_edit_updates_the_indexes_of_the_copy_only() -> None:
    before = state()
    assert before.node_index.counts("kubelet") == {"1.36.0": 2, "1.35.0": 1}
    assert before.node_on("host-c") is None
    after = edits.node(before, "c", kubelet="1.36.0", host="host-c")
    assert after.node_index.counts("kubelet") == {"1.36.0": 3}
    assert after.node_on("host-c") == Node(name="c", host="host-c", kubelet="1.36.0")
    assert before.node_index.counts("kubelet") == {"1.36.0": 2, "1.35.0": 1}
    assert before.node("c") == NODES[2]
    assert edits.node(before, "unknown", ready=True) == before


def test_differences_include_added_and_removed_items() -> None:
    assert differences(NODES, Indexed(NODES)) == []
    assert differences(NODES[:2], NODES) == differences(NODES, NODES[:2]) == [NODES[2]]
    assert NODES[0] in differences(NODES, NODES[1:])
