"""Describes which nodes are drained, which nodes replace them, and how many at a time."""

import itertools
from collections.abc import Collection, Sequence

import msgspec

from pawl.core.model.facts import cluster, markers
from pawl.core.model.kube.facts import CONTROL_PLANE, HOSTNAME, FrozenStruct, Node, Workloads

_TRANSIENT_TAINTS = (
    "node.kubernetes.io/",
    "node.cloudprovider.kubernetes.io/",
    markers.UPGRADE_TAINT.key,
    markers.DELETION_TAINT.key,
)
"""Prefixes of taints that reflect a node's current state. A new node does not inherit them."""


class Scenario(FrozenStruct, frozen=True, kw_only=True):
    """The nodes to drain and their replacements.

    Attributes:
        old: The nodes to drain, in order.
        new: The replacement for each old node.
        surge: The number of nodes per wave, or 0 for all at once.
        canary: Whether the first wave is a single node.
        in_place: Whether each replacement is the old node itself after its upgrade.
        deleted: The old nodes whose machines are deleted.
        unavailable: The nodes that accept no pods during the whole run.
        replaces_pods: Whether the run replaces any pod, in a drain or in a Kubernetes upgrade.
    """

    old: tuple[str, ...]
    new: tuple[Node, ...]
    surge: int = 0
    canary: bool = False
    in_place: bool = False
    deleted: tuple[str, ...] = ()
    unavailable: frozenset[str] = frozenset()
    replaces_pods: bool = True

    def waves(self) -> list[tuple[int, int]]:
        """Return the (start, end) indexes into the lists of `old` and `new` nodes for each group of
        nodes that are drained together."""
        n = len(self.old)
        size = self.surge or n
        first = 1 if self.canary and n > 1 else min(size, n)
        cuts = [0, first] if n else [0]
        while cuts[-1] < n:
            cuts.append(min(n, cuts[-1] + size))
        return list(itertools.pairwise(cuts))


def replace_all(
    facts: Workloads,
    *,
    version: str = "",
    only: Collection[str] = (),
    surge: int = 0,
    canary: bool = False,
) -> Scenario:
    """Return a scenario that replaces each worker with a node of the same size and labels.

    Nodes that already run `version` are skipped. If `only` is given, only those nodes are replaced.
    """
    old = [
        n
        for n in facts.nodes
        if (n.name in only if only else not any(k in n.labels for k in CONTROL_PLANE))
        and not (version and n.version == version)
    ]
    new = [replacement_node(n, f"{n.name} ({version or 'new'})") for n in old]
    deleted = tuple(n.name for n in old if n.labels.keys().isdisjoint(CONTROL_PLANE))
    return Scenario(
        old=tuple(n.name for n in old), new=tuple(new), surge=surge, canary=canary, deleted=deleted
    )


def upgrade_in_place(facts: Workloads, nodes: Collection[str]) -> Scenario:
    """Return a scenario that drains and uncordons these nodes, one at a time."""
    old = [n for n in facts.nodes if n.name in nodes]
    upgraded = tuple(replacement_node(n, f"{n.name} again") for n in old)
    return Scenario(old=tuple(n.name for n in old), new=upgraded, surge=1, in_place=True)


def is_only_node(name: str, nodes: Sequence[Node | cluster.Node]) -> bool:
    """Return whether a node is the cluster's only node, or the only one that is not reserved for
    the control plane. pawl does not drain such a node, because its pods could run nowhere else."""
    return len(nodes) == 1 or all(
        any(t.key in CONTROL_PLANE and t.effect != "PreferNoSchedule" for t in n.taints)
        != (n.name == name)
        for n in nodes
    )


def replacement_node(node: Node, name: str) -> Node:
    """Return a Ready, schedulable copy of a node under a new name."""
    labels = {k: name if k == HOSTNAME and v == node.name else v for k, v in node.labels.items()}
    return msgspec.structs.replace(
        node,
        name=name,
        labels=labels,
        taints=tuple(t for t in node.taints if not t.key.startswith(_TRANSIENT_TAINTS)),
        unschedulable=False,
        ready=True,
    )
