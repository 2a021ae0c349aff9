"""The actions that repair a control plane component or a kubelet that is down."""

from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.actions.api_server import UpgradeApiServer
from pawl.core.model.actions.controllers import UpgradeController
from pawl.core.model.actions.etcd_member import UpgradeEtcdMember
from pawl.core.model.actions.groups import GroupAction, ReplaceMachine
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name, OptionalVersion, VersionText

FAILED_TOO = "failed-too"
"""The milestone of a repair whose version has not become healthy either."""


class RepairComponent(ComponentAction, frozen=True, kw_only=True, tag="repair-component"):
    """Start a component that is down with the version `target`, without the Kubernetes API.

    If `source` is the same version, the restart only ends the back-off of a crash loop. A component
    that has recovered in the meantime is left unchanged.
    """

    SECONDS = 5.0
    MUST_PERSIST = False
    ON_CONTROL_PLANE = True

    host: Name
    component: Name
    source: VersionText
    target: VersionText
    emulate: OptionalVersion = ""

    def runs(self, state: ClusterState) -> str | None:
        if self.component == "kubelet":
            return state.installed(self.host, "kubelet").running_version or None
        return self._as_upgrade().runs(state)

    def after(self, state: ClusterState) -> ClusterState:
        if self.component == "kubelet":
            versions = {"selected_version": self.target, "running_version": self.target}
            state = edits.installed(state, self.host, "kubelet", state="up", restarts=0, **versions)
            node = state.node_on(self.host)
            return edits.node(state, node.name, kubelet=self.target, ready=True) if node else state
        return self._as_upgrade().after(state)

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return super().installs(state) if self.source != self.target else ()

    def _as_upgrade(self) -> ComponentAction:
        host, source, target, emulate = self.host, self.source, self.target, self.emulate
        if self.component == "etcd":
            return UpgradeEtcdMember(host=host, source=source, target=target)
        if self.component == "kube-apiserver":
            return UpgradeApiServer(host=host, source=source, target=target, emulate=emulate)
        return UpgradeController(
            host=host, component=self.component, source=source, target=target, emulate=emulate
        )


class RepairMachine(GroupAction, frozen=True, kw_only=True, tag="repair-machine"):
    """Replace a machine that is down through its driver alone, because the API is down too.

    Attributes:
        machine: The ID of the old machine.
        disk: Its `Machine.disk`.
        backend: Its name in the API load balancer, if it has one.
        etcd_cluster: The cluster ID of the surviving etcd members.
    """

    SECONDS = 105.0  # As for `ReplaceMachine`.
    ON_CONTROL_PLANE = True
    REMOVES_MACHINE = True

    machine: Name
    host: Name
    disk: str = ""
    backend: str = ""
    etcd_cluster: str = ""

    def after(self, state: ClusterState) -> ClusterState:
        replacement = ReplaceMachine(
            group=self.group,
            role=self.role,
            source=self.source,
            target=self.target,
            machine=self.machine,
            host=self.host,
        )
        return replacement.after(state)
