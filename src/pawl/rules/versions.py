"""Which version of a component counts when steps are planned."""

from __future__ import annotations

from collections.abc import Collection

from pawl.model.facts.cluster import ApiServer, ClusterState, Controller, EtcdMember, Node
from pawl.model.version import Version


def version_of(
    component: str, fact: EtcdMember | ApiServer | Controller | Node, state: ClusterState
) -> Version | None:
    """Return the version that the component reports; of a stopped one, that which a start would
    run; None where neither is known, or what a node says is no release of Kubernetes. `fact` is
    the member, server, controller or node of it.

    Of an etcd member whose machine is being rebuilt it is the version in the machine's image."""
    if isinstance(fact, Node):
        told = fact.kube_proxy if component == "kube-proxy" else fact.kubelet
    else:
        told = fact.version
    host = fact.host or getattr(fact, "name", "")
    text = told or state.installed(host, component).chosen
    if not text and isinstance(fact, EtcdMember) and (machine := state.machine(host)):
        text = machine.versions.get(component, "")
    try:
        version = Version.parse(text)
    except ValueError:
        return None
    return None if isinstance(fact, Node) and version.major != 1 else version


def apart(what: str, runs: Collection[Version], target: Version) -> str:
    """Return why `target` is no goal for components that run these versions: some would go up a
    minor, which has its gates, and some down, which has none. Return "" if it is one."""
    low, high = min(runs), max(runs)
    if low.minor_line == target.minor_line or not low < target < high:
        return ""
    return (
        f"{what} run {low} to {high}, and {target} is between them: choose {high} or newer, so "
        "that none goes back."
    )


def running(state: ClusterState) -> dict[str, tuple[str, ...]]:
    """Return the versions that run of each component, the oldest first."""
    told = [
        *(("etcd", m.version) for m in state.members),
        *(("kube-apiserver", a.version) for a in state.api_servers),
        *((c.component, c.version) for c in state.controllers),
        *(("kubelet", n.kubelet) for n in state.nodes),
        *(("kube-proxy", n.kube_proxy) for n in state.nodes),
    ]
    found: dict[str, set[str]] = {}
    for component, version in sorted((c, v) for c, v in told if v):
        found.setdefault(component, set()).add(version)
    return {c: tuple(sorted(v, key=Version.parse)) for c, v in found.items()}
