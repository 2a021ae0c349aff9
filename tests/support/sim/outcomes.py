"""Inspects the state of a simulated cluster after a run."""

from collections import Counter

from pawl.simulator.cluster import SimCluster

UPGRADED_VERSIONS = {
    "etcd": {"3.6.14"},
    "kube-apiserver": {"1.37.0"},
    "emulates": {"1.37"},
    "controllers": {"1.37.0"},
    "kubelet": {"1.37.0"},
    "kube-proxy": {"1.37.0"},
}

NONDETERMINISTIC_VERBS = ("evict", "restart", "snapshot")
"""Changes that can differ between runs. Releases and evictions depend on pod placement, and a
snapshot that was not verified before a crash is taken again."""


def count_changes(cluster: SimCluster) -> Counter[tuple[str, str]]:
    return Counter(
        c.identity for c in cluster.world.changes if c.verb not in NONDETERMINISTIC_VERBS
    )


def is_in_service(cluster: SimCluster) -> bool:
    """Return whether all etcd members and API servers run and no backend is drained."""
    cluster.world.advance()
    world = cluster.world
    parts = [(h, c) for h in world.hosts for c in ("etcd", "kube-apiserver")]
    up = all(world.runs(h, c) for h, c in parts if c in world.hosts[h].units)
    return up and {b.admin for b in cluster.state().balancer} <= {"ready"}
