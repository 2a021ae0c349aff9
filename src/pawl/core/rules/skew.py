"""Implements the Kubernetes version skew policy.

The rules come from https://kubernetes.io/releases/version-skew-policy/ and, for emulation,
KEP-4330:

- kube-apiserver: all instances are within one minor version of each other.
- kube-controller-manager, kube-scheduler, cloud-controller-manager: not newer than the oldest API
  server, and at most one minor version older.
- kubelet, kube-proxy: not newer than the oldest API server, and at most three minor versions older
  than the newest (two if the component is older than 1.25).
- kube-proxy: within three minor versions of the kubelet on its node (two before 1.25).

An API server counts as the version that it *emulates*: 1.37.0 with `--emulated-version=1.36` serves
the APIs and features of 1.36. "Oldest" and "newest" cover all API servers, because a load balancer
may route a component to any of them. A kubelet or controller whose kubeconfig points at its local
API server, as kubeadm configures on control plane nodes, is compared only with that server.
The same applies to a control plane machine in a group, whose components all change at once. The
operator accepts that risk with a waiver (finding G008).

The policy ignores patch releases.
"""

from collections.abc import Mapping

from pawl.core.model.actions.controllers import CONTROLLERS, CORE_CONTROLLERS
from pawl.core.model.endpoints import LOOPBACK, host_and_port
from pawl.core.model.facts.cluster import ClusterState, Controller
from pawl.core.model.facts.effective_version import (
    effective_api_server_minor,
    effective_controller_minor,
)
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.layout import WORKER
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.model.version_table import EMULATION_FLOOR, EMULATION_RANGE, WIDE_NODE_SKEW_SINCE

API_SERVER_SPREAD = 1
CONTROLLER_OLDER = 1
NODE_OLDER = 3
NODE_OLDER_BEFORE_1_25 = 2
_CLIENTS = (*WORKER, *CONTROLLERS)


def can_emulate(target: Version, minor: Minor) -> bool:
    """Return whether a Kubernetes binary of version `target` can emulate the minor version
    `minor`."""
    return (
        minor >= EMULATION_FLOOR
        and minor < target.minor_line
        and target.minor_line - minor <= EMULATION_RANGE
    )


def api_range(state: ClusterState) -> tuple[Minor, Minor] | None:
    """Return the minor versions of the oldest and the newest API server, or None if no version is
    known."""
    minors = [
        m for a in state.api_servers if (m := effective_api_server_minor(a, state)) is not None
    ]
    return (min(minors), max(minors)) if minors else None


def uses_local_api_server(host: str, component: str, state: ClusterState) -> bool:
    """Return whether the component connects only to the API server on its own host.

    If that server is a static pod, a different port on the same host is assumed to be a load
    balancer.
    """
    facts, server = state.host(host), state.api_server(host)
    if facts is None or server is None:
        return False
    endpoint, port = host_and_port(facts.api_server_urls.get(component, ""))
    name, server_port = host_and_port(server.url)
    if facts.component("kube-apiserver").pod and port != server_port:
        return False
    return endpoint != "" and endpoint in (facts.address, name)


def has_only_local_api_server(host: str, component: str, state: ClusterState) -> bool:
    """Return whether a controller may have no API server other than the one on its own host."""
    urls = found.api_server_urls if (found := state.host(host)) else {}
    return (
        len(state.api_servers) == 1
        or host_and_port(urls.get(component, ""))[0] in LOOPBACK
        or uses_local_api_server(host, component, state)
    )


def dependent_controllers(host: str, state: ClusterState) -> list[str]:
    """Return the controllers that stop working with the API server on their host."""
    return [name for name in CORE_CONTROLLERS if has_only_local_api_server(host, name, state)]


def _local_api_ranges(state: ClusterState) -> dict[tuple[str, str], tuple[Minor, Minor] | None]:
    """For each component that connects only to the API server on its own host, return the range of
    minor versions that this API server serves, keyed by (host, component).

    The range is (oldest, newest), or None while that server does not respond.
    """
    found: dict[tuple[str, str], tuple[Minor, Minor] | None] = {}
    for server in state.api_servers:
        minor, host = effective_api_server_minor(server, state), state.host(server.host)
        is_replaced = host is not None and bool(host.group)
        for component in _CLIENTS if is_replaced else host.api_server_urls if host else ():
            if is_replaced or uses_local_api_server(server.host, component, state):
                found[server.host, component] = (minor, minor) if minor else None
    return found


