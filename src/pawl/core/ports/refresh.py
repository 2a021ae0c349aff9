"""Merges a partial read into the previous cluster state, as `Observer.refresh` specifies.

The live observer and the simulator both call `refresh`, so a step that omits a part gets the same
outdated value in a test as on a real cluster.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState, Controller, Host, Node, Unread
from pawl.core.model.facts.indexed import indexed
from pawl.core.ports.observer import StatePart

MIRROR_PODS = "mirror pods"
_FIELDS: dict[StatePart, tuple[str, ...]] = {
    "machines": ("groups", "progress"),
    "etcd": ("members",),
    "api": ("api_servers",),
    "nodes": ("nodes",),
    "balancer": ("balancer",),
}
"""The fields of `ClusterState` that each part provides."""
_SOURCES: dict[str, StatePart] = {
    "machines": "machines",
    "etcd": "etcd",
    "kube-apiserver": "api",
    "load balancer": "balancer",
    "nodes": "nodes",
    MIRROR_PODS: "nodes",
    "leases in kube-system": "nodes",
}
"""The part that each prefix of an `Unread.source` belongs to. Sources without a part (pods, PDBs,
workloads and webhooks) are read only by `Observer.observe`."""


class Reading(NamedTuple):
    """The result of one partial read.

    Attributes:
        state: The fields of `parts`, the errors of this read, and the hosts with their controllers.
        skipped_hosts: The hosts in `state` that were not read again.
    """

    state: ClusterState
    parts: frozenset[StatePart] = frozenset()
    skipped_hosts: Collection[str] = ()


class Sources(Protocol):
    """The reads of which a refresh consists."""

    async def read_node(self, known: Node) -> Node | None:
        """Read one node, or return None if all nodes must be listed. Raises `PawlError`."""
        ...

    async def read_workers(
        self, state: ClusterState, names: Sequence[str], *, full: bool
    ) -> ClusterState | None:
        """Return a state with only these hosts and their errors, or None if one of them is gone."""
        ...

    async def read_parts(
        self,
        state: ClusterState,
        hosts: Collection[str],
        parts: frozenset[StatePart],
        nodes: Collection[str] | None,
    ) -> Reading:
        """Read these hosts and parts. The result lists all hosts."""
        ...


async def refresh(
    sources: Sources,
    state: ClusterState,
    hosts: Sequence[str],
    parts: frozenset[StatePart],
    nodes: Collection[str] | None,
) -> ClusterState:
    """Return the state with the given hosts, parts and nodes read again. Everything else keeps its
    values and its read errors."""
    is_scoped = bool(hosts or nodes)
    if nodes is not None and "nodes" not in parts:
        updated = await _with_nodes(sources, state, nodes)
        state, nodes = updated or state, None
        parts = parts if updated else parts | {"nodes"}
    if is_scoped and parts <= {"startup"} and all(_is_worker(state, name) for name in hosts):
        names = list(dict.fromkeys(hosts))
        if workers := await sources.read_workers(state, names, full="startup" in parts):
            return _with_workers(state, workers)
    requested = {*hosts, *(n.host for n in state.nodes if n.name in hosts)}
    return _with_parts(state, await sources.read_parts(state, requested, parts, nodes))


async def _with_nodes(
    sources: Sources, state: ClusterState, names: Collection[str]
) -> ClusterState | None:
    """Return the state with these nodes read again, or None if all nodes must be listed."""
    for known in map(state.node, names):
        if known is None:
            return None
        try:
            node = await sources.read_node(known)
        except PawlError as error:  # This has the same result as a failed list.
            unread = (*state.unread, Unread(source="nodes", why=str(error)))
            return replace(state, nodes=(), unread=unread)
        if node is None or any(u.source == "nodes" for u in state.unread):
            return None
        node = replace(node, kube_proxy=known.kube_proxy)
        state = replace(state, nodes=state.node_index.with_item(node))
    return state


def _is_worker(state: ClusterState, name: str) -> bool:
    """Return whether the name is that of a known worker, and not also of another host's node."""
    node = state.node(name)
    return bool(state.host(name)) and state.is_worker(name) and (not node or node.host == name)


def _with_workers(state: ClusterState, fresh: ClusterState) -> ClusterState:
    """Replace some workers, without rebuilding the state of the other hosts and nodes."""
    hosts, nodes = indexed(state, "hosts"), state.node_index
    for host in fresh.hosts:
        hosts = hosts.with_item(host)
        if node := nodes.find("host", host.name):
            nodes = nodes.with_item(*with_proxy_versions([node], [host]))
    sources = {f"host {h.name}" for h in fresh.hosts}
    unread = (*(u for u in state.unread if u.source not in sources), *fresh.unread)
    return replace(state, taken_at=fresh.taken_at, hosts=hosts, nodes=nodes, unread=unread)


def _with_parts(before: ClusterState, reading: Reading) -> ClusterState:
    fresh, parts = reading.state, reading.parts
    values = {name: getattr(fresh, name) for part in parts for name in _FIELDS.get(part, ())}
    state = replace(before, taken_at=fresh.taken_at, hosts=fresh.hosts, **values)
    controllers = fresh.controllers
    if "nodes" not in parts:  # The Leases are read together with the nodes.
        controllers = tuple(_with_known_role(c, before) for c in controllers)
    kept = (u for u in before.unread if is_skipped(u, parts, reading.skipped_hosts))
    state = replace(
        state,
        controllers=controllers,
        nodes=with_proxy_versions(state.nodes, state.hosts),
        unread=(*kept, *fresh.unread),
    )
    return with_missing_nodes_error(state) if "nodes" in parts else state


def with_missing_nodes_error(state: ClusterState) -> ClusterState:
    """Add a read error if the API lists no nodes although a kubelet runs. A plan for such a state
    would omit the nodes, and could not check their version skew."""
    if state.nodes or any(u.source == "nodes" for u in state.unread):
        return state
    for host in state.hosts:
        if "worker" in host.roles and host.component("kubelet").state == "up":
            why = (
                f"the API lists none, although a kubelet runs on {host.name}. Check that the "
                "kubeconfig selects this cluster, and restart any kubelet whose Node was deleted"
            )
            return replace(state, unread=(*state.unread, Unread(source="nodes", why=why)))
    return state


def _with_known_role(controller: Controller, before: ClusterState) -> Controller:
    known = before.controller(controller.component, controller.host)
    return replace(controller, leader=known is not None and known.leader)


def is_skipped(unread: Unread, parts: frozenset[StatePart], skipped_hosts: Collection[str]) -> bool:
    """Return whether a refresh of `parts` does not query the source of this error."""
    if unread.source.startswith("host "):
        return unread.source.removeprefix("host ") in skipped_hosts
    for prefix, part in _SOURCES.items():
        if unread.source.startswith(prefix):
            return part not in parts
    return True


def with_proxy_versions(nodes: Sequence[Node], hosts: Sequence[Host]) -> tuple[Node, ...]:
    """Return the nodes that pawl upgrades, with the kube-proxy version read from their hosts.

    The API does not provide it: Node.status.nodeInfo.kubeProxyVersion is empty since 1.33.
    """
    proxies = {}
    for host in hosts:
        proxy = host.component("kube-proxy")
        if host.ssh or proxy.state:
            proxies[host.name] = proxy.running_version or None
    found = []
    for node in nodes:
        version = proxies.get(node.host, node.kube_proxy)
        if not node.unmanaged_kind:
            found.append(node if version == node.kube_proxy else replace(node, kube_proxy=version))
    return tuple(found)
