"""Evaluate limit checks: detect new violations of a fixed threshold."""

from __future__ import annotations

import statistics
from collections.abc import Sequence

from pawl.measure.curve import curve
from pawl.measure.gates import Gate, shown
from pawl.measure.hypothesis import what
from pawl.measure.reading import Reading, Verdict
from pawl.measure.series import Line, Sides, pooled

CONFIRM = 2
"""Consecutive samples that must violate a limit. A single sample may be a measurement glitch."""


def limit(sides: Sides) -> Reading:
    """Evaluate a limit check, failing on the first new node or series that violates the limit.

    A violation that also occurred before the upgrade, or also occurs on old nodes, is only
    recorded. It fails the check only if it is worse by more than the check's ratio.
    """
    gate = sides.gate
    known = ""
    for line in sides.treated:
        run = _longest(gate, line)
        if run < CONFIRM:
            continue
        where = f" on {line.subject}" if gate.by != "cluster" else ""
        sign = "below" if gate.worse == "down" else "above"
        message = (
            f"{what(sides)} is {shown(_worst(gate, line.values), gate.unit)}{where}, {sign} "
            f"{shown(gate.limit, gate.unit)}, {run} samples in a row"
        )
        reason = _excuse(gate, line, sides)
        if not reason:
            return _made(sides, "fail", f"{message}.", line)
        known = known or f"{message}; {reason}: not counted as a regression."
    if known:
        return _made(sides, "pass", known, sides.treated[0], known=True)
    if all(len(line.values) < CONFIRM for line in sides.treated):
        why = f"{what(sides)}: {CONFIRM} samples are needed."
        return _made(sides, "inconclusive", why, sides.treated[0])
    direction = -1 if gate.worse == "down" else 1
    line = max(sides.treated, key=lambda candidate: direction * _worst(gate, candidate.values))
    at_worst = shown(_worst(gate, line.values), gate.unit)
    return _made(sides, "pass", f"the worst value of {what(sides)} is {at_worst}.", line)


def _worst(gate: Gate, values: Sequence[float]) -> float:
    return min(values) if gate.worse == "down" else max(values)


def _longest(gate: Gate, line: Line) -> int:
    """Return the largest number of consecutive samples that violate the limit."""
    longest = run = 0
    for value in line.values:
        run = run + 1 if gate.beyond(value) else 0
        longest = max(longest, run)
    return longest


def _excuse(gate: Gate, line: Line, sides: Sides) -> str:
    """Return why a limit violation is not attributed to the upgrade, or "" if it is."""
    current = _beyond(gate, line)
    before = [
        (b, "this also occurred before the upgrade")
        for b in sides.before
        if b.subject == line.subject or gate.by == "pod"  # pods move between nodes
    ]
    on_controls = [(c, f"this also occurs on {c.subject}") for c in sides.control]
    for other, message in [*before, *on_controls]:
        if _longest(gate, other) < CONFIRM:
            continue
        previous = _beyond(gate, other)
        worse = (
            current < previous / gate.ratio
            if gate.worse == "down"
            else current > previous * gate.ratio
        )
        if not worse:
            return message
    return ""


def _beyond(gate: Gate, line: Line) -> float:
    """Return the median of the samples that violate the limit.

    The median of all samples would hide a short violation within an otherwise healthy hour.
    """
    return statistics.median(v for v in line.values if gate.beyond(v))


def _made(sides: Sides, verdict: Verdict, why: str, line: Line, *, known: bool = False) -> Reading:
    control = pooled("old", sides.control) if sides.control else None
    return Reading(
        gate=sides.gate.name,
        group=sides.group,
        kind="limit",
        unit=sides.gate.unit,
        verdict=verdict,
        why=why,
        against=sides.against,
        subject=line.subject if sides.gate.by != "cluster" else "",
        treated=statistics.median(line.values) if line.values else None,
        control=statistics.median(control.values) if control and control.values else None,
        samples=(len(line.values), len(control.values) if control else 0),
        known=known,
        required=sides.gate.required,
        limit=sides.gate.limit,
        new=curve(line),
        old=curve(control) if control else None,
    )
