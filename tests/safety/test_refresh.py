"""A partial read replaces what it has read, and keeps the other values and their errors."""

from collections.abc import Collection, Sequence

import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Node, Unread
from pawl.core.ports.observer import StatePart
from pawl.core.ports.refresh import Reading, refresh, with_missing_nodes_error, with_proxy_versions
from pawl.simulator.virtual import run_virtual
from support.cluster_states import cluster

SOURCES = ("host cp-1", "host worker-1", "host worker-2", "etcd member list", "pods")
OLD = replace(cluster(), unread=tuple(Unread(source=name, why="earlier") for name in SOURCES))
NEW = replace(cluster(kubernetes="1.36.1", etcd="3.5.34"), taken_at=OLD.taken_at + 1)
NEW = replace(NEW, controllers=tuple(replace(c, leader=not c.leader) for c in NEW.controllers))


class Sources:
    """Returns the values of `NEW`, and records each read. `node` is the result for one node."""

    def __init__(
        self, node: Node | Exception | None = NEW.nodes[0], *, has_workers: bool = True
    ) -> None:
        self._node, self._has_workers = node, has_workers
        self.fresh = NEW
        self.reads: list[tuple[object, ...]] = []

    def refresh(
        self,
        *hosts: str,
        parts: Collection[StatePart] = (),
        nodes: list[str] | None = None,
        state: ClusterState = OLD,
    ) -> ClusterState:
        return run_virtual(refresh(self, state, hosts, frozenset(parts), nodes))

    async def read_node(self, known: Node) -> Node | None:
        self.reads.append(("node", known.name))
        if isinstance(self._node, Exception):
            raise self._node
        return self._node

    async def read_workers(
        self, state: ClusterState, names: Sequence[str], *, full: bool
    ) -> ClusterState | None:
        self.reads.append(("workers", list(names), full))
        hosts = tuple(host for host in NEW.hosts if host.name in names)
        return replace(NEW, hosts=hosts) if self._has_workers else None

    async def read_parts(
        self,
        state: ClusterState,
        hosts: Collection[str],
        parts: frozenset[StatePart],
        nodes: Collection[str] | None,
    ) -> Reading:
        self.reads.append(("parts", set(hosts), set(parts), nodes))
        return Reading(self.fresh, parts, {host.name for host in NEW.hosts}.difference(hosts))


def errors(state: ClusterState) -> set[str]:
    return {each.source for each in state.unread}


def test_only_the_requested_parts_and_their_errors_are_replaced() -> None:
    state = Sources().refresh("cp-1", parts=["etcd"])
    assert (state.members, state.api_servers) == (NEW.members, OLD.api_servers)
    assert errors(state) == {"host worker-1", "host worker-2", "pods"}
    assert errors(Sources().refresh(parts=["api"])) == set(SOURCES)


def test_leaders_change_only_if_the_leases_were_read() -> None:
    def leaders(state: ClusterState) -> list[bool]:
        return [each.leader for each in state.controllers]

    assert leaders(Sources().refresh("cp-1")) == leaders(OLD)
    assert leaders(Sources().refresh("cp-1", parts=["nodes"])) == leaders(NEW)
    assert not any(leaders(Sources().refresh("cp-1", state=replace(OLD, controllers=()))))


def test_worker_is_read_without_the_rest_of_the_cluster() -> None:
    sources = Sources()
    state = sources.refresh("worker-1", parts=["startup"])
    assert sources.reads == [("workers", ["worker-1"], True)]
    assert state.host("worker-1") == NEW.host("worker-1")
    assert [node.kube_proxy for node in state.nodes] == ["1.36.1", "1.36.0", "1.36.0"]
    assert errors(state) == set(SOURCES) - {"host worker-1"}
    assert sources.refresh("worker-1", state=replace(OLD, nodes=())).nodes == ()
    assert sources.reads[1:] == [("workers", ["worker-1"], False)]


@pytest.mark.parametrize(
    ("hosts", "parts", "node_name", "expected"),
    [
        ([], [], "worker-2", set()),
        (["worker-1"], ["api"], "worker-2", {"worker-1"}),
        (["worker-1", "cp-1"], [], "worker-2", {"worker-1", "cp-1"}),
        (["node-2"], [], "node-2", {"node-2", "worker-2"}),
        (["worker-3"], [], "worker-3", {"worker-3", "worker-2"}),
    ],
)
def test_anything_but_known_workers_needs_the_general_read(
    hosts: list[str], parts: list[StatePart], node_name: str, expected: set[str]
) -> None:
    sources, state = Sources(), replace(OLD, nodes=(replace(OLD.nodes[1], name=node_name),))
    sources.refresh(*hosts, parts=parts, state=state)
    assert sources.reads == [("parts", expected, set(parts), None)]


def test_worker_that_is_gone_needs_the_general_read() -> None:
    sources = Sources(has_workers=False)
    sources.refresh("worker-1")
    assert sources.reads[-1] == ("parts", {"worker-1"}, set(), None)


def test_named_node_is_read_alone_unless_all_nodes_are_requested() -> None:
    sources = Sources()
    node = sources.refresh(nodes=["worker-1"]).nodes[0]
    assert (node.kubelet, node.kube_proxy) == ("1.36.1", "1.36.0")
    sources.refresh(parts=["nodes"], nodes=["worker-1"])
    assert sources.reads == [
        ("node", "worker-1"),
        ("workers", [], False),
        ("parts", set(), {"nodes"}, ["worker-1"]),
    ]


def test_failed_read_of_a_node_keeps_no_old_node_until_all_are_listed() -> None:
    failed = Sources(Unreachable("timed out")).refresh(nodes=["worker-1"])
    assert (failed.nodes, errors(failed)) == ((), {*SOURCES, "nodes"})
    for sources, name, state in (
        (Sources(), "new", OLD),
        (Sources(None), "worker-1", OLD),
        (Sources(), "worker-1", replace(failed, nodes=OLD.nodes)),
    ):
        assert sources.refresh(nodes=[name], state=state).nodes == NEW.nodes
        assert sources.reads[-1] == ("parts", set(), {"nodes"}, None)


@pytest.mark.parametrize(
    ("ssh", "process", "expected"), [(True, "", None), (False, "", "1.36.0"), (False, "down", None)]
)
def test_version_of_kube_proxy_comes_from_the_host_if_it_was_read(
    ssh: bool, process: str, expected: str | None
) -> None:
    state = edits.installed(OLD, "worker-1", "kube-proxy", state=process, running_version="")
    state = edits.host(state, "worker-1", ssh=ssh)
    assert with_proxy_versions(state.nodes, state.hosts)[0].kube_proxy == expected


def test_nodes_that_pawl_does_not_upgrade_are_omitted() -> None:
    assert with_proxy_versions([replace(OLD.nodes[0], unmanaged_kind="virtual")], OLD.hosts) == ()


def test_empty_list_of_nodes_is_unread_while_a_workers_kubelet_runs() -> None:
    sources, empty = Sources(), replace(OLD, nodes=())
    sources.fresh = replace(NEW, nodes=())
    unread = sources.refresh(parts=["nodes"])
    assert "nodes" in errors(unread)
    assert with_missing_nodes_error(unread) == unread
    assert "nodes" not in errors(sources.refresh(parts=["api"], state=empty))
    assert with_missing_nodes_error(OLD) == OLD

    stopped = replace(cluster(workers=1, control_plane_nodes=True), nodes=())
    stopped = edits.installed(stopped, "worker-1", "kubelet", state="down")
    assert with_missing_nodes_error(stopped) == stopped
