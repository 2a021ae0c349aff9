"""Components that stop together on a kubeadm control plane node with stacked etcd.

The API server uses only the local etcd member, so it cannot serve while that member is down. A
kubelet of a new minor version also restarts every static pod, because a pod's UID is a hash of
fields that change between minor versions (pkg/kubelet/config/common.go, kubernetes#116080).
"""

from pawl.core.model.endpoints import LOOPBACK, host_and_port
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.layout import STATIC_PODS


def is_only_etcd_endpoint(name: str, state: ClusterState) -> bool:
    """Return whether the etcd member on a host is the only entry in the --etcd-servers flag of the
    API server on that host. The result is False while the host is unreachable.

    Stopping the member then also takes that API server out of service.
    """
    in_use = state.installed(name, "kube-apiserver").flags
    endpoints = (flags.value_of(in_use, "--etcd-servers") or "").split(",")
    hosts = {host_and_port(url)[0] for url in endpoints if url}
    return bool(hosts) and hosts <= {*LOOPBACK, *names_of(name, state)}


def names_of(name: str, state: ClusterState) -> set[str]:
    """Return the address and the hostname by which a URL can refer to a host."""
    host = state.host(name)
    return {host.address, host.hostname} - {""} if host else set()


def static_pods_of(host: str, state: ClusterState) -> tuple[str, ...]:
    """Return the static pods of a host in dependency order."""
    return tuple(c for c in STATIC_PODS if state.installed(host, c).pod)
