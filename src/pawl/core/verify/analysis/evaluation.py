"""Evaluate metric checks. Live runs, backtests and benchmarks all use this pure code.

A comparison fails only if all of these conditions hold:

1. A Mann-Whitney test, over blocks of samples long enough to be independent, is significant.
2. The difference is larger than the variation between identical nodes (`node_variance`). The larger
of the two p-values is used.
3. The result is still significant after the Benjamini-Hochberg correction for multiple tests.
4. The effect exceeds both the relative and the absolute threshold of the check.

Each new node is also tested separately, so that averaging does not hide a single bad node.

A comparison passes if the effect is within the thresholds. It is inconclusive if there are too few
samples, if there is no control, or if the effect exceeds the thresholds but is not significant. A
problem that existed before the upgrade is marked `known` and fails only if it gets worse.
"""

import math
from collections.abc import Sequence

from msgspec.structs import replace

from pawl.core.model.verification import MetricResult, Verdict
from pawl.core.verify.analysis.checks import format_value
from pawl.core.verify.analysis.curve import downsample
from pawl.core.verify.analysis.hypothesis import (
    ALPHA,
    MIN_SAMPLES,
    HypothesisResult,
    aggregate,
    align_control,
    benjamini_hochberg,
    check_label,
)
from pawl.core.verify.analysis.levels import compare, exceeds_thresholds
from pawl.core.verify.analysis.limits import evaluate_limit
from pawl.core.verify.analysis.series import MetricComparison, pooled
from pawl.core.verify.analysis.trends import trend

AdjustedTest = tuple[HypothesisResult, float]
"""A statistical test result and its q-value."""


def evaluate_checks(comparisons: Sequence[MetricComparison]) -> tuple[MetricResult, ...]:
    """Evaluate the data collected for each metric check, which compares new nodes with a control
    group, and return one result per input in the same order."""
    aligned = [align_control(comparison) for comparison in comparisons]
    tests = [_tests(comparison) for comparison in aligned]
    completed = [t for group_tests in tests for t in group_tests if not t.skip_reason]
    q_values = iter(benjamini_hochberg([t.p for t in completed]))
    results = []
    for comparison, group_tests in zip(aligned, tests, strict=True):
        scored = [(t, next(q_values)) for t in group_tests if not t.skip_reason]
        if not comparison.treatment:
            results.append(_missing_data_result(comparison))
        elif comparison.check.kind == "limit":
            results.append(evaluate_limit(comparison))
        elif not scored:
            verdict: Verdict = "absent" if group_tests[0].optional else "inconclusive"
            results.append(_build_result(comparison, verdict, group_tests[0].skip_reason, None))
        else:
            results.append(_decide(comparison, scored))
    return tuple(results)


def _tests(comparison: MetricComparison) -> list[HypothesisResult]:
    if not comparison.treatment or comparison.check.kind == "limit":
        return []
    return trend(comparison) if comparison.check.kind == "trend" else compare(comparison)


def _decide(comparison: MetricComparison, scored: Sequence[AdjustedTest]) -> MetricResult:
    significant = [(t, q) for t, q in scored if t.exceeds_thresholds and q <= ALPHA]
    if significant:
        # Report the whole group if it failed, otherwise its worst node.
        worst = min(significant, key=lambda tq: (tq[0].subject != "", tq[1]))
        if reason := _preexisting_reason(comparison, worst[0]):
            return _build_result(comparison, "pass", reason, worst, known=True)
        return _build_result(comparison, "fail", _describe(comparison, worst), worst)
    overall = next(
        (tq for tq in scored if not tq[0].subject and tq[0].exceeds_thresholds), scored[0]
    )
    message = _describe(comparison, overall)
    if overall[0].exceeds_thresholds:
        message += (
            " This exceeds the threshold but is not significant: more time or nodes are needed."
        )
        return _build_result(comparison, "inconclusive", message, overall)
    return _build_result(comparison, "pass", message, overall)


