"""The indicators for the state in which a run left the cluster.

The description of each indicator is a sentence of the verdict.
"""

from collections.abc import Iterable, Iterator, Sequence
from textwrap import shorten

from pawl.core.model.durations import format_duration
from pawl.core.model.events import (
    AnyEvent,
    CoverageChanged,
    NodesLeftOut,
    ProxyRolloutStalled,
    Quarantined,
    of_type,
    unannounced_changes,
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
MAX_NAMED = 4
"""The number of subjects that one sentence of the verdict names. The report's notes list all."""
MAX_ERROR_LENGTH = 120
_RESULTS = {
    "healthy": ("is still down", "are still down"),
    "unknown": (
        "is still down, and its health before the upgrade is unknown",
        "are still down, and their health before the upgrade is unknown",
    ),
    "recovered": ("recovered after {}", "recovered after at most {}"),
    "removed": ("was replaced or removed after {}", "were replaced or removed after at most {}"),
    "repaired": ("recovered during the preceding repair",) * 2,
    "replaced": tuple(
        f"{verb} replaced or removed during the preceding repair" for verb in ("was", "were")
    ),
    "down": (
        "is still down, as it was before the upgrade",
        "are still down, as they were before the upgrade",
    ),
}
"""The singular and the plural for each result of a recovery, in the order of the verdict."""


def _group_recoveries(records: Iterable[Recovery], start: float) -> list[tuple[list[str], str]]:
    """Return the subjects that were down at the Unix time `start`, with the result they share."""
    groups: dict[str, list[Recovery]] = {result: [] for result in _RESULTS}
    for record in records:
        if record.status == "down":
            groups[record.before_upgrade].append(record)
        elif (record.at or start) < start:
            groups["repaired" if record.status == "recovered" else "replaced"].append(record)
        else:
            groups[record.status].append(record)
    found = []
    for result, group in groups.items():
        if group:
            seconds = max(0.0, *((record.at or start) - start for record in group))
            phrase = _RESULTS[result][len(group) > 1].format(format_duration(seconds))
            found.append(([record.subject for record in group], phrase))
    return found


def recovery_notes(records: Iterable[Recovery], start: float) -> list[str]:
    """Return the complete form of each sentence that the verdict abbreviates."""
    groups = _group_recoveries(records, start)
    return [f"{', '.join(names)} {phrase}." for names, phrase in groups if names[MAX_NAMED:]]


def recovery_indicator(records: Sequence[Recovery], start: float) -> Indicator | None:
    """Return whether a rollback has helped, or None if nothing was down at its start."""
    if not records:
        return None
    groups = _group_recoveries(records, start)
    sentences = [f"{abbreviate(names, MAX_NAMED)} {phrase}" for names, phrase in groups]
    unresolved = sum(record.is_unresolved for record in records)
    return Indicator(
        name="still down",
        value=str(unresolved),
        target="0",
        ok=not unresolved,
        description=". ".join(sentences),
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
        # The error lists every address that pawl has tried.
        if error := shorten(event.coverage.error.rstrip("."), MAX_ERROR_LENGTH, placeholder=" …"):
            yield Indicator(
                name="final application health",
                value="not measured",
                target="measured",
                ok=None,
                description=f"Application health was unreadable when the run ended: {error}",
                is_measured=False,
                is_required=True,
            )


def change_indicators(events: Sequence[AnyEvent]) -> Iterator[Indicator]:
    """Yield an indicator for the unannounced changes that remain, and one for the restored ones."""
    changes = unannounced_changes(events)
    for name, is_restored in (("unannounced changes", False), ("restored changes", True)):
        if subjects := sorted({c.subject for c in changes if c.is_restored == is_restored}):
            title = "Reverted unannounced changes to" if is_restored else "Unannounced changes to"
            yield Indicator(
                name=name,
                value=str(len(subjects)),
                target="any" if is_restored else "0",
                ok=is_restored,
                description=f"{title} {abbreviate(subjects)}",
            )


def change_notes(events: Sequence[AnyEvent]) -> list[str]:
    """Return the diff of each unannounced change."""
    return [
        f"{'Reverted' if change.is_restored else 'Unannounced'} change to {change.subject}: "
        + "; ".join(line.strip() for line in change.diff)
        for change in unannounced_changes(events)
    ]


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
