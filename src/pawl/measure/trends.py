"""Detect a metric that keeps growing on new nodes but not on old nodes, such as a memory leak.

Growth is estimated with Theil-Sen and Mann-Kendall over blocks of samples. The second half of the
series must also exceed the threshold on its own.

A new process grows while its caches fill, so the best control is the history of the same workload's
pods on old nodes at the same age. If the metrics retention is too short, the current pods on old
nodes are used instead. In that case, the growth must not slow down, and there is no result before
`PATIENCE`, because a cache that is still filling looks like a leak.
"""

from __future__ import annotations

import statistics

import msgspec

from pawl.measure import node_variance, robust
from pawl.measure.hypothesis import Test, lines_of, too_few, what
from pawl.measure.series import Line, Sides, pooled

LEAST_BLOCKS = 8
STEADY = 0.4
"""Minimum growth in the second half of a series, as a fraction of the growth in the first half. A
filling cache slows down more than this within one time constant (exp(-1) = 0.37). A leak does not
slow down, so a filling cache can only hide it temporarily."""
HOUR = 3600.0
PATIENCE = 2400.0
"""Seconds of data needed to evaluate a trend when no control of the same pod age exists."""


class _Growth(msgspec.Struct, frozen=True, kw_only=True):
    """Growth per hour of a series: overall, in its first half and in its second half.

    `p` is the p-value for an upward trend.
    """

    whole: float
    early: float
    late: float
    p: float


def trend(sides: Sides) -> list[Test]:
    """Test for sustained growth on the new nodes, together and individually."""
    gate = sides.gate
    length = max(robust.block_length([line.values for line in lines_of(sides)]), 2)
    long_enough = length * LEAST_BLOCKS
    treated = [t for t in sides.treated if len(t.values) >= long_enough]
    controls = [c for c in sides.control if len(c.values) >= long_enough]
    if not treated or not controls:
        counts = (
            max((len(t.values) // length for t in sides.treated), default=0),
            max((len(c.values) // length for c in sides.control), default=0),
        )
        why = (
            f"{what(sides)}: a trend needs {LEAST_BLOCKS} blocks of {length} samples on each "
            f"side, and has {counts[0]} and {counts[1]}."
        )
        return [msgspec.structs.replace(too_few(sides, counts, length), early=why)]
    if sides.against != "same age" and max(t.at[-1] - t.at[0] for t in treated) < PATIENCE:
        why = (
            f"{what(sides)}: there is no history from when the pods on old nodes started, so "
            f"detecting a trend needs {PATIENCE / 60:.0f} min of data."
        )
        return [Test(early=why, optional=True)]
    old = [_growth(c, length) for c in controls]
    base = statistics.median([v for c in controls for v in c.values])
    spread = max((gate.ratio - 1) / 4 * abs(base), gate.change / 4)
    new = {line.subject: _growth(line, length) for line in treated}
    combined = _growth(pooled("", treated), length)
    counts = (len(treated[0].values) // length, len(controls[0].values) // length)
    tests = [_test(sides, "", combined, list(new.values()), old, base, spread, counts)]
    if len(new) > 1:
        tests += [
            _test(sides, subject, growth, [growth], old, base, spread, counts)
            for subject, growth in new.items()
        ]
    return tests


def _test(
    sides: Sides,
    subject: str,
    line: _Growth,
    new: list[_Growth],
    old: list[_Growth],
    base: float,
    spread: float,
    counts: tuple[int, int],
) -> Test:
    gate = sides.gate
    control_growth = statistics.median([o.whole for o in old])
    control_late_growth = statistics.median([o.late for o in old])
    bound = max((gate.ratio - 1) * abs(base), gate.change)
    node_p = max(
        node_variance.greater_than_nodes_differ(
            [n.whole for n in new], [o.whole for o in old], spread
        ),
        node_variance.greater_than_nodes_differ(
            [n.late for n in new], [o.late for o in old], spread
        ),
    )
    steady = sides.against == "same age" or line.late > STEADY * line.early
    return Test(
        subject=subject,
        p=max(line.p, node_p),
        effect=line.whole - control_growth,
        level=line.whole,
        base=control_growth,
        beyond=line.whole - control_growth > bound
        and line.late - control_late_growth > bound
        and steady,
        counts=counts,
    )


def _growth(line: Line, length: int) -> _Growth:
    at, values = robust.blocks(line.at, length), robust.blocks(line.values, length)
    half = len(at) // 2
    return _Growth(
        whole=robust.slope(at, values) * HOUR,
        early=robust.slope(at[:half], values[:half]) * HOUR,
        late=robust.slope(at[half:], values[half:]) * HOUR,
        p=robust.rising(values),
    )