def _preexisting_reason(comparison: MetricComparison, test: HypothesisResult) -> str | None:
    """Return a message if a metric already differed as much between the upgraded nodes and the
    control group before the upgrade, otherwise None.

    For example, a slow disk is not caused by the new kubelet. The earlier difference is measured
    against the control at that time, so a period of higher load cannot hide a regression.
    """
    gate, up = comparison.check, test.effect > 0
    affected = {test.subject} if test.subject else {t.subject for t in comparison.treatment}
    others = {c.subject for c in comparison.control}
    past = [v for b in comparison.before if b.subject in affected for v in b.values]
    control_past = [v for b in comparison.before if b.subject in others for v in b.values]
    if min(len(past), len(control_past)) < MIN_SAMPLES or gate.kind == "trend":
        return None
    before, base = aggregate(gate, past), aggregate(gate, control_past)
    if not exceeds_thresholds(gate, before - base, base, up):
        return None
    expected = before / base * test.base if base > 0 else before
    if exceeds_thresholds(gate, test.level - expected, expected, up):
        return None
    return (
        f"{check_label(comparison)} is {format_value(test.level, gate.unit)} vs. "
        f"{format_value(test.base, gate.unit)}, and was {format_value(before, gate.unit)} vs. "
        f"{format_value(base, gate.unit)} before the upgrade, so it is not counted as a "
        "regression."
    )


def _missing_data_result(comparison: MetricComparison) -> MetricResult:
    """Return the result for a metric that has no samples on new nodes.

    The result is inconclusive if old nodes or the baseline have the metric, and absent otherwise.
    """
    if comparison.control or comparison.before:
        problem = (
            "has data on old nodes but not on new nodes"
            if comparison.control
            else "had data before the upgrade but has none now"
        )
        why = f"{check_label(comparison)} {problem}: missing data never counts as a pass."
        return replace(_build_result(comparison, "inconclusive", why, None), has_lost_data=True)
    suffix = ", but it is required" if comparison.check.required else ""
    return _build_result(
        comparison, "absent", f"{comparison.check.title} has no data in this cluster{suffix}.", None
    )


_CONTROL_LABELS = {
    "old nodes": "on old nodes",
    "same age": "on old nodes at the same pod age",
    "earlier weeks": "in earlier weeks",
    "none": "before",
}


def _describe(comparison: MetricComparison, scored: AdjustedTest) -> str:
    (test, q), gate = scored, comparison.check
    where = f" on {test.subject}" if test.subject else ""
    if not where and comparison.control_type in ("old nodes", "same age"):
        where = " on new nodes"
    current, baseline = format_value(test.level, gate.unit), format_value(test.base, gate.unit)
    if gate.kind == "trend":
        summary = (
            f"grows by {current} per hour{where}, by {baseline} "
            f"{_CONTROL_LABELS[comparison.control_type]}"
        )
    else:
        change = f" ({test.effect / test.base:+.0%})" if test.base > 0 else ""
        summary = (
            f"is {current}{where}, {baseline} {_CONTROL_LABELS[comparison.control_type]}{change}"
        )
    return (
        f"{check_label(comparison)} {summary}; q={q:.2g}, {test.counts[0]} and {test.counts[1]} "
        "samples."
    )


def _build_result(
    comparison: MetricComparison,
    verdict: Verdict,
    why: str,
    scored: AdjustedTest | None,
    *,
    known: bool = False,
) -> MetricResult:
    test, q = scored if scored else (None, None)
    treated = comparison.treatment
    if test is not None and test.subject:
        treated = tuple(t for t in treated if t.subject == test.subject)
    return MetricResult(
        check=comparison.check.name,
        group=comparison.group,
        kind=comparison.check.kind,
        unit=comparison.check.unit,
        verdict=verdict,
        why=why,
        control_type=comparison.control_type,
        subject=test.subject if test else "",
        treatment=test.level if test else None,
        control=test.base if test else None,
        p=test.p if test else None,
        q=q,
        samples=test.counts if test else (0, 0),
        min_detectable_change=test.min_detectable_change
        if test and math.isfinite(test.min_detectable_change)
        else None,
        preexisting=known,
        required=comparison.check.required,
        new=downsample(pooled("new", treated)) if treated else None,
        old=downsample(pooled("old", comparison.control)) if comparison.control else None,
    )
