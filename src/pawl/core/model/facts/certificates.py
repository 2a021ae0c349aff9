"""The certificates that `kubeadm certs renew` can renew on a control plane node."""

import posixpath

from msgspec.structs import replace

from pawl.core.model.commands import command
from pawl.core.model.dates import iso_date
from pawl.core.model.facts.cluster import Certificate, ClusterState, Host

_DIRECTORY = "/etc/kubernetes"
DEFAULT_DIRECTORY = f"{_DIRECTORY}/pki"
YEAR = 365 * 86_400.0
"""kubeadm's default certificate validity, in seconds."""


def authorities(directory: str) -> dict[str, str]:
    """Return the CA with which kubeadm signs each of its files, given its certificate directory
    (cmd/kubeadm/app/phases/certs/renewal/manager.go). kubeadm ignores the previous issuer."""
    signed = {
        "ca": ("apiserver", "apiserver-kubelet-client"),
        "front-proxy-ca": ("front-proxy-client",),
        "etcd/ca": ("apiserver-etcd-client", "etcd/server", "etcd/peer", "etcd/healthcheck-client"),
    }
    files = {f"{directory}/{name}.crt": ca for ca, names in signed.items() for name in names}
    # kubeadm reads the cluster's settings with admin.conf, so that file is renewed last.
    for name in ("controller-manager", "scheduler", "super-admin", "admin"):
        files[f"{_DIRECTORY}/{name}.conf"] = "ca"
    return {path: f"{directory}/{ca}.crt" for path, ca in files.items()}


def renewable(host: Host, state: ClusterState) -> tuple[Certificate, ...]:
    """Return the host's renewable certificates, in the order of their renewal. kubeadm refuses to
    renew those of an external etcd."""
    found = {c.where: c for c in host.certificates if c.is_renewable}
    return tuple(
        found[path]
        for path, ca in authorities(directory(host.name, state)).items()
        if path in found and (host.component("etcd").pod or not ca.endswith("/etcd/ca.crt"))
    )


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
    option = "" if found == DEFAULT_DIRECTORY else command(t" --cert-dir={found}")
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
