"""The indicators for the state in which a run left the cluster.

The description of each indicator is a sentence of the verdict.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from pawl.core.model.durations import format_duration
from pawl.core.model.events import (
    AnyEvent,
    CoverageChanged,
    NodesLeftOut,
    ProxyRolloutStalled,
    Quarantined,
    of_type,
)
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.outages import Recovery
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.verification import Outcome
from pawl.core.report.applications import Downtime
from pawl.core.report.indicators import Indicator
from pawl.core.verify.analysis.pack import not_passed

SKIPPED_NODES = "skipped nodes"
MAX_NAMED = 8
"""The number of recoveries that the verdict names. The report's notes list the others."""


def describe_recoveries(records: Iterable[Recovery], start: float) -> list[str]:
    """Return a sentence for each subject that was down at the Unix time `start`, worst first."""
    sentences, repaired = [], []
    for record in sorted(records, key=lambda r: (not r.is_unresolved, r.status == "down")):
        if record.status == "recovered" and (record.at or start) < start:
            repaired.append(record.subject)
            continue
        if record.status != "down":
            verb = "recovered" if record.status == "recovered" else "was replaced or removed"
            result = f"{verb} after {format_duration(max(0.0, (record.at or start) - start))}"
            if record.at and record.at < start:
                result = f"{verb} during the preceding repair"
        elif record.before_upgrade == "down":
            result = "is still down, as it was before the upgrade"
        elif record.before_upgrade == "unknown":
            result = "is still down, and its health before the upgrade is unknown"
        else:
            result = "is still down"
        sentences.append(f"{record.subject} {result}.")
    if repaired:
        sentences.append(f"{abbreviate(repaired, 4)} recovered during the preceding repair.")
    return sentences


def recovery_indicator(records: Sequence[Recovery], start: float) -> Indicator | None:
    """Return whether a rollback has helped, or None if nothing was down at its start."""
    if not records:
        return None
    sentences = describe_recoveries(records, start)
    if others := len(sentences[MAX_NAMED:]):
        sentences[MAX_NAMED:] = [f"The report's notes list {others} more."]
    unresolved = sum(record.is_unresolved for record in records)
    return Indicator(
        name="still down",
        value=str(unresolved),
        target="0",
        ok=not unresolved,
        description=" ".join(sentences).removesuffix("."),
    )


def skipped_nodes(
    plan: Plan, events: Sequence[AnyEvent], after: ClusterState | None
) -> tuple[str, ...]:
    """Return the nodes that a run did not bring to its target, except those that were deleted."""
    names = {event.node for event in of_type(events, Quarantined)}
    names.update(
        f.subject.removeprefix("node ")
        for f in plan.findings
        if f.code == Code.ROLLBACK_SKIPS_WORKER
    )
    for left_out in of_type(events, NodesLeftOut)[-1:]:
        names.update(left_out.nodes)
    for stalled in of_type(events, ProxyRolloutStalled)[-1:]:
        names.update(stalled.nodes)
    if after is not None and after.nodes:
        names &= {node.name for node in after.nodes}
    return tuple(sorted(names))


def remaining_problems(
    events: Sequence[AnyEvent], skipped: Sequence[str], outages: Sequence[Downtime]
) -> Iterator[Indicator]:
    """Yield an indicator for each kind of problem that remains after a completed run."""
    # The other outages are already reported as incidents.
    ongoing = [row.application for row in outages if row.is_ongoing and not row.is_incident]
    for name, subjects in ((SKIPPED_NODES, skipped), ("unresolved outages", ongoing)):
        if subjects:
            text = f"{name.capitalize()}: {abbreviate(subjects)}"
            yield Indicator(
                name=name, value=str(len(subjects)), target="0", ok=False, description=text
            )
    for event in of_type(events, CoverageChanged)[-1:]:
        if error := event.coverage.error.rstrip("."):
            yield Indicator(
                name="final application health",
                value="not measured",
                target="measured",
                ok=None,
                description=f"Application health was unreadable when the run ended: {error}",
                is_measured=False,
                is_required=True,
            )


def failed_checks(outcomes: Iterable[Outcome]) -> Iterator[Indicator]:
    """Yield an indicator for each post-run check that failed or could not run."""
    for check in not_passed(outcomes):
        yield Indicator(
            name=check.check,
            value=check.verdict,
            target="pass",
            ok=False if check.verdict == "fail" else None,
            description=check.why.rstrip("."),
            is_required=True,
        )
