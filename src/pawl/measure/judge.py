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

from __future__ import annotations

import math
from collections.abc import Sequence

from pawl.measure.curve import curve
from pawl.measure.gates import shown
from pawl.measure.hypothesis import ALPHA, LEAST, Test, adjusted, level, same_minutes, what
from pawl.measure.levels import beyond, compare
from pawl.measure.limits import limit
from pawl.measure.reading import Reading, Verdict
from pawl.measure.series import Sides, pooled
from pawl.measure.trends import trend

Told = tuple[Test, float]
"""A statistical test result and its q-value."""


def judge(sides: Sequence[Sides]) -> tuple[Reading, ...]:
    """Evaluate each comparison and return one result per comparison, in the same order."""
    aligned = [same_minutes(comparison) for comparison in sides]
    tests = [_tests(comparison) for comparison in aligned]
    completed = [t for group_tests in tests for t in group_tests if not t.early]
    q_values = iter(adjusted([t.p for t in completed]))
    results = []
    for comparison, group_tests in zip(aligned, tests, strict=True):
        scored = [(t, next(q_values)) for t in group_tests if not t.early]
        if not comparison.treated:
            results.append(_missing(comparison))
        elif comparison.gate.kind == "limit":
            results.append(limit(comparison))
        elif not scored:
            verdict: Verdict = "absent" if group_tests[0].optional else "inconclusive"
            results.append(_made(comparison, verdict, group_tests[0].early, None))
        else:
            results.append(_reading(comparison, scored))
    return tuple(results)


def _tests(sides: Sides) -> list[Test]:
    if not sides.treated or sides.gate.kind == "limit":
        return []
    return trend(sides) if sides.gate.kind == "trend" else compare(sides)


def _reading(sides: Sides, told: Sequence[Told]) -> Reading:
    significant = [(t, q) for t, q in told if t.beyond and q <= ALPHA]
    if significant:
        # Report the whole group if it failed, otherwise its worst node.
        worst = min(significant, key=lambda tq: (tq[0].subject != "", tq[1]))
        if reason := _was_so(sides, worst[0]):
            return _made(sides, "pass", reason, worst, known=True)
        return _made(sides, "fail", _sentence(sides, worst), worst)
    overall = next((tq for tq in told if not tq[0].subject and tq[0].beyond), told[0])
    message = _sentence(sides, overall)
    if overall[0].beyond:
        message += (
            " This exceeds the threshold but is not significant: more time or nodes are needed."
        )
        return _made(sides, "inconclusive", message, overall)
    return _made(sides, "pass", message, overall)


def _was_so(sides: Sides, test: Test) -> str:
    """Return a message if the same nodes differed as much before the upgrade, otherwise "".

    For example, a slow disk is not caused by the new kubelet. The earlier difference is measured
    against the control at that time, so a period of higher load cannot hide a regression.
    """
    gate, up = sides.gate, test.effect > 0
    affected = {test.subject} if test.subject else {t.subject for t in sides.treated}
    others = {c.subject for c in sides.control}
    past = [v for b in sides.before if b.subject in affected for v in b.values]
    control_past = [v for b in sides.before if b.subject in others for v in b.values]
    if min(len(past), len(control_past)) < LEAST or gate.kind == "trend":
        return ""
    before, base = level(gate, past), level(gate, control_past)
    if not beyond(gate, before - base, base, up):
        return ""
    expected = before / base * test.base if base > 0 else before
    if beyond(gate, test.level - expected, expected, up):
        return ""
    return (
        f"{what(sides)} is {shown(test.level, gate.unit)} vs. {shown(test.base, gate.unit)}, "
        f"and was {shown(before, gate.unit)} vs. {shown(base, gate.unit)} before the upgrade: "
        "not counted as a regression."
    )


def _missing(sides: Sides) -> Reading:
    """Return the result for a metric that has no samples on new nodes.

    The result is inconclusive if old nodes or the baseline have the metric, and absent otherwise.
    """
    if sides.control or sides.before:
        problem = (
            "has data on old nodes but not on new nodes"
            if sides.control
            else "had data before the upgrade but has none now"
        )
        why = f"{what(sides)} {problem}: missing data never counts as a pass."
        return _made(sides, "inconclusive", why, None)
    suffix = ", but it is required" if sides.gate.required else ""
    return _made(sides, "absent", f"{sides.gate.title} has no data in this cluster{suffix}.", None)


_WHERE = {
    "old nodes": "on old nodes",
    "same age": "on old nodes at the same pod age",
    "earlier weeks": "in earlier weeks",
    "none": "before",
}


def _sentence(sides: Sides, told: Told) -> str:
    (test, q), gate = told, sides.gate
    where = f" on {test.subject}" if test.subject else ""
    if not where and sides.against in ("old nodes", "same age"):
        where = " on new nodes"
    current, baseline = shown(test.level, gate.unit), shown(test.base, gate.unit)
    if gate.kind == "trend":
        summary = f"grows by {current} per hour{where}, by {baseline} {_WHERE[sides.against]}"
    else:
        change = f" ({test.effect / test.base:+.0%})" if test.base > 0 else ""
        summary = f"is {current}{where}, {baseline} {_WHERE[sides.against]}{change}"
    return f"{what(sides)} {summary}; q={q:.2g}, {test.counts[0]} and {test.counts[1]} samples."


def _made(
    sides: Sides, verdict: Verdict, why: str, told: Told | None, *, known: bool = False
) -> Reading:
    test, q = told if told else (None, None)
    treated = sides.treated
    if test is not None and test.subject:
        treated = tuple(t for t in treated if t.subject == test.subject)
    return Reading(
        gate=sides.gate.name,
        group=sides.group,
        kind=sides.gate.kind,
        unit=sides.gate.unit,
        verdict=verdict,
        why=why,
        against=sides.against,
        subject=test.subject if test else "",
        treated=test.level if test else None,
        control=test.base if test else None,
        p=test.p if test else None,
        q=q,
        samples=test.counts if test else (0, 0),
        smallest=test.smallest if test and math.isfinite(test.smallest) else None,
        known=known,
        required=sides.gate.required,
        new=curve(pooled("new", treated)) if treated else None,
        old=curve(pooled("old", sides.control)) if sides.control else None,
    )
