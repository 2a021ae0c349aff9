"""Evaluate the metric checks that detect new violations of a fixed threshold."""

import statistics
from collections.abc import Sequence

from pawl.core.model.verification import MetricResult, Verdict
from pawl.core.verify.analysis.checks import MetricCheck, format_value
from pawl.core.verify.analysis.curve import downsample
from pawl.core.verify.analysis.hypothesis import check_label
from pawl.core.verify.analysis.series import Line, MetricComparison, pooled

Period = tuple[float, float]
"""A start and an end, as Unix times."""
MIN_CONSECUTIVE_SAMPLES = 2
"""The number of consecutive samples that must violate a metric's threshold for its check to fail. A
single sample may be a measurement glitch."""


def evaluate_limit(comparison: MetricComparison) -> MetricResult:
    """Check a metric against a fixed threshold, and fail on the first new node or time series that
    violates it.

    A violation that also occurred before the upgrade, or also occurs on old nodes, is only
    recorded. It fails the check only if it is worse by more than the check's ratio.
    """
    gate = comparison.check
    known = ""
    for line in comparison.treatment:
        run = _longest_violation(gate, line)
        if run < MIN_CONSECUTIVE_SAMPLES:
            continue
        where = f" on {line.subject}" if gate.by != "cluster" else ""
        sign = "below" if gate.direction == "down" else "above"
        message = (
            f"{check_label(comparison)} is "
            f"{format_value(_worst(gate, line.values), gate.unit)}{where}, {sign} "
            f"{format_value(gate.limit, gate.unit)}, {run} samples in a row"
        )
        reason = _preexisting_reason(gate, line, comparison)
        if not reason:
            return _build_result(comparison, "fail", f"{message}.", line)
        known = known or f"{message}; {reason}, so it is not counted as a regression."
    if comparison.is_recovering:
        why = f"{check_label(comparison)} has not recovered from a planned restart yet."
        return _build_result(comparison, "inconclusive", why, comparison.treatment[0])
    if known:
        return _build_result(comparison, "pass", known, comparison.treatment[0], known=True)
    if all(len(line.values) < MIN_CONSECUTIVE_SAMPLES for line in comparison.treatment):
        why = f"{check_label(comparison)}: {MIN_CONSECUTIVE_SAMPLES} samples are needed."
        return _build_result(comparison, "inconclusive", why, comparison.treatment[0])
    direction = -1 if gate.direction == "down" else 1
    measured = (line for line in comparison.treatment if line.values)
    line = max(measured, key=lambda candidate: direction * _worst(gate, candidate.values))
    at_worst = format_value(_worst(gate, line.values), gate.unit)
    return _build_result(
        comparison, "pass", f"the worst value of {check_label(comparison)} is {at_worst}.", line
    )


def without_violations_during(gate: MetricCheck, line: Line, periods: Sequence[Period]) -> Line:
    """Return a line without the samples that violate the check's limit in one of the periods."""
    kept = [
        (at, value)
        for at, value in zip(line.at, line.values, strict=True)
        if not (gate.violates_limit(value) and any(start <= at < end for start, end in periods))
    ]
    return Line(
        subject=line.subject, at=tuple(t for t, _ in kept), values=tuple(v for _, v in kept)
    )


def _worst(gate: MetricCheck, values: Sequence[float]) -> float:
    return min(values) if gate.direction == "down" else max(values)


def _longest_violation(gate: MetricCheck, line: Line) -> int:
    """Return the largest number of consecutive samples that violate a metric's fixed threshold."""
    longest = run = 0
    for value in line.values:
        run = run + 1 if gate.violates_limit(value) else 0
        longest = max(longest, run)
    return longest


def _preexisting_reason(gate: MetricCheck, line: Line, comparison: MetricComparison) -> str | None:
    """Return why a violation of a metric's fixed threshold is not attributed to the upgrade, or
    None if it is."""
    current = _median_violation(gate, line)
    before = [
        (b, "this also occurred before the upgrade")
        for b in comparison.before
        if b.subject == line.subject or gate.by == "pod"  # pods move between nodes
    ]
    on_controls = [(c, f"this also occurs on {c.subject}") for c in comparison.control]
    for other, message in [*before, *on_controls]:
        if _longest_violation(gate, other) < MIN_CONSECUTIVE_SAMPLES:
            continue
        previous = _median_violation(gate, other)
        worse = (
            current < previous / gate.ratio
            if gate.direction == "down"
            else current > previous * gate.ratio
        )
        if not worse:
            return message
    return None


def _median_violation(gate: MetricCheck, line: Line) -> float:
    """Return the median of the samples that violate a metric's fixed threshold.

    The median of all samples would hide a short violation within an otherwise healthy hour.
    """
    return statistics.median(v for v in line.values if gate.violates_limit(v))


def _build_result(
    comparison: MetricComparison, verdict: Verdict, why: str, line: Line, *, known: bool = False
) -> MetricResult:
    control = pooled("old", comparison.control) if comparison.control else None
    return MetricResult(
        check=comparison.check.name,
        group=comparison.group,
        kind="limit",
        unit=comparison.check.unit,
        verdict=verdict,
        why=why,
        control_type=comparison.control_type,
        subject=line.subject if comparison.check.by != "cluster" else "",
        treatment=statistics.median(line.values) if line.values else None,
        control=statistics.median(control.values) if control and control.values else None,
        samples=(len(line.values), len(control.values) if control else 0),
        preexisting=known,
        required=comparison.check.required,
        limit=comparison.check.limit,
        new=downsample(line),
        old=downsample(control) if control else None,
    )
