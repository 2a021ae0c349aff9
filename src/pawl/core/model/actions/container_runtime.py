"""The change of containerd's version, which is part of a node step and never a step of its own."""

from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.layout import CONTAINERD


class UpgradeContainerd(ComponentAction, frozen=True, kw_only=True, tag="upgrade-containerd"):
    """Upgrade or downgrade containerd on one host."""

    host: str
    source: str
    target: str

    @property
    def component(self) -> str:
        return CONTAINERD

    def runs(self, state: ClusterState) -> str | None:
        return state.installed(self.host, CONTAINERD).running_version or None

    def is_complete(self, state: ClusterState) -> bool | None:
        return self.is_at_target(state)

    def after(self, state: ClusterState) -> ClusterState:
        return edits.started(state, self.host, CONTAINERD, self.target)


def containerd_change(action: Action, host: str) -> UpgradeContainerd | None:
    """Return the containerd change in the maintenance of an action on `host`, if it has one."""
    work = action.maintenance
    if not work.containerd:
        return None
    return UpgradeContainerd(host=host, source=work.previous_containerd, target=work.containerd)
