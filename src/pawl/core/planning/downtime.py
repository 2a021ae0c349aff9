"""Predicts the downtime of pods that cannot move to another node, and so stay down while their node
is upgraded in place."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Step


def with_downtime(
    findings: Iterable[Finding], steps: Sequence[Step], moves: DrainForecast | None
) -> tuple[Finding, ...]:
    """Add the predicted downtime to each finding about a pod that stays down while its node is
    upgraded (PAWL-W121).

    The prediction is the duration of the longest step that drains one of the pod's nodes, plus the
    time that the pod needs to become Ready.
    """

    def annotate(finding: Finding) -> Finding:
        bound = moves.node_bound.get(finding.subject) if moves else None
        if bound is None or finding.code != "PAWL-W121":
            return finding
        drains = [s.seconds for s in steps if s.action.node in bound.nodes]
        downtime = format_duration(max(drains, default=0.0) + bound.restart_seconds)
        return replace(
            finding, message=f"{finding.message} Predicted downtime: {downtime} per drain."
        )

    return tuple(map(annotate, findings))
