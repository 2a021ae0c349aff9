"""Selects the certificates that pawl renews during the upgrade of a kubeadm cluster.

A component loads a new certificate when it restarts. A control plane upgrade restarts the API
server and the controllers anyway, and etcd rereads its files for each new connection
(client/pkg/transport/listener.go), so the renewal needs no extra restart.

Like `kubeadm upgrade`, pawl renews in every upgrade. The exception is a node whose certificates all
last more than another year, because a renewal could shorten them.
"""

from pawl.core.model.facts import certificates
from pawl.core.model.facts.cluster import Certificate, ClusterState, Host
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Version
from pawl.core.rules.versions import version_of

DAY = 86_400.0


def due(host: Host, state: ClusterState, target: Target, config: Config) -> tuple[Certificate, ...]:
    """Return the host's certificates that expire within `policy.limits.certificate_renewal_days`.

    The result is empty unless the host's API server is upgraded. Expired certificates are excluded
    and must be renewed by an operator, because the API may already be down. If the operator
    requested a renewal, all other certificates are due.
    """
    server = state.api_server(host.name)
    if (
        target.renew_certificates
        and server is not None
        and config.layout.supports.certificate_renewal
    ):
        return tuple(c for c in certificates.renewable(host, state) if state.taken_at < c.not_after)
    in_scope = target.kubernetes and (not target.only or "control-plane" in target.only)
    if not config.layout.supports.certificate_renewal or server is None or not in_scope:
        return ()
    current = version_of("kube-apiserver", server, state)
    if current is None or current >= Version.parse(target.kubernetes):
        return ()
    until = state.taken_at + config.policy.limits.certificate_renewal_days * DAY
    return tuple(
        c for c in certificates.renewable(host, state) if state.taken_at < c.not_after < until
    )
