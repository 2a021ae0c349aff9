"""Finds the evictions that the API server denies, and that nothing in the plan will allow.

Some operators deny an eviction until the node is cordoned or empty, or until a real request makes
them move the pod. No test can show that without a drain, so pawl checks the operator's health.
"""

from collections.abc import Iterator

from pawl.core.drain.inventory.classify import operator_of
from pawl.core.drain.planning.move_plan import MovePlan
from pawl.core.drain.planning.obstacles import BY_OPERATOR, Obstacle
from pawl.core.model.findings import Code
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.text import single_line


def denied_evictions(facts: Workloads, move_plan: MovePlan) -> Iterator[Obstacle]:
    """Yield a blocker for each workload whose dry-run eviction was denied."""
    for w in move_plan.workloads:
        is_evicted = w.moving and w.method in ("evict", "operator")
        if is_evicted and (denial := facts.eviction_denials.get(w.key)):
            own = (o for o in move_plan.obstacles if o.workload == w.key)
            if not any(o.resolution in BY_OPERATOR for o in own):
                yield Obstacle(
                    code=Code.EVICTION_DENIED,
                    workload=w.key,
                    message="cannot be drained, because the API server denied a dry run of its "
                    f"eviction: {single_line(denial).rstrip('.')}.",
                )


def stalled_operators(facts: Workloads, move_plan: MovePlan) -> Iterator[Obstacle]:
    """Yield a blocker for each degraded workload whose operator has to allow an eviction.

    Rook, for example, blocks the drains of all other hosts for as long as one OSD is down.
    """
    owners = {c.key: (c.namespace, operator_of(c)) for c in facts.controllers}
    budgets = {b.key: (b.namespace, b.operator) for b in facts.budgets if b.operator}
    awaited: dict[tuple[str, str], str] = {}
    for o in move_plan.obstacles:
        if o.code == Code.PDB_NEVER_ALLOWS and o.resolution == "retry":
            operator = budgets.get(f"{o.about.namespace}/{o.about.name}", owners[o.workload])
            awaited.setdefault(operator, o.subject)
    for o in move_plan.obstacles:
        if o.code == Code.WORKLOAD_DEGRADED and (budget := awaited.get(owners[o.workload])):
            yield Obstacle(
                code=Code.EVICTION_DENIED,
                workload=o.workload,
                message=f"{o.message} The operator of {owners[o.workload][1]} may therefore never "
                f"relax {budget}, and the drain would not complete.",
                remedy="Repair or remove the workload.",
            )
