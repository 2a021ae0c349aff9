"""Actions that upgrade nodes in place."""

from typing import Literal

from pawl.core.model.actions.action import (
    Action,
    ComponentAction,
    all_of,
    is_unread,
)
from pawl.core.model.actions.container_runtime import containerd_change
from pawl.core.model.actions.maintenance import NO_MAINTENANCE, Maintenance
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts import edits, markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name, OptionalName, OptionalVersion, VersionText
from pawl.core.model.version import Minor

_OUR_CORDON = markers.OWNER_PREFIX + "projected"


class UntaintNodes(Action, frozen=True, kw_only=True, tag="uncordon-nodes"):
    """Remove pawl's taints and cordons from these nodes, so that they are schedulable again."""

    SECONDS = 0.5

    nodes: tuple[Name, ...]

    def is_complete(self, state: ClusterState) -> bool | None:
        if is_unread(state, "nodes"):
            return None
        return not any(markers.is_tainted_or_cordoned(n) for n in map(state.node, self.nodes) if n)

    def after(self, state: ClusterState) -> ClusterState:
        for node in map(state.node, self.nodes):
            if node:
                state = edits.node(state, node.name, **markers.fields_without_markers(node))
        return state


class UpgradeNode(ComponentAction, frozen=True, kw_only=True, tag="upgrade-node"):
    """Upgrade a node in place: cordon, drain, upgrade the kubelet, wait for Ready, uncordon.

    Attributes:
        drain: Whether the pods are evicted. If not, the node is only cordoned.
        restarts: The static pods that the new kubelet restarts. On a control plane node, the API
            server first leaves the load balancer and etcd leadership is moved.
        kubeadm: "node" if the kubelet's files first get kubeadm's migrations, or "" if they do
            not.
        maintenance: The other work in the same drain. It precedes the kubelet upgrade, because the
            new kubelet may depend on it.
    """

    SECONDS = 22.0
    SECONDS_WITHOUT_DRAIN = 13.0
    # The extra time if an API server restarts too. Such steps took 34 and 35 s without pods.
    API_SERVER_RESTART_SECONDS = 30.0

    node: Name
    source: OptionalVersion
    target: VersionText
    drain: bool = True
    restarts: tuple[Name, ...] = ()
    kubeadm: Literal["", "node"] = ""
    maintenance: Maintenance = NO_MAINTENANCE

    @property
    def component(self) -> str:
        return "kubelet"

    @property
    def restarted_pods(self) -> tuple[str, ...]:
        """Return the static pods that are restarted as a side effect of upgrading the node's
        kubelet. A patch upgrade of the kubelet restarts none."""
        same = self.source and Minor.parse(self.source) == Minor.parse(self.target)
        return () if same else self.restarts

    def pods_to_stop_first(self, state: ClusterState) -> tuple[str, ...]:
        """Return the static pods that pawl stops in dependency order before upgrading the kubelet.

        The new kubelet would otherwise stop the API server and etcd at once, and no Lease would be
        released. With a single API server or two stacked members, a stop would extend the downtime.
        """
        pods = self.restarted_pods
        redundant = len(state.api_servers) > 1 and ("etcd" not in pods or len(state.voters) != 2)
        return pods if "kube-apiserver" in pods and redundant else ()

    def runs(self, state: ClusterState) -> str | None:
        node = state.node(self.node)
        return node.kubelet if node else None

    def reports_other_version(self, state: ClusterState) -> bool:
        """Return whether the kubelet reports an unexpected version. This is always False, because
        the Node object shows the old version until the kubelet next updates its status."""
        return False

    def on(self, state: ClusterState) -> str:
        node = state.node(self.node)
        return (node.host if node else "") or self.node

    def is_complete(self, state: ClusterState) -> bool | None:
        node = state.node(self.node)
        if node is None:
            return None
        runtime = containerd_change(self, self.on(state))
        return all_of(
            self.is_at_target(state),
            runtime is None or runtime.is_complete(state),
            node.ready,
            not markers.is_cordoned_by_pawl(node),
            "kube-apiserver" not in self.restarts or state.is_serving(self.on(state)),
        )

    def leaves_balancer(self, state: ClusterState) -> bool:
        return "kube-apiserver" in (*self.restarts, *self.maintenance.components)

    @property
    def timing_key(self) -> str:
        key = f"{self.kind} with its API server" if self._extra_seconds else self.kind
        return f"{key} and maintenance" if self.maintenance else key

    @property
    def _extra_seconds(self) -> float:
        return self.API_SERVER_RESTART_SECONDS if "kube-apiserver" in self.restarts else 0.0

    def rollout_seconds(self, state: ClusterState) -> float:
        return super().rollout_seconds(state) + self._extra_seconds + self.maintenance.seconds

    def during(self, state: ClusterState) -> ClusterState:
        host = self.on(state)
        state = self.maintenance.during(state, host)
        if "etcd" in self.restarts:
            state = edits.etcd_down(state, host)
        if "kube-apiserver" in self.restarts:
            state = edits.api_server_down(state, host)
        cordoned = {"ready": False, "unschedulable": True, "cordoned_by": _OUR_CORDON}
        return edits.node(state, self.node, **cordoned)

    def after(self, state: ClusterState) -> ClusterState:
        node = state.node(self.node)
        if node is None:
            return state
        if markers.is_cordoned_by_pawl(node):
            state = edits.node(state, self.node, unschedulable=False, cordoned_by="")
        state = edits.node(_with_runtime(self, state), self.node, kubelet=self.target, ready=True)
        return edits.started(state, self.on(state), "kubelet", self.target)

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return (*super().installs(state), *_runtime_releases(self, state))


