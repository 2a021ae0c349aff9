"""The certificates that `kubeadm certs renew` renews on a control plane node.

kubeadm renews the certificates that it has signed, but no CA
(cmd/kubeadm/app/phases/certs/renewal/manager.go). It silently skips the certificates of an external
etcd, and those whose CA key is not on the host.
"""

import posixpath
import shlex

from msgspec.structs import replace

from pawl.core.model.commands import command
from pawl.core.model.dates import iso_date
from pawl.core.model.facts.cluster import Certificate, ClusterState, Host
from pawl.core.model.facts.flags import value_of

_DIRECTORY = "/etc/kubernetes"
DEFAULT_DIRECTORY = f"{_DIRECTORY}/pki"
SIGNED_BY_CLUSTER_CA = frozenset(
    (
        *(f"{_DIRECTORY}/pki/{name}.crt" for name in ("apiserver", "apiserver-kubelet-client")),
        *(f"{_DIRECTORY}/{name}.conf" for name in ("admin", "controller-manager", "scheduler")),
    )
)
"""The files whose certificates are signed by the cluster CA."""
SIGNED_BY_ETCD_CA = frozenset(
    (
        f"{_DIRECTORY}/pki/apiserver-etcd-client.crt",
        *(f"{_DIRECTORY}/pki/etcd/{name}.crt" for name in ("server", "peer", "healthcheck-client")),
    )
)
FRONT_PROXY = f"{_DIRECTORY}/pki/front-proxy-client.crt"
SIGNING_KEY_FLAG = "--cluster-signing-key-file"
"""The controller manager flag that kubeadm leaves empty if the cluster CA's private key is not on
the host (cmd/kubeadm/app/phases/controlplane/manifests.go)."""
YEAR = 365 * 86_400.0
"""kubeadm's default certificate validity, in seconds."""


def renewable(host: Host, state: ClusterState) -> tuple[Certificate, ...]:
    """Return the host's renewable certificates, excluding the CAs embedded in kubeconfig files."""
    authorities = {c.subject for c in host.certificates if c.where.endswith("/ca.crt")}
    files = {FRONT_PROXY}
    if value_of(host.component("kube-controller-manager").flags, SIGNING_KEY_FLAG) != "":
        files |= SIGNED_BY_CLUSTER_CA
    if host.component("etcd").pod:
        files |= SIGNED_BY_ETCD_CA
    used = directory(host.name, state)
    files |= {path.replace(f"{DEFAULT_DIRECTORY}/", f"{used}/") for path in files}
    return tuple(c for c in host.certificates if c.where in files and c.subject not in authorities)


def directory(name: str, state: ClusterState) -> str:
    """Return the `--cert-dir` for `kubeadm certs renew` on a host. That command ignores the
    cluster's `certificatesDir`, which counts here only if the host uses a certificate in it."""
    host = state.host(name)
    for each in host.certificates if host else ():
        parent, file = posixpath.split(each.where)
        if state.kubeadm is None:
            # An expired certificate makes kubeadm-config unreadable. Operators replace the
            # serving certificate with their own, but rarely this one.
            if file == "apiserver-kubelet-client.crt":
                return parent
        elif parent and parent == state.kubeadm.certificates.rstrip("/"):
            return parent
    return DEFAULT_DIRECTORY


def kubeadm_command(subcommand: str, name: str, state: ClusterState) -> str:
    """Return the `kubeadm certs` command that an operator runs on a host."""
    found = directory(name, state)
    option = "" if found == DEFAULT_DIRECTORY else f" --cert-dir={shlex.quote(found)}"
    return command(t"sudo kubeadm certs {subcommand:raw}{option:raw}")


def next_expiry(state: ClusterState) -> str:
    """Describe the first expiry of a certificate that is not rotated, or return ""."""
    expiries = [
        (c.not_after, host.name, c.where)
        for host in state.hosts
        for c in host.certificates
        if c.expiry != "harmless" and not c.rotated
    ]
    if not expiries:
        return ""
    end, name, where = min(expiries)
    return f"{iso_date(end)} ({where} on {name})"


def renewed(name: str, state: ClusterState) -> tuple[Certificate, ...]:
    """Predict the certificates of a host after kubeadm has renewed them."""
    host = state.host(name)
    if host is None:
        return ()
    old, end = renewable(host, state), state.taken_at + YEAR
    return tuple(replace(c, not_after=end) if c in old else c for c in host.certificates)
