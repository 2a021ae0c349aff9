"""Nodes: another kubelet in place, or a new machine for each old one."""

from __future__ import annotations

from typing import Literal

from msgspec.structs import replace

from pawl.model.actions.action import Action, AddMachine, Swap, every, places, unread
from pawl.model.binaries import Place
from pawl.model.facts import edits, marks
from pawl.model.facts.cluster import ClusterState, Host, Node
from pawl.model.names import Name, OptionalName, OptionalVersion, VersionText
from pawl.model.version import Minor, arrived

_OUR_CORDON = marks.OWNER_PREFIX + "projected"


class AddNode(AddMachine, frozen=True, kw_only=True, tag="add-node"):
    """A new worker; done when its node is Ready at `target`."""

    SECONDS = 3.5

    def reached(self, state: ClusterState) -> bool | None:
        node = state.node(self.machine)
        if node is None:
            return None if unread(state, "nodes") else False
        return every(node.ready, arrived(node.kubelet, "", self.target))

    def installs(self, state: ClusterState) -> tuple[Place, ...]:
        return places(self.machine, self.target, *_components(state))

    def made(self, state: ClusterState, *, ready: bool) -> ClusterState:
        name, version, components = self.machine, self.target, _components(state)
        proxy = version if "kube-proxy" in components else None
        node = Node(name=name, host=name, kubelet=version, kube_proxy=proxy, ready=ready)
        host = Host(name=name, address="", roles=("worker",), pool=self.pool, reachable=True)
        state = edits.made(state, host, version, components, replaces=self.predecessor_id(state))
        return replace(state, nodes=(*(n for n in state.nodes if n.name != name), node))


def _components(state: ClusterState) -> tuple[str, ...]:
    """Return what runs on each node's host."""
    proxies = any(n.kube_proxy for n in state.nodes)
    return ("kubelet", "kube-proxy") if proxies else ("kubelet",)


class CloseNodes(Action, frozen=True, kw_only=True, tag="close-nodes"):
    """Taint all old nodes NoSchedule with pawl's own taint, so no pod lands on one twice."""

    SECONDS = 0.5

    nodes: tuple[Name, ...]

    def reached(self, state: ClusterState) -> bool | None:
        if unread(state, "nodes"):
            return None
        return all(marks.closed(n) for n in state.nodes if n.name in self.nodes)

    def after(self, state: ClusterState) -> ClusterState:
        for node in state.nodes:
            if node.name in self.nodes and not marks.closed(node):
                state = edits.node(state, node.name, taints=(*node.taints, marks.CLOSED))
        return state


class OpenNodes(Action, frozen=True, kw_only=True, tag="open-nodes"):
    """Take pawl's taints and cordons off these nodes, so that pods may land there again."""

    SECONDS = 0.5

    nodes: tuple[Name, ...]

    def reached(self, state: ClusterState) -> bool | None:
        if unread(state, "nodes"):
            return None
        return not any(marks.touched(n) for n in state.nodes if n.name in self.nodes)

    def after(self, state: ClusterState) -> ClusterState:
        for node in state.nodes:
            if node.name in self.nodes:
                state = edits.node(state, node.name, **marks.taken_off(node))
        return state


class RetireNode(Action, frozen=True, kw_only=True, tag="retire-node"):
    """Cordon, drain by the Eviction API, wait for volumes to detach, remove node and machine. Its
    kubelet is `source`; `successor` has taken its place. A node may have another name than its
    machine, and only the node tells that: it is gone before the machine is."""

    SECONDS = 15.0  # two tiers of pods, each with a successor to wait for and 5 s to stop
    BESIDE_PODS = 1.0
    LASTS = True
    REMOVES_MACHINE = True

    node: Name
    machine: Name
    successor: OptionalName = ""
    source: OptionalVersion = ""

    @property
    def touches(self) -> tuple[str, ...]:
        return (self.machine, self.node)

    def reached(self, state: ClusterState) -> bool | None:
        if unread(state, "nodes", "machines"):
            return None
        return state.node(self.node) is None and state.machine(self.machine) is None

    def during(self, state: ClusterState) -> ClusterState:
        return edits.node(state, self.node, unschedulable=True, cordoned_by=_OUR_CORDON)

    def after(self, state: ClusterState) -> ClusterState:
        state = replace(state, nodes=tuple(n for n in state.nodes if n.name != self.node))
        return edits.gone(state, self.machine)


