"""Determines the component versions that planning is based on."""

from pawl.core.model.commands import suggestion
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller, EtcdMember, Node
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.core.model.version import Version


def version_of(
    component: str, fact: EtcdMember | ApiServer | Controller | Node, state: ClusterState
) -> Version | None:
    """Return a component's version, or None if it is unknown or invalid.

    A running component reports its version. A stopped component counts as the version that it would
    start with.

    Args:
        component: The component's name, such as "kubelet".
        fact: The observed etcd member, API server, controller or node.
        state: The cluster state.
    """
    if isinstance(fact, Node):
        reported = fact.kube_proxy if component == "kube-proxy" else fact.kubelet
    else:
        reported = fact.version
    host = fact.host or getattr(fact, "name", "")
    text = reported or state.installed(host, component).selected_version
    try:
        version = Version.parse(text)
    except ValueError:
        return None
    return None if isinstance(fact, Node) and version.major != 1 else version


def running(state: ClusterState) -> dict[str, tuple[str, ...]]:
    """Return the distinct running versions of each component, oldest first."""
    reported = [
        *(("etcd", m.version) for m in state.members),
        *(("kube-apiserver", a.version) for a in state.api_servers),
        *((c.component, c.version) for c in state.controllers),
        *(("kubelet", n.kubelet) for n in state.nodes),
        *(("kube-proxy", n.kube_proxy) for n in state.nodes),
    ]
    found: dict[str, set[str]] = {}
    for component, version in sorted((c, v) for c, v in reported if v):
        found.setdefault(component, set()).add(version)
    return {c: tuple(sorted(v, key=Version.parse)) for c, v in found.items()}


def skew_remedy(state: ClusterState) -> str:
    """Return the commands that bring all Kubernetes components to the same release."""
    versions = running(state)
    releases = [Version.parse(v) for c in (*CONTROL_PLANE, *WORKER) for v in versions.get(c, ())]
    servers = [Version.parse(v) for v in versions.get("kube-apiserver", ())]
    policy = "See https://kubernetes.io/releases/version-skew-policy/."
    if not servers:
        return f"Resolve it first. {policy}"
    if (newest := max(releases).minor_line) > min(servers).minor_line:
        return suggestion(
            t"Run `pawl rollback --to {min(servers)}` to revert the newer components, or "
            t"finish their upgrade with `pawl upgrade --to {newest}`. {policy}"
        )
    return suggestion(t"Run `pawl upgrade --to {max(servers)}` first. {policy}")
