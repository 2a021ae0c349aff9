"""Finds the DaemonSets that should run on a node but have no Ready pod there.

A node becomes Ready before the DaemonSets for networking, storage, logs and metrics do, sometimes
by minutes. The state of a DaemonSet on other nodes shows whether the node or the DaemonSet is at
fault.
"""

from collections.abc import Collection

from pawl.core.drain.inventory.node_filters import DAEMON_TOLERATIONS, node_mismatch
from pawl.core.model.kube.facts import Controller, FrozenStruct, Workloads


class DaemonSetGap(FrozenStruct, frozen=True, kw_only=True):
    """A DaemonSet that has no Ready pod on a node.

    Attributes:
        daemon: The DaemonSet, as "namespace/name".
        pod: Its pod on the node, or "" if none exists yet.
        why: The waiting reason of that pod's containers.
        others: The number of its pods on other nodes.
        ready: How many of those pods are Ready.
    """

    daemon: str
    node: str
    pod: str = ""
    why: str = ""
    others: int = 0
    ready: int = 0

    @property
    def fails_everywhere(self) -> bool:
        """Whether the DaemonSet has no Ready pod on any other node either, so that waiting for its
        pod on this node is pointless."""
        return self.others > 0 and not self.ready

    @property
    def fails_only_here(self) -> bool:
        """Whether the DaemonSet is Ready on all other nodes, which suggests that the problem lies
        with this node."""
        return self.others > 0 and self.ready == self.others

    def __str__(self) -> str:
        why = f" ({self.why})" if self.why else ""
        problem = f"pod {self.pod} on {self.node} is not Ready{why}" if self.pod else ""
        problem = problem or f"it has no pod on {self.node} yet"
        elsewhere = f"{self.ready} of {self.others} pods on other nodes are Ready"
        return f"DaemonSet {self.daemon}: {problem}; {elsewhere}"


def daemonset_gaps(
    facts: Workloads, node: str, ignored_nodes: Collection[str] = ()
) -> tuple[DaemonSetGap, ...]:
    """Return the DaemonSets that should run on `node` but have no Ready pod there.

    The nodes in `ignored_nodes` are not used for comparison, because they are also new.
    """
    here = next((n for n in facts.nodes if n.name == node), None)
    if here is None:
        return ()
    others = {n.name for n in facts.nodes if n.ready} - {node, *ignored_nodes}
    daemons = [
        c
        for c in facts.controllers
        if c.kind == "DaemonSet" and not node_mismatch(here, c.shape, DAEMON_TOLERATIONS)
    ]
    return tuple(gap for c in daemons if (gap := _gap(facts, c, node, others)))


def _gap(
    facts: Workloads, c: Controller, node: str, others: Collection[str]
) -> DaemonSetGap | None:
    pods = [p for p in facts.pods if p.owner == c.key and not p.finished]
    on_node = [p for p in pods if p.node == node]
    if any(p.ready and not p.terminating for p in on_node):
        return None
    elsewhere = [p for p in pods if p.node in others]
    return DaemonSetGap(
        daemon=f"{c.namespace}/{c.name}",
        node=node,
        pod=on_node[0].key if on_node else "",
        why=on_node[0].waiting if on_node else "",
        others=len(elsewhere),
        ready=sum(p.ready for p in elsewhere),
    )
