"""The action that renews kubeadm-managed certificates."""

from pawl.core.model.actions.action import Action
from pawl.core.model.facts import certificates, edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name


class RenewCertificates(Action, frozen=True, kw_only=True, tag="renew-certificates"):
    """Let kubeadm renew copies of the certificates that a control plane node's CAs have issued.

    The next step that stops the node's API server installs them.
    """

    SECONDS = 6.0  # Measured: 9 to 15 s on a busy host.

    host: Name

    def after(self, state: ClusterState) -> ClusterState:
        return edits.host(state, self.host, certificates=certificates.renewed(self.host, state))
