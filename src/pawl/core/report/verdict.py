"""The title and the verdict of a report: what the run did, and whether users noticed it."""

from collections.abc import Iterator, Sequence
from textwrap import shorten
from typing import Literal

import msgspec

from pawl.core.model.durations import format_duration
from pawl.core.model.events import AnyEvent, CoverageChanged, of_type, recoveries
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.probe_records import Interval
from pawl.core.planning.render import describe_target
from pawl.core.report.applications import Downtime
from pawl.core.report.incidents import HEALTH_WAIT, Incident, summary
from pawl.core.report.indicators import API_PROBES, Indicator
from pawl.core.report.measured import ProbeResults
from pawl.core.report.redundancy import API_SERVER
from pawl.core.report.tracks import versions_after

Outcome = Literal["done", "failed", "not finished", "waiting"]
Result = Literal["done", "problems", "incomplete", "paused", "aborted", "failed"]
MAX_REASON_LENGTH = 200
"""The number of characters of a run's error that the verdict includes."""


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The overall result of a run, with the indicators that passed, failed or were inconclusive.

    Attributes:
        result: The result that determines the exit code of every command. It is "incomplete" if the
            run has not ended, or if pawl could not verify the cluster afterward. A gap in the
            prober's measurements does not change it.
        ok: Whether the run met every target, or None if that is not known.
        summary: The `lines`, joined by spaces.
        lines: The statements of the verdict, the most important one first.
    """

    result: Result
    ok: bool | None
    summary: str
    lines: tuple[str, ...]
    passed: tuple[str, ...]
    failed: tuple[str, ...]
    unmeasured: tuple[str, ...]

    def text(self) -> str:
        """Return the verdict for a terminal or a log, with one statement on each line."""
        return "\n  - ".join(self.lines)


def describe_kind(plan: Plan) -> str:
    """Return "upgrade", "rollback", "repair" or "maintenance", for use in a message."""
    if plan.is_repair:
        return "repair"
    if plan.is_rollback:
        return "rollback"
    return "upgrade" if plan.releases else "maintenance"


def describe_goal(plan: Plan) -> str:
    """Return the title of a run, which labels rollbacks, partial runs and maintenance."""
    t = plan.target
    products = (("Kubernetes", t.kubernetes), ("etcd", t.etcd))
    goal = " and ".join(f"{name} {version}" for name, version in products if version)
    if not goal:
        return f"{describe_kind(plan)} ({describe_target(plan)})"
    if plan.is_repair:
        return f"repair with {goal}"
    if not plan.is_rollback:
        scope = [*t.only, *t.selection]
        return f"{goal} (only {', '.join(scope)})" if scope else goal
    servers = plan.source.releases.get("kubernetes", "")
    changed = {component for s in plan.steps for component, _, _ in versions_after(s.action)}
    if t.kubernetes not in ("", servers) and API_SERVER not in changed:
        return f"partial rollback to {goal} (the API servers stay at {servers})"
    return f"rollback to {goal}"


def describe_outcome(plan: Plan, outcome: Outcome, why: str, unplanned: Sequence[Incident]) -> str:
    """Return how the run ended and how many incidents it had."""
    why, *details = why.split("\n")  # the incidents contain the log excerpts
    if details and details[0].startswith("  - "):
        why += details[0].removeprefix("  -")
    if unplanned and outcome == "failed":
        why = shorten(why, MAX_REASON_LENGTH, placeholder=" [see the incidents]")
    match outcome:
        case "done":
            detail = f"with {summary(unplanned)}" if unplanned else "without incidents"
            return f"The {describe_kind(plan)} completed {detail}."
        case "waiting":
            ending = f"The run is waiting ({why.rstrip('.') or 'paused'})."
        case "not finished":
            ending = f"The run has not finished. {why}"
        case "failed":
            ending = f"The run stopped: {why.rstrip('.') or 'no reason was recorded'}."
    return f"{ending}\nIt had {summary(unplanned)}." if unplanned else ending


def outage_incidents(rows: Sequence[Downtime]) -> Iterator[Incident]:
    """Yield an incident for each outage that the plan does not account for."""
    for row in rows:
        if row.is_incident and row.at is not None:
            during = f"during {abbreviate(row.steps)}" if row.steps else "between steps"
            detail = f"The outage started {during}, and was {row.result}."
            if row.last_change not in ("", *row.steps):
                detail += f" The last change before it was {row.last_change}."
            yield Incident(
                kind="outage",
                at=row.at,
                until=None if row.is_ongoing else row.at + row.observed,
                subject=row.application,
                detail=detail,
            )


def availability_indicator(
    rows: Sequence[Downtime], events: Sequence[AnyEvent], api_outages: Sequence[Interval]
) -> Indicator:
    """Return the indicator for unannounced outages. Its description is a sentence of the verdict.

    It is inconclusive if pawl never observed the applications, or could not read their status for
    `HEALTH_WAIT` seconds outside the announced `api_outages`.
    """
    records = [event.coverage for event in of_type(events, CoverageChanged)]
    ends = [*(record.since for record in records[1:]), max(event.at for event in events)]
    unknown = sum(
        end - r.since - sum(max(0.0, min(end, o.end) - max(r.since, o.start)) for o in api_outages)
        for r, end in zip(records, ends, strict=False)
        if r.error
    )
    failures = [row for row in rows if row.is_incident]
    is_measured = bool(failures) or any(not record.error for record in records)
    ok: bool | None = None
    if failures:
        ok, description = False, f"Unannounced downtime: {total_downtime(failures)}"
    elif not is_measured:
        description = "Application availability was not measured"
    elif unknown >= HEALTH_WAIT:
        description = f"Application availability is unknown for {format_duration(unknown)}"
    elif announced := [r for r in rows if r.at is not None and r.predicted is not None]:
        ok, description = True, f"Announced downtime: {total_downtime(announced)}"
    else:
        kind = "unexpected" if any(row.at is not None for row in rows) else "application"
        kind = "other" if recoveries(events) else kind
        ok, description = True, f"No {kind} downtime was observed"
    return Indicator(
        name="unannounced outages",
        value=str(len(failures)) if is_measured else "not measured",
        target="0",
        ok=ok,
        description=description,
        is_measured=is_measured,
    )


def total_downtime(rows: Sequence[Downtime]) -> str:
    """List the total observed and predicted downtime of the first few applications."""
    groups: dict[str, list[Downtime]] = {}
    for row in rows:
        groups.setdefault(row.application, []).append(row)
    totals = []
    for name, group in groups.items():
        text = format_observed(group)
        if predicted := sum(row.predicted or 0.0 for row in group):
            text += f", predicted {format_duration(predicted)}"
        totals.append(f"{name} ({text})")
    return abbreviate(totals, limit=2)


def format_observed(rows: Sequence[Downtime]) -> str:
    """Format the total duration of outages, and mark it if it is not exact."""
    text = format_duration(sum(row.observed for row in rows))
    if any(row.is_ongoing for row in rows):
        return f"at least {text}, not recovered"
    return f"at most {text}" if any(row.is_upper_bound for row in rows) else text


def build_verdict(
    outcome: Outcome,
    opening: str,
    figures: Sequence[Indicator],
    measured: ProbeResults | None,
    metric_failure: str = "",
    availability: Sequence[Indicator] = (),
    recovery: Indicator | None = None,
    ended_as: str = "",
) -> Verdict:
    """Return the overall verdict for a run.

    Args:
        outcome: How the run ended.
        opening: The first lines of the verdict, which describe the outcome.
        figures: The evaluated indicators, without `availability`.
        measured: The prober's results, or None if it did not run.
        metric_failure: The failure that a metric check reported, or "". The upgrade may not have
            caused it, but it makes the verdict inconclusive.
        availability: The indicators that each add a sentence to the summary.
        recovery: Whether a rollback has helped. The summary starts with it.
        ended_as: The outcome of the run's last `RunEnded` event.
    """
    sentences = [*opening.split("\n"), *(f"{f.description}." for f in availability)]
    if recovery is not None:
        sentences[:0] = (f"{sentence}." for sentence in recovery.description.split(". "))
        availability = [recovery, *availability]
    ordered = sorted(figures, key=lambda f: not f.data_integrity)
    if worst := [f.description for f in ordered if f.ok is False]:
        sentences.append(f"Targets were missed: {worst[0]}{_more(worst)}.")
    elif measured is None:
        sentences.append("No prober was running, so failed requests were not measured.")
    elif unknown := [f.description for f in figures if f.ok is None]:
        sentences.append(f"Not everything was measured: {unknown[0]}{_more(unknown)}.")
    elif not metric_failure and all(f.ok for f in availability):
        api = [probe for probe in measured.probes if probe.name in API_PROBES]
        failed, sent = sum(p.failed for p in api), sum(p.requests for p in api)
        sentences.append(f"{failed:,} of {sent:,} API requests failed.")
        sentences.append("No etcd test write was lost, and all targets were met.")
    if metric_failure:
        sentences.append(f"A metric check failed: {metric_failure}")
    passed, missed, missing = (
        tuple(f.description for f in (*availability, *figures) if f.ok is result)
        for result in (True, False, None)
    )
    good: bool | None = True
    if outcome == "failed" or missed:
        good = False
    elif outcome != "done" or missing or measured is None or metric_failure:
        good = None
    result: Result = "done"
    if outcome == "failed":
        result = "aborted" if ended_as == "aborted" else "failed"
    elif outcome == "waiting" and ended_as != "interrupted":
        result = "paused"
    elif outcome == "done" and missed:
        result = "problems"
    elif outcome != "done" or any(f.is_problem for f in availability):
        result = "incomplete"
    return Verdict(
        result=result,
        ok=good,
        summary=" ".join(sentences),
        lines=tuple(sentences),
        passed=passed,
        failed=missed,
        unmeasured=missing,
    )


def _more(descriptions: Sequence[str]) -> str:
    return f" (and {counted(len(descriptions) - 1, 'other')})" if descriptions[1:] else ""
