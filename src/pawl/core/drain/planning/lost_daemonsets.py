"""Predicts the DaemonSets that will not select the successor of a deleted node."""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.findings import Code, Severity
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plural import abbreviate


def lost_daemonsets(
    facts: Workloads, deleted: Collection[str], *, surge: bool
) -> Iterator[Obstacle]:
    """Yield an obstacle for each DaemonSet that runs on a `deleted` node only because of a manual
    label. With a `surge` it is a warning, because the run checks the successor before the drain."""
    successors = [
        replace(n, labels={k: v for k, v in n.labels.items() if k not in n.manual_labels})
        for n in facts.nodes
        if n.manual_labels and n.name in deleted
    ]
    running = {(p.owner, p.node) for p in facts.pods if p.ready} if successors else set()
    for daemon in (c for c in facts.controllers if c.kind == "DaemonSet"):
        reasons = {
            n.name: why
            for n in successors
            if (daemon.key, n.name) in running
            if (why := node_mismatch(n, daemon.shape, taints=False))
        }
        if reasons:
            yield Obstacle(
                code=Code.MANUAL_NODE_LABEL,
                workload=daemon.key,
                message=f"excludes nodes that {min(reasons.values())}, and runs on "
                f"{abbreviate(sorted(reasons))} only because of a label that was added manually.",
                remedy="Make sure that new machines get the label"
                + ("." if surge else ", then waive this finding."),
                severity=Severity.WARNING if surge else Severity.BLOCKER,
            )
