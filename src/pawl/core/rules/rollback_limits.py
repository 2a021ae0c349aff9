"""The limits on the return of API servers to an older minor version.

They can return by one minor version, and not below their minimum compatibility version, which
determines the storage versions (KEP-4330).
"""

from msgspec.structs import replace

from pawl.core.model.facts import flags, machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.rules.canary import canary_host
from pawl.core.rules.rollback_history import damaged_notes, highest_served
from pawl.core.rules.versions import version_of


def api_server_versions(state: ClusterState) -> list[Version]:
    """Return the known version of each API server's binary, whether or not it runs."""
    return [v for a in state.api_servers if (v := version_of("kube-apiserver", a, state))]


def served_minors(state: ClusterState) -> dict[str, Minor]:
    """Return the minor version that each host's API server serves, or would serve once started."""
    found = {}
    for server in state.api_servers:
        if version := version_of("kube-apiserver", server, state):
            started = replace(server, version=str(version))
            found[server.host] = effective_api_server_minor(started, state) or version.minor_line
    return found


def serves_newer(state: ClusterState, minor: Minor) -> bool:
    """Return whether an API server may have stored data in the format of a later minor version."""
    return any(served > minor for served in served_minors(state).values())


def has_served_newer(state: ClusterState, minor: Minor) -> bool:
    """Like `serves_newer`, but also true if the API servers have returned to emulation before the
    kubelets or kubeadm-config, which an upgrade changes only after finalization."""
    if serves_newer(state, minor):
        return True
    if all(version.minor_line <= minor for version in api_server_versions(state)):
        return False
    later = [state.kubeadm_version] if state.kubeadm_version else [n.kubelet for n in state.nodes]
    return any((minor_of(version or "") or minor) > minor for version in later)


def is_canary_stage(state: ClusterState, minor: Minor) -> bool:
    """Return whether only a canary API server has moved past `minor`."""
    served = served_minors(state)
    newer = [host for host in served if served[host] > minor]
    if len(newer) != 1:
        return False
    if machines.group_of(state, newer[0]):  # Its controllers are always as new as itself.
        return len(served) > 1
    return canary_host(state, minor + 1) is not None


def is_finalized(state: ClusterState, minor: Minor) -> bool:
    """Return whether a return to `minor` needs the readiness check."""
    return has_served_newer(state, minor) and not is_canary_stage(state, minor)


def downgrade_blocker(state: ClusterState, minor: Minor) -> str | None:
    """Return why the API servers cannot return to `minor` with their data, or None if they can."""
    binaries = api_server_versions(state)  # The machines of a group report none while down.
    if binaries and not serves_newer(state, minor):
        return None
    if binaries and (newest := max(binaries).minor_line) > minor + 1:
        return (
            f"The API servers run {newest}, and pawl rolls back only one minor version, not to "
            f"{minor}."
        )
    if (highest := highest_served(state)) and highest > minor + 1:
        return (
            f"The cluster has run {highest}, and pawl rolls back only one minor version, not to "
            f"{minor}. The minimum compatibility version is {highest + -1}."
        )
    if damaged := damaged_notes(state):
        return (
            f"The file *.epoch.served on {damaged[0]}, next to `layout.epoch_file`, is unreadable. "
            "Write the highest minor version that the cluster has run into it, and try again."
        )
    for server in state.api_servers:
        in_use = state.installed(server.host, "kube-apiserver").flags
        flag = flags.value_of(in_use, "--min-compatibility-version") or ""
        for floor in map(minor_of, (server.min_compatibility_version or "", flag.split("=")[-1])):
            if floor and floor > minor:
                return (
                    f"etcd contains data whose minimum compatibility version is {floor}, so "
                    f"{minor} may be unable to read it."
                )
    return None
