"""Combines the health of single components into statements about the whole control plane."""

from pawl.core.model.facts import machines, stacked
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.rules import health, quorum, skew
from pawl.core.rules.health import API_SERVER, COMPONENTS


def kubelet_keeps_exiting(state: ClusterState, host: str) -> bool:
    """Return whether the host reports a crash loop of its kubelet. This needs no API."""
    has_crashed = state.installed(host, "kubelet").restarts >= health.CRASHES
    return has_crashed and not health.is_stable(state, host, "kubelet")


def has_crashed_kubelet(state: ClusterState, host: str) -> bool:
    """Return whether a node is NotReady, and its kubelet keeps exiting. It then stops no pod."""
    node = state.node_on(host)
    return node is not None and not node.ready and kubelet_keeps_exiting(state, host)


def has_kubelet(state: ClusterState, host: str) -> bool:
    """Return whether the host's kubelet can start and stop static pods.

    systemd restarts kubeadm's kubelet forever, so a crashing one is "starting" and never "failed".
    """
    return state.installed(host, "kubelet").up and not kubelet_keeps_exiting(state, host)


def lacks_kubelet(state: ClusterState, host: str) -> bool:
    """Return whether a static pod on the host is not running, and no kubelet can start it."""
    pods = (state.installed(host, name) for name in COMPONENTS)
    return any(it.pod and it.state != "up" for it in pods) and not has_kubelet(state, host)


def is_machine_down(state: ClusterState, host: str) -> bool:
    """Return whether the etcd member or the API server of a group's machine is down by its own
    fault."""
    if machines.group_of(state, host) is None:
        return False
    if state.member(host) and health.assess(state, host, "etcd").has_failed:
        return True
    if not (state.api_server(host) and health.assess(state, host, API_SERVER).has_failed):
        return False
    # The crash of a stacked member is rarely confirmed, because its kubelet cannot report it.
    is_stacked = state.member(host) is not None and health.has_proven_quorum(state)
    return is_stacked or not lacks_dependency(state, host, API_SERVER)


def is_api_down(state: ClusterState) -> bool:
    """Return whether no client can use the API, so that no pawl process can hold the Lease."""
    if state.has_api:
        return False

    def is_down(host: str, component: str) -> bool:
        return health.assess(state, host, component).status == "down"

    voters = health.with_unlisted_members(state).voters
    if voters and sum(not is_down(m.host, "etcd") for m in voters) < quorum.size(len(voters)):
        return True
    # A server that is new or drained receives no traffic, and has no health check.
    routed = {entry.host for entry in state.balancer if entry.admin == "ready"}
    hosts = [a.host for a in state.api_servers if a.host in routed or not state.balancer]
    return bool(hosts) and all(is_down(host, API_SERVER) for host in hosts)


def lacks_dependency(state: ClusterState, host: str, component: str) -> bool:
    """Return whether the outage of etcd or of an API server explains that of this component."""
    if component == "etcd":
        return False
    if component == API_SERVER:
        state = health.with_unlisted_members(state)
        if stacked.is_only_etcd_endpoint(host, state) and not health.works(state, host, "etcd"):
            return True
        if state.etcd_access:
            return bool(state.voters) and not health.has_proven_quorum(state)
        return any(c.name == "etcd" and not c.ok for a in state.api_servers for c in a.checks)
    if skew.has_only_local_api_server(host, component, state):
        return not health.works(state, host, API_SERVER)
    return not state.has_api


def has_outage(state: ClusterState) -> bool:
    """Return whether any control plane component has failed."""
    return any(each.has_failed for each in health.problems(state))


def failed_hosts(state: ClusterState, component: str) -> list[str]:
    """Return the hosts on which a component has failed, unless another outage explains that."""
    return [
        host
        for host in health.hosts_of(state, component)
        if health.assess(state, host, component).has_failed
        and not lacks_dependency(state, host, component)
    ]