def max_node_skew(component_minor: Minor) -> int:
    """Return how many minor versions a kubelet or kube-proxy of this version may lag the API
    server."""
    return NODE_OLDER if component_minor >= WIDE_NODE_SKEW_SINCE else NODE_OLDER_BEFORE_1_25


def controller_allowed(minor: Minor, oldest: Minor, newest: Minor) -> bool:
    return minor <= oldest and newest - minor <= CONTROLLER_OLDER


def skew_violations(state: ClusterState, *, grouped: bool = False) -> tuple[str, ...]:
    """Return a message for each violation of the version skew policy.

    Components with an unknown version are skipped, because a separate check reports them. With
    `grouped`, nodes that have the same violation share one message.
    """
    span = api_range(state)
    if span is None:
        return ()
    oldest, newest = span
    local_ranges = _local_api_ranges(state)
    found: list[str] = []
    if newest - oldest > API_SERVER_SPREAD:
        found.append(
            f"API servers span {oldest} to {newest}, but may differ by at most one minor version."
        )
    for controller in state.controllers:
        minor = effective_controller_minor(controller, state)
        reached = local_ranges.get((controller.host, controller.component), span)
        if minor is not None and reached and not controller_allowed(minor, *reached):
            found.append(_controller_sentence(controller, minor, *reached))
    # A large cluster has few distinct versions. Versions that every API server allows are also
    # allowed by a node's local API server, so the nodes rarely have to be checked one by one.
    versions = state.node_index.counts("kubelet", "kube_proxy")
    everywhere = {"kubelet": span, "kube-proxy": span}
    if any(_node_sentences(kubelet, proxy, everywhere) for kubelet, proxy in versions):
        nodes: dict[str, list[str]] = {}
        for node in state.nodes:
            ranges = {c: local_ranges.get((node.host or node.name, c), span) for c in WORKER}
            for sentence in _node_sentences(node.kubelet, node.kube_proxy, ranges):
                nodes.setdefault(sentence, []).append(node.name)
        for sentence, names in nodes.items():
            labels = [abbreviate(names)] if grouped else names
            found.extend(sentence.format(node=label) for label in labels)
    return tuple(found)


def nodes_ahead_of_emulation(state: ClusterState) -> list[str]:
    """Return the nodes whose kubelet is newer than an API server's emulated version, but not newer
    than its binary."""
    ranges = {
        (effective_api_server_minor(a, state), minor_of(a.version or "")) for a in state.api_servers
    }
    emulating = [(low, high) for low, high in ranges if low and high and low < high]
    return [
        node.name
        for node in (state.nodes if emulating else ())
        if (minor := minor_of(node.kubelet or ""))
        and any(low < minor <= high for low, high in emulating)
    ]


def _controller_sentence(c: Controller, minor: Minor, oldest: Minor, newest: Minor) -> str:
    if minor > oldest:
        return f"{c.component} on {c.host} is {minor}, newer than the oldest API server ({oldest})."
    return (
        f"{c.component} on {c.host} is {minor}, more than {CONTROLLER_OLDER} minor version older "
        f"than the newest API server ({newest})."
    )


def _node_sentences(
    kubelet_version: str | None,
    proxy_version: str | None,
    reached: Mapping[str, tuple[Minor, Minor] | None],
) -> tuple[str, ...]:
    """Return the skew violations of a node's kubelet and kube-proxy.

    The messages contain a "{node}" placeholder for the node name. `reached` maps each component to
    the oldest and newest API server version that it may connect to.
    """
    found: list[str] = []
    kubelet = minor_of(kubelet_version) if kubelet_version else None
    proxy = minor_of(proxy_version) if proxy_version else None
    for name, minor in (("kubelet", kubelet), ("kube-proxy", proxy)):
        if minor is None or (span := reached[name]) is None:
            continue
        oldest, newest = span
        if minor > oldest:
            found.append(
                f"{name} of node {{node}} is {minor}, newer than the oldest API server ({oldest})."
            )
        elif minor.major < newest.major or newest - minor > max_node_skew(minor):
            found.append(
                f"{name} of node {{node}} is {minor}, more than {max_node_skew(minor)} minor "
                f"versions older than the newest API server ({newest})."
            )
    if kubelet is not None and proxy is not None:
        lag = max_node_skew(min(kubelet, proxy))
        if kubelet.major != proxy.major or abs(kubelet - proxy) > lag:
            found.append(
                f"kube-proxy ({proxy}) of node {{node}} is more than {lag} minor versions away "
                "from its "
                f"kubelet ({kubelet})."
            )
    return tuple(found)
