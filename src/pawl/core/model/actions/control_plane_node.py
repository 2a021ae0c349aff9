"""The action that upgrades a kubeadm control plane node's kubelet and static pods together."""

from functools import reduce

from pawl.core.model.actions.action import Action, all_of
from pawl.core.model.actions.api_server import ApiServerAction, FinalizeApiServer
from pawl.core.model.actions.controllers import UpgradeController
from pawl.core.model.actions.etcd_member import UpgradeEtcdMember
from pawl.core.model.actions.nodes import UpgradeNode
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name


class UpgradeControlPlaneNode(
    UpgradeNode, frozen=True, kw_only=True, tag="upgrade-control-plane-node"
):
    """Drain a control plane node, stop its static pods, upgrade its kubelet, and start the static
    pods again.

    A kubelet of a new minor version restarts all static pods anyway. `changes` are applied during
    that restart at no extra cost: ending the API server's emulation, upgrading the controllers, and
    upgrading the etcd member.
    """

    # Measured with three control planes on two cores: 30 to 42 s on an idle host, and 69 to 85 s on
    # a busy one. The longest had pods to move.
    SECONDS = 57.0
    SECONDS_WITHOUT_DRAIN = 45.0
    API_SERVER_RESTART_SECONDS = 0.0  # Already included in the times above.
    ON_CONTROL_PLANE = True

    host: Name
    changes: tuple[FinalizeApiServer | UpgradeController | UpgradeEtcdMember, ...]

    def is_complete(self, state: ClusterState) -> bool | None:
        return all_of(super().is_complete(state), *(c.is_complete(state) for c in self.changes))

    def after(self, state: ClusterState) -> ClusterState:
        return reduce(lambda s, change: change.after(s), self.changes, super().after(state))

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        others = (install for c in self.changes for install in c.installs(state))
        return (*super().installs(state), *others)

    def is_half_complete(self, state: ClusterState) -> bool:
        """Return whether the node is partly upgraded, which includes a new kubelet that is
        installed while the old one is still running.

        The kubelet would otherwise change its version at its next, unplanned restart.
        """
        is_installed = state.installed(self.host, "kubelet").selected_version == self.target
        return (
            super().is_half_complete(state)
            or (is_installed and self.is_at_target(state) is False)
            or any(not state.installed(self.host, c).up for c in self.restarts)
        )


def included_members(action: Action) -> tuple[UpgradeEtcdMember, ...]:
    """Return the changes of an etcd member that are part of another component's restart."""
    if isinstance(action, UpgradeControlPlaneNode):
        return tuple(c for c in action.changes if isinstance(c, UpgradeEtcdMember))
    return action.members if isinstance(action, ApiServerAction) else ()
