"""Compare a plan with completed runs, to show an approver what is new and how long those runs took.

Only plans with the same target are compared. Differences are expressed as step kinds and finding
codes, because object names differ in every cluster.
"""

from collections import Counter
from collections.abc import Sequence

import msgspec

from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.scheduling.predict import wall_seconds, worked_seconds


class CompletedRun(msgspec.Struct, frozen=True, kw_only=True):
    """A completed run on one cluster, with its predicted and actual working time in seconds."""

    cluster: str
    predicted: float
    actual: float


class PlanComparison(msgspec.Struct, frozen=True, kw_only=True):
    """The result of comparing a plan with completed runs.

    Attributes:
        runs: The completed runs that had the same target.
        findings: The findings whose code occurred in none of those runs.
        steps: The step kinds that occurred in none of those runs, with their counts.
    """

    runs: tuple[CompletedRun, ...] = ()
    findings: tuple[Finding, ...] = ()
    steps: tuple[str, ...] = ()


def compare(plan: Plan, others: Sequence[tuple[Plan, RunState]]) -> PlanComparison:
    """Compare a plan with the completed runs in `others` that upgraded to the same target
    versions."""
    comparable = [
        (other, view)
        for other, view in others
        if view.outcome == "done" and other.target == plan.target and other.digest != plan.digest
    ]
    if not comparable:
        return PlanComparison()
    codes = {f.code for other, _ in comparable for f in other.findings}
    kinds = {s.action.kind for other, _ in comparable for s in other.steps}
    new = Counter(s.action.kind for s in plan.steps if s.action.kind not in kinds)
    return PlanComparison(
        runs=tuple(
            CompletedRun(
                cluster=other.cluster,
                predicted=wall_seconds(other.steps),
                actual=worked_seconds(view, view.ended_at or 0.0),
            )
            for other, view in comparable
        ),
        findings=tuple(f for f in plan.findings if f.code not in codes),
        steps=tuple(f"{kind} ({number})" for kind, number in sorted(new.items())),
    )
