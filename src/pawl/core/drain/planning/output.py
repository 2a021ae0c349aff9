"""Formats the plan for moving pods off drained nodes as text or JSON, for
`pawl check workloads`."""

from collections.abc import Iterable, Iterator, Sequence

from pawl.core.drain.planning.move_plan import MovePlan, WorkloadPlan
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Severity
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plural import counted
from pawl.core.model.similar_findings import merge_similar

MAX_EDGES_SHOWN = 40
COLUMNS = (
    "tier", "workload", "class", "pods", "moves", "method", "per pod", "capacity lost", "PDB",
)  # fmt: skip


def short_name(key: str) -> str:
    """Drop the kind from a workload key: "shop/Deployment/web" becomes "shop/web"."""
    namespace, _, rest = key.partition("/")
    return f"{namespace}/{rest.partition('/')[2]}"


def summary(facts: Workloads, move_plan: MovePlan) -> str:
    """Summarize the cluster's workloads, the number of pod moves, their duration and their
    impact."""
    nodes = sum(len(w.old) for w in move_plan.waves)
    running = sum(w.ready for w in move_plan.workloads)
    first = (
        f"{counted(len(move_plan.workloads), 'workload')} with {counted(running, 'Ready pod')} on "
        f"{counted(len(facts.nodes), 'node')}, dependencies: {len(move_plan.graph.edges)}."
    )
    if not nodes:
        return f"{first} No nodes are drained, so no pods move."
    waves = f"{len(move_plan.waves)} waves" if len(move_plan.waves) > 1 else "one wave"
    return (
        f"{first}\nDraining {counted(nodes, 'node')} moves "
        f"{counted(len(move_plan.moves), 'pod')} "
        f"in {waves}. This takes about {format_duration(move_plan.seconds)}, "
        f"with at most {move_plan.max_concurrent_starts} pods starting at a time. "
        f"Capacity lost: {move_plan.lost_pod_seconds:.0f} pod-seconds."
    )


def _describe_kind(workload: WorkloadPlan) -> str:
    if not workload.operator:
        return workload.kind
    operator = f"operator: {workload.operator.partition('/')[0]}"
    return operator if workload.kind == "custom" else f"{workload.kind} ({operator})"


def rows(move_plan: MovePlan) -> list[list[str]]:
    """Return one table row per workload, in the order in which the drains move them."""
    return [
        [
            str(w.tier),
            short_name(w.key),
            _describe_kind(w),
            f"{w.ready}/{w.replicas}",
            str(w.moving),
            w.method
            if w.max_concurrent == 1 or not w.pod_starts
            else f"{w.method} ×{w.max_concurrent}",
            f"{w.seconds:.0f} s" if w.pod_starts else "-",
            f"{w.lost_pod_seconds:.0f} pod-s" if w.lost_pod_seconds else "-",
            ", ".join(b.partition("/")[2] for b in w.budgets) or "-",
        ]
        for w in move_plan.workloads
    ]


def obstacle_lines(obstacles: Iterable[Obstacle]) -> Iterator[str]:
    """Yield lines of text that list the problems that affect a drain, each with how pawl resolves
    it or how the user can fix it.

    Similar obstacles on many objects are merged into one entry.
    """
    entries = []
    for o in obstacles:
        mark = {Severity.BLOCKER: "x", Severity.WARNING: "!", Severity.INFO: "-"}[o.severity]
        entries.append((f"{mark} {o.code} {o.subject}", f"{o.message}\n    {o.remedy}"))
    for subject, text in merge_similar(entries):
        yield from f"{subject} {text}".split("\n")


def dependency_lines(move_plan: MovePlan) -> Iterator[str]:
    """Yield one line of text for each dependency between workloads, with its strength and the
    strongest evidence for it."""
    strongest = sorted(move_plan.graph.edges, key=lambda e: (-e.strength, e.client, e.dependency))
    for e in strongest[:MAX_EDGES_SHOWN]:
        best = e.evidence[0]
        more = f" (+{len(e.evidence) - 1})" if len(e.evidence) > 1 else ""
        yield (
            f"{short_name(e.client)} -> {short_name(e.dependency)}  {e.strength:>3} {best.source}: "
            f"{best.text}{more}"
        )
    if len(strongest) > MAX_EDGES_SHOWN:
        yield f"… and {len(strongest) - MAX_EDGES_SHOWN} more (-o json shows all)"


def document(facts: Workloads, move_plan: MovePlan) -> dict[str, object]:
    """Return the document that `pawl check workloads` prints as JSON or YAML."""
    return {
        "complete": facts.complete,
        "unread": facts.unread,
        "workloads": move_plan.workloads,
        "dependencies": move_plan.graph.edges,
        "waves": move_plan.waves,
        "moves": move_plan.moves,
        "obstacles": move_plan.obstacles,
        "blocked_forever": len(move_plan.permanent_obstacles),
        "max_concurrent_starts": move_plan.max_concurrent_starts,
        "seconds": move_plan.seconds,
        "lost_pod_seconds": move_plan.lost_pod_seconds,
    }


def cycles(workloads: Sequence[WorkloadPlan]) -> list[tuple[str, ...]]:
    """Return the distinct dependency cycles among the workloads."""
    return list(dict.fromkeys(w.cycle for w in workloads if w.cycle))
