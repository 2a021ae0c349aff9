"""The result of one statistical test, and helpers shared by the metric check evaluators."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence

import msgspec

from pawl.measure.gates import Gate
from pawl.measure.series import Line, Sides, within

ALPHA = 0.02
"""The accepted false discovery rate. It matches Kayenta's confidence level of 0.98."""
LEAST = 8
"""Minimum independent samples per side. With 8 each, fully separated groups give p = 0.0001."""
LEAST_ALONE = 4
"""Minimum samples to test a single node against the control. 4 against 20 can reach p = 0.0001."""


class Test(msgspec.Struct, frozen=True, kw_only=True):
    """The result of testing whether new nodes are worse than the control.

    Attributes:
        subject: The tested node, or "" for all new nodes together.
        effect: `level` minus `base`.
        level: The value on new nodes, in the check's unit (growth per hour for a trend).
        base: The value of the control, in the same unit.
        beyond: Whether the effect exceeds the check's thresholds.
        counts: The number of independent samples on new nodes and in the control.
        smallest: The smallest detectable relative change.
        early: Why the test could not run yet. If set, the statistics are meaningless.
    """

    subject: str = ""
    p: float = 1.0
    effect: float = 0.0
    level: float = 0.0
    base: float = 0.0
    beyond: bool = False
    counts: tuple[int, int] = (0, 0)
    smallest: float = math.inf
    early: str = ""
    optional: bool = False
    """Whether a skipped test is reported as absent, not inconclusive, and so does not block."""


def adjusted(p_values: Sequence[float]) -> list[float]:
    """Convert p-values to q-values, in the same order (Benjamini and Hochberg 1995).

    Treating all tests with q <= a as significant limits the expected false discovery rate to a.
    """
    count, minimum = len(p_values), 1.0
    q = [1.0] * count
    for above, i in enumerate(sorted(range(count), key=lambda i: -p_values[i])):
        q[i] = minimum = min(minimum, p_values[i] * count / (count - above))
    return q


def what(sides: Sides) -> str:
    """Return the metric and its workload or group, for use at the start of a message."""
    if sides.gate.by != "cluster":
        return f"{sides.gate.title} of {sides.group}"
    return f"{sides.gate.title} ({sides.group})" if "=" in sides.group else sides.gate.title


def level(gate: Gate, values: Sequence[float]) -> float:
    return statistics.fmean(values) if gate.level == "mean" else statistics.median(values)


def same_minutes(sides: Sides) -> Sides:
    """Trim the control series to the period in which the new nodes have samples."""
    if sides.against not in ("old nodes", "same age") or not sides.treated:
        return sides
    start = min(t.at[0] for t in sides.treated)
    end = max(t.at[-1] for t in sides.treated)
    cut = [within(line, start, end) for line in sides.control]
    return msgspec.structs.replace(sides, control=tuple(line for line in cut if line.at))


def too_few(sides: Sides, counts: tuple[int, int], length: int) -> Test:
    """Return a skipped test result that explains why there are not enough samples."""
    if not sides.control:
        why = f"{what(sides)}: there are no old nodes and no history to compare with."
    else:
        dependent = f" ({length} consecutive samples count as one)" if length > 1 else ""
        why = (
            f"{what(sides)}: too few samples{dependent}: {counts[0]} on new nodes and {counts[1]} "
            f"for {sides.against}, {LEAST} of each are needed."
        )
    return Test(counts=counts, early=why)


def lines_of(sides: Sides) -> list[Line]:
    return [*sides.treated, *sides.control]
