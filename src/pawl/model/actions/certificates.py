"""Certificates that kubeadm has made for one control plane."""

from __future__ import annotations

from pawl.model.actions.action import Action
from pawl.model.facts import certificates, edits
from pawl.model.facts.cluster import ClusterState
from pawl.model.names import Name


class RenewCertificates(Action, frozen=True, kw_only=True, tag="renew-certificates"):
    """Have kubeadm renew all certificates of a control plane. Its components take them up when they
    are restarted, which later steps do."""

    SECONDS = 2.0

    host: Name

    def after(self, state: ClusterState) -> ClusterState:
        return edits.host(state, self.host, certificates=certificates.renewed(self.host, state))
