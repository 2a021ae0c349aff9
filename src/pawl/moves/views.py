"""A plan of moves as text for a person, and as data."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from pawl.model.durations import duration
from pawl.model.findings import Severity
from pawl.model.plural import counted
from pawl.model.similar_findings import merge_similar
from pawl.moves.moves import MovePlan, WorkloadPlan
from pawl.moves.obstacles import RESOLUTIONS, Obstacle
from pawl.workloads.facts import Workloads

EDGES_SHOWN = 40
COLUMNS = ("tier", "workload", "class", "pods", "moves", "method", "each", "dip", "budget")


def short(key: str) -> str:
    """Return "shop/web" for "shop/Deployment/web", for use beside the kind."""
    namespace, _, rest = key.partition("/")
    return f"{namespace}/{rest.partition('/')[2]}"


def summary(facts: Workloads, made: MovePlan) -> str:
    """Return two sentences: what moves and how long that takes, what limits it and its cost."""
    nodes = sum(len(w.old) for w in made.waves)
    running = sum(w.ready for w in made.workloads)
    first = (
        f"{counted(len(made.workloads), 'workload')} with {counted(running, 'Ready pod')} on "
        f"{counted(len(facts.nodes), 'node')}, dependencies: {len(made.graph.edges)}."
    )
    if not nodes:
        return f"{first} No node is to be replaced, so nothing moves."
    waves = f"{len(made.waves)} waves" if len(made.waves) > 1 else "one wave"
    return (
        f"{first}\nReplacing {counted(nodes, 'node')} moves {counted(len(made.moves), 'pod')}, "
        f"each once, in {waves}: "
        f"about {duration(made.seconds)}; "
        f"at most {made.starts_cap} pods start at a time. "
        f"Missing capacity: {made.dip:.0f} pod-seconds."
    )


def rows(made: MovePlan) -> list[list[str]]:
    """One row a workload, in the order of moving."""
    return [
        [
            str(w.tier),
            short(w.key),
            w.kind if w.kind != "operator" else f"operator: {w.operator.partition('/')[0]}",
            f"{w.ready}/{w.replicas}",
            str(w.moving),
            w.method if w.at_once == 1 or not w.restarts else f"{w.method} ×{w.at_once}",
            f"{w.seconds:.0f} s" if w.restarts else "-",
            f"{w.dip:.0f} pod-s" if w.dip else "-",
            ", ".join(b.partition("/")[2] for b in w.budgets) or "-",
        ]
        for w in made.workloads
    ]


def told(obstacles: Iterable[Obstacle]) -> Iterator[str]:
    """Return the lines on obstacles, each with the plan's way or the remedy; what holds of many
    objects is said once."""
    said = []
    for o in obstacles:
        mark = {Severity.BLOCKER: "x", Severity.WARNING: "!", Severity.INFO: "-"}[o.severity]
        resolved = f"resolved: {RESOLUTIONS[o.resolution]}." if o.resolution else ""
        text = "\n    ".join(filter(None, (o.message, resolved, o.remedy)))
        said.append((f"{mark} PAWL-{o.code} {o.subject}", text))
    for subject, text in merge_similar(said):
        yield from f"{subject} {text}".split("\n")


def edges(made: MovePlan) -> Iterator[str]:
    """Consumer -> provider, how strong, and the best piece of evidence."""
    strongest = sorted(made.graph.edges, key=lambda e: (-e.strength, e.consumer, e.provider))
    for e in strongest[:EDGES_SHOWN]:
        best = e.evidence[0]
        more = f" (+{len(e.evidence) - 1})" if len(e.evidence) > 1 else ""
        yield (
            f"{short(e.consumer)} -> {short(e.provider)}  {e.strength:>3} {best.source}: "
            f"{best.text}{more}"
        )
    if len(strongest) > EDGES_SHOWN:
        yield f"… and {len(strongest) - EDGES_SHOWN} more (-o json shows all)"


def document(facts: Workloads, made: MovePlan) -> dict[str, object]:
    """Return what `pawl workloads` tells programs."""
    return {
        "complete": facts.complete,
        "unread": facts.unread,
        "workloads": made.workloads,
        "dependencies": made.graph.edges,
        "waves": made.waves,
        "moves": made.moves,
        "obstacles": made.obstacles,
        "blocked_forever": len(made.forever),
        "starts_at_once": made.starts_cap,
        "seconds": made.seconds,
        "dip": made.dip,
    }


def cycles(workloads: Sequence[WorkloadPlan]) -> list[tuple[str, ...]]:
    return list(dict.fromkeys(w.cycle for w in workloads if w.cycle))
