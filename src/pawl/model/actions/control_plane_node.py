"""A control plane of kubeadm whose kubelet and static pods change in one restart."""

from __future__ import annotations

from functools import reduce

from pawl.model.actions.action import every
from pawl.model.actions.api_server import FinishEmulation
from pawl.model.actions.controllers import SwapController
from pawl.model.actions.etcd_member import SwapEtcdMember
from pawl.model.actions.nodes import SwapNode
from pawl.model.binaries import Place
from pawl.model.facts.cluster import ClusterState
from pawl.model.names import Name


class SwapControlPlaneNode(SwapNode, frozen=True, kw_only=True, tag="swap-control-plane-node"):
    """Empty a control plane, end its static pods, and start each once under the new kubelet.

    `changes` are what they run from then on: the API server as itself, the controllers' new
    versions, another patch release of etcd. A kubelet of another minor starts every static pod anew
    anyway, so these changes cost no restart of their own."""

    # Measured with three control planes on two cores: 69, 69 and 85 s, the last one with two pods
    # to move (docs/kubeadm.md).
    SECONDS = 80.0
    BESIDE_PODS = 68.0
    API_SERVER_RESTARTS = 0.0  # it is part of these
    ON_CONTROL_PLANE = True

    host: Name
    changes: tuple[FinishEmulation | SwapController | SwapEtcdMember, ...]

    @property
    def apart(self) -> tuple[SwapNode | SwapController | SwapEtcdMember, ...]:
        """Return the parts of the kubelet, the controllers and etcd as steps of their own: what
        goes back without the API server."""
        kubelet = SwapNode(
            node=self.node, source=self.source, target=self.target, restarts=self.restarts
        )
        return (kubelet, *(c for c in self.changes if not isinstance(c, FinishEmulation)))

    def reached(self, state: ClusterState) -> bool | None:
        return every(super().reached(state), *(c.reached(state) for c in self.changes))

    def after(self, state: ClusterState) -> ClusterState:
        return reduce(lambda s, change: change.after(s), self.changes, super().after(state))

    def installs(self, state: ClusterState) -> tuple[Place, ...]:
        others = (place for c in self.changes for place in c.installs(state))
        return (*super().installs(state), *others)

    def half_done(self, state: ClusterState) -> bool:
        """Return also True where the old kubelet runs on over the new one's package: its next
        start, whenever that is, would change the version."""
        laid = state.installed(self.host, "kubelet").chosen == self.target
        return (
            super().half_done(state)
            or (laid and self.there(state) is False)
            or any(not state.installed(self.host, c).up for c in self.restarts)
        )
