"""Actions that upgrade a controller or kube-proxy on one host. They need no drain."""

from pawl.core.model.actions.action import ComponentAction, all_of
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import effective_controller_minor
from pawl.core.model.names import Name, OptionalVersion, VersionText
from pawl.core.model.version import Minor

CORE_CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
CONTROLLERS = (*CORE_CONTROLLERS, "cloud-controller-manager")


class UpgradeController(ComponentAction, frozen=True, kw_only=True, tag="upgrade-controller"):
    """Upgrade kube-controller-manager or kube-scheduler on one host."""

    SECONDS = 1.5
    ON_CONTROL_PLANE = True

    host: Name
    component: Name
    source: OptionalVersion
    target: VersionText
    emulate: OptionalVersion = ""

    def runs(self, state: ClusterState) -> str | None:
        controller = state.controller(self.component, self.host)
        return controller.version if controller else None

    def is_at_target(self, state: ClusterState) -> bool | None:
        controller = state.controller(self.component, self.host)
        if controller and self.emulate and self.source == self.target:
            # The step only lowers the emulated version, and a later one may lower the binary.
            minor = effective_controller_minor(controller, state)
            return None if minor is None else minor <= Minor.parse(self.emulate)
        return super().is_at_target(state)

    def is_complete(self, state: ClusterState) -> bool | None:
        controller, at_target = (
            state.controller(self.component, self.host),
            self.is_at_target(state),
        )
        if controller is None or at_target is not True:
            return at_target
        return all_of(
            self.has_planned_emulation(effective_controller_minor(controller, state)),
            controller.healthy,
        )

    def during(self, state: ClusterState) -> ClusterState:
        down = {"version": None, "healthy": False, "leader": False}
        state = edits.controller(state, self.component, self.host, **down)
        return edits.stopped(state, self.host, self.component)

    def after(self, state: ClusterState) -> ClusterState:
        state = edits.emulation(state, self.host, self.component, self.emulate)
        up = {"version": self.target, "healthy": True}
        state = edits.controller(state, self.component, self.host, **up)
        return edits.started(state, self.host, self.component, self.target)


class UpgradeKubeProxy(ComponentAction, frozen=True, kw_only=True, tag="upgrade-kube-proxy"):
    """Upgrade kube-proxy on one host."""

    SECONDS = 1.5

    host: Name
    source: OptionalVersion
    target: VersionText

    @property
    def component(self) -> str:
        return "kube-proxy"

    def runs(self, state: ClusterState) -> str | None:
        node = state.node_on(self.host)
        return node.kube_proxy if node else None

    def is_complete(self, state: ClusterState) -> bool | None:
        return self.is_at_target(state)

    def during(self, state: ClusterState) -> ClusterState:
        return edits.stopped(self._with_reported_version(state, None), self.host, self.component)

    def after(self, state: ClusterState) -> ClusterState:
        state = self._with_reported_version(state, self.target)
        return edits.started(state, self.host, self.component, self.target)

    def _with_reported_version(self, state: ClusterState, version: str | None) -> ClusterState:
        node = state.node_on(self.host)
        return edits.node(state, node.name, kube_proxy=version) if node else state
