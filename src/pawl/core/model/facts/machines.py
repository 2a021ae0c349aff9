"""Relates the machines of groups to the hosts, nodes and components of a cluster state."""

from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.groups import Group, GroupRole, Machine
from pawl.core.model.version import has_reached, release_prefix

COMPONENTS: dict[GroupRole, str] = {
    "etcd": "etcd",
    "control-plane": "kube-apiserver",
    "worker": "kubelet",
}
"""The component whose version counts as the version of a machine, by role."""


def group_of(state: ClusterState, host: str) -> Group | None:
    """Return the group of a host, even if pawl has deleted its machine and the successor does not
    exist yet. Return None for a host that is upgraded in place."""
    if (found := state.host(host)) and found.group:
        return state.group(found.group)
    names = (p.group for p in state.progress for r in p.replacements if r.machine.name == host)
    return state.group(next(names, ""))


def has_stacked_etcd(state: ClusterState) -> bool:
    """Return whether the machines of the control plane groups also run the etcd members."""
    groups = {group.name for group in state.groups if group.role == "control-plane"}
    return bool(groups) and any(h.group in groups and "etcd" in h.roles for h in state.hosts)


def is_in_group(state: ClusterState, node: Node) -> bool:
    return group_of(state, node.host or node.name) is not None


def is_outdated(state: ClusterState, host: str) -> bool:
    """Return whether the host is a machine that was not created from its group's template."""
    group = group_of(state, host)
    machine = group.named(host) if group else None
    return machine is not None and machine.outdated


def running_version(state: ClusterState, role: GroupRole, host: str) -> str:
    """Return the Kubernetes or etcd version that a machine reports, or "" if it reports none."""
    if role == "worker":
        node = state.node_on(host)
        return (node.kubelet if node else "") or ""
    fact = state.member(host) if role == "etcd" else state.api_server(host)
    return (fact.version if fact else "") or ""


def template_version(state: ClusterState, group: Group) -> str:
    """Return the version that the machines from a group's present template run, or "" if none shows
    it. pawl cannot read the version in the template itself."""
    current = [] if group.is_template_unknown else [m for m in group.active if not m.outdated]
    versions = {release_prefix(running_version(state, group.role, m.name)) for m in current} - {""}
    return versions.pop() if len(versions) == 1 else ""


def is_release(version: str, target: str) -> bool:
    """Return whether a reported version is the release `target`, ignoring a vendor's suffix."""
    return target in (version, release_prefix(version))


def remaining(state: ClusterState, group: Group, source: str, target: str) -> list[Machine]:
    """Return the machines that a rollout from version `source` to `target` has yet to replace.

    The running version decides if it changes and is known. Otherwise, the driver decides. The
    version of stacked etcd comes from kubeadm-config, so a machine with another one is outdated.
    """

    def is_old(machine: Machine) -> bool:
        version = running_version(state, group.role, machine.name)
        if source == target or not version:
            return machine.outdated
        return not is_release(version, target) and not has_reached(version, source, target)

    found = []
    for machine in group.active:
        if is_old(machine):
            found.append(machine)
        elif group.role == "control-plane" and has_other_etcd(state, machine.name):
            found.append(replace(machine, outdated=True))
    return found


def stacked_etcd_version(state: ClusterState, host: str) -> str:
    """Return the version of a machine's stacked member, or that of its pod if it is down."""
    if state.member(host) is None:
        return ""
    return running_version(state, "etcd", host) or state.installed(host, "etcd").version


def has_other_etcd(state: ClusterState, host: str) -> bool:
    """Return whether a machine's stacked member has another release than kubeadm-config."""
    tag = state.kubeadm.etcd_tag if state.kubeadm else ""
    version, release = stacked_etcd_version(state, host), release_prefix(tag.removeprefix("v"))
    return bool(version and release) and not is_release(version, release)


def added_machines(state: ClusterState, group: Group) -> list[Machine]:
    """Return the machines that unfinished replacements have added, according to pawl's Lease."""
    for progress in (p for p in state.progress if p.group == group.name and p.replacements):
        others = set(progress.known) - {r.successor for r in progress.replacements}
        return [m for m in group.machines if m.id not in others]
    return []


def size_before_surges(state: ClusterState, group: str) -> int | None:
    """Return a group's size without pawl's unfinished surges, or None if it has none."""
    for progress in state.progress:
        if progress.group == group and any(r.surge for r in progress.replacements):
            return progress.size
    return None


def in_replacement(state: ClusterState) -> set[str]:
    """Return the host and node names of the old and new machines of unfinished replacements."""
    names = {m.name for group in state.groups for m in added_machines(state, group)}
    for progress in state.progress:
        names.update(name for r in progress.replacements for name in (r.machine.name, r.node))
    names.discard("")
    return names | {node.name for node in map(state.node_on, names) if node}
