"""Choose the hosts for a periodic poll, so that its cost does not grow with the cluster."""

from pawl.core.model.facts.cluster import ClusterState, Host

SAMPLED_WORKERS = 10
"""The number of healthy workers in one poll. The Node objects report failures of the others."""


class HostSampler:
    """Rotates through the healthy workers."""

    def __init__(self) -> None:
        self._position = 0

    def next_hosts(self, state: ClusterState) -> set[str]:
        """Return the next few healthy workers, and all hosts that are not healthy workers."""
        healthy = [host.name for host in state.hosts if _is_healthy_worker(host, state)]
        start = self._position % max(1, len(healthy))
        self._position = start + SAMPLED_WORKERS
        skipped = (healthy[start:] + healthy[:start])[SAMPLED_WORKERS:]
        return {host.name for host in state.hosts}.difference(skipped)


def _is_healthy_worker(host: Host, state: ClusterState) -> bool:
    node = state.node_on(host.name)
    if host.roles != ("worker",) or not (host.reachable and node and node.ready):
        return False
    # An unused unit, such as containerd next to CRI-O, is always down.
    is_settled = all(installed.state in ("up", "down", "") for installed in host.installed)
    return is_settled and host.component("kubelet").up