class MaintainNode(Action, frozen=True, kw_only=True, tag="maintain-node"):
    """Drain a node, perform its maintenance, and uncordon it. The kubelet version does not change.

    `node` is "" if nothing is drained, because the host runs no kubelet or only its control plane
    components restart. The cluster does not show whether hooks have run, so the journal decides
    whether the step is complete.
    """

    SECONDS = UpgradeNode.SECONDS
    SECONDS_WITHOUT_DRAIN = UpgradeNode.SECONDS_WITHOUT_DRAIN

    host: Name
    node: OptionalName
    maintenance: Maintenance
    drain: bool = True

    def on(self, state: ClusterState) -> str:
        return self.host

    def leaves_balancer(self, state: ClusterState) -> bool:
        return "kube-apiserver" in self.maintenance.components

    def rollout_seconds(self, state: ClusterState) -> float:
        return self.maintenance.seconds

    def during(self, state: ClusterState) -> ClusterState:
        state = self.maintenance.during(state, self.host)
        if not self.node:
            return state
        cordoned = {"ready": False, "unschedulable": True, "cordoned_by": _OUR_CORDON}
        return edits.node(state, self.node, **cordoned)

    def after(self, state: ClusterState) -> ClusterState:
        node = state.node(self.node)
        if node is not None and markers.is_cordoned_by_pawl(node):
            state = edits.node(state, self.node, unschedulable=False, cordoned_by="", ready=True)
        return _with_runtime(self, state)

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return _runtime_releases(self, state)

    def is_half_complete(self, state: ClusterState) -> bool:
        needed = (*self.maintenance.components, *(("kubelet",) if self.node else ()))
        return any(not state.installed(self.host, name).up for name in needed)


NodeAction = UpgradeNode | MaintainNode
"""The actions that take a node out of service and return it."""


def _runtime_releases(action: NodeAction, state: ClusterState) -> tuple[HostComponent, ...]:
    change = containerd_change(action, action.on(state))
    return change.installs(state) if change else ()


def _with_runtime(action: NodeAction, state: ClusterState) -> ClusterState:
    change = containerd_change(action, action.on(state))
    return change.after(state) if change else state