class SwapNode(Swap, frozen=True, kw_only=True, tag="swap-node"):
    """In place: cordon, drain, switch kubelet, Ready again at `target`, give the cordon back.

    `restarts` are the static pods that the new kubelet starts anew: on a control plane the machine
    leaves the load balancer, and etcd's lead, before. `kubeadm` is what kubeadm of the target is
    asked to write first: "apply" (the cluster's configuration, then this machine's) or "node" (this
    machine's alone); "" where the cluster is not kubeadm's."""

    SECONDS = 12.0
    BESIDE_PODS = 3.0
    # More, where an API server restarts with the kubelet: such steps took 34 and 35 s without pods.
    API_SERVER_RESTARTS = 30.0

    node: Name
    source: OptionalVersion
    target: VersionText
    drain: bool = True
    restarts: tuple[Name, ...] = ()
    kubeadm: Literal["", "apply", "node"] = ""

    @property
    def component(self) -> str:
        return "kubelet"

    @property
    def started_anew(self) -> tuple[str, ...]:
        """Return the pods that the new kubelet starts anew for certain: none within a minor."""
        same = self.source and Minor.parse(self.source) == Minor.parse(self.target)
        return () if same else self.restarts

    def ends_first(self, state: ClusterState) -> tuple[str, ...]:
        """Return the pods that pawl ends before the kubelet changes: API server, then etcd.

        The new kubelet would end both at once. With a single API server, or two etcd members, pawl
        ends none, because that would extend the downtime.
        """
        pods = ("kube-apiserver", "etcd")
        redundant = len(state.api_servers) > 1 and len(state.voters) != 2
        return pods if {*pods} <= {*self.started_anew} and redundant else ()

    def runs(self, state: ClusterState) -> str | None:
        node = state.node(self.node)
        return node.kubelet if node else None

    def on(self, state: ClusterState) -> str:
        node = state.node(self.node)
        return (node.host if node else "") or self.node

    def reached(self, state: ClusterState) -> bool | None:
        node = state.node(self.node)
        if node is None:
            return None
        return every(
            self.there(state),
            node.ready,
            not marks.ours(node),
            "kube-apiserver" not in self.restarts or state.serves(self.on(state)),
        )

    def leaves_balancer(self, state: ClusterState) -> bool:
        return "kube-apiserver" in self.restarts

    @property
    def timed_as(self) -> str:
        return f"{self.kind} with its API server" if self._longer else self.kind

    @property
    def _longer(self) -> float:
        return self.API_SERVER_RESTARTS if "kube-apiserver" in self.restarts else 0.0

    def rolls(self, state: ClusterState) -> float:
        return super().rolls(state) + self._longer

    def during(self, state: ClusterState) -> ClusterState:
        host = self.on(state)
        if "etcd" in self.restarts:
            state = edits.etcd_down(state, host)
        if "kube-apiserver" in self.restarts:
            state = edits.api_server_down(state, host)
        closed = {"ready": False, "unschedulable": True, "cordoned_by": _OUR_CORDON}
        return edits.node(state, self.node, **closed)

    def after(self, state: ClusterState) -> ClusterState:
        node = state.node(self.node)
        if node is None:
            return state
        if marks.ours(node):
            state = edits.node(state, self.node, unschedulable=False, cordoned_by="")
        state = edits.node(state, self.node, kubelet=self.target, ready=True)
        return edits.started(state, self.on(state), "kubelet", self.target)
