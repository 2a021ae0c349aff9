"""Detect a metric that keeps growing on new nodes but not on old nodes, such as a memory leak.

Growth is estimated with Theil-Sen and Mann-Kendall over blocks of samples. The second half of the
series must also exceed the threshold on its own.

A new process grows while its caches fill, so the best control is the history of the same workload's
pods on old nodes at the same age. If the metrics retention is too short, the current pods on old
nodes are used instead. In that case, the growth must not slow down, and there is no result before
`MIN_SECONDS_WITHOUT_HISTORY`, because a cache that is still filling looks like a leak.
"""

import statistics

import msgspec

from pawl.core.verify.analysis import node_variance, robust
from pawl.core.verify.analysis.hypothesis import (
    HypothesisResult,
    all_lines,
    check_label,
    insufficient_samples,
)
from pawl.core.verify.analysis.series import Line, MetricComparison, pooled

MIN_BLOCKS = 8
MIN_LATE_GROWTH_RATIO = 0.4
"""The threshold that distinguishes a leak from a cache that is still filling. A metric's growth
counts as a leak only if its growth rate in the second half of the measured period exceeds this
fraction of its rate in the first half. The rate of a filling cache drops below this fraction within
one time constant (exp(-1) = 0.37). A leak does not slow down, so a filling cache can hide it only
temporarily."""
HOUR = 3600.0
MIN_SECONDS_WITHOUT_HISTORY = 2400.0
"""The seconds of data needed to evaluate a metric's growth trend when there is no data from old
pods at the same age to compare it with."""


class _Growth(msgspec.Struct, frozen=True, kw_only=True):
    """A metric's growth per hour over the whole measured period, over its first half and over its
    second half.

    `p` is the p-value for an upward trend.
    """

    overall: float
    early: float
    late: float
    p: float


def trend(comparison: MetricComparison) -> list[HypothesisResult]:
    """Test whether a metric keeps growing on the new nodes, both as a group and on each node
    individually."""
    gate = comparison.check
    length = max(robust.block_length([line.values for line in all_lines(comparison)]), 2)
    long_enough = length * MIN_BLOCKS
    treated = [t for t in comparison.treatment if len(t.values) >= long_enough]
    controls = [c for c in comparison.control if len(c.values) >= long_enough]
    if not treated or not controls:
        counts = (
            max((len(t.values) // length for t in comparison.treatment), default=0),
            max((len(c.values) // length for c in comparison.control), default=0),
        )
        why = (
            f"{check_label(comparison)}: detecting a trend needs {MIN_BLOCKS} blocks of {length} "
            f"samples in each group, but the new nodes have {counts[0]} and the control group has "
            f"{counts[1]}."
        )
        return [
            msgspec.structs.replace(
                insufficient_samples(comparison, counts, length), skip_reason=why
            )
        ]
    if (
        comparison.control_type != "same age"
        and max(t.at[-1] - t.at[0] for t in treated) < MIN_SECONDS_WITHOUT_HISTORY
    ):
        why = (
            f"{check_label(comparison)}: there is no history from when the pods on old nodes "
            "started, so "
            f"detecting a trend needs {MIN_SECONDS_WITHOUT_HISTORY / 60:.0f} min of data."
        )
        return [HypothesisResult(skip_reason=why, optional=True)]
    old = [_growth(c, length) for c in controls]
    base = statistics.median([v for c in controls for v in c.values])
    spread = max((gate.ratio - 1) / 4 * abs(base), gate.min_change / 4)
    new = {line.subject: _growth(line, length) for line in treated}
    combined = _growth(pooled("", treated), length)
    counts = (len(treated[0].values) // length, len(controls[0].values) // length)
    tests = [_test(comparison, "", combined, list(new.values()), old, base, spread, counts)]
    if len(new) > 1:
        tests += [
            _test(comparison, subject, growth, [growth], old, base, spread, counts)
            for subject, growth in new.items()
        ]
    return tests


def _test(
    comparison: MetricComparison,
    subject: str,
    line: _Growth,
    new: list[_Growth],
    old: list[_Growth],
    base: float,
    spread: float,
    counts: tuple[int, int],
) -> HypothesisResult:
    gate = comparison.check
    control_growth = statistics.median([o.overall for o in old])
    control_late_growth = statistics.median([o.late for o in old])
    bound = max((gate.ratio - 1) * abs(base), gate.min_change)
    node_p = max(
        node_variance.moderated_t_test([n.overall for n in new], [o.overall for o in old], spread),
        node_variance.moderated_t_test([n.late for n in new], [o.late for o in old], spread),
    )
    steady = comparison.control_type == "same age" or line.late > MIN_LATE_GROWTH_RATIO * line.early
    return HypothesisResult(
        subject=subject,
        p=max(line.p, node_p),
        effect=line.overall - control_growth,
        level=line.overall,
        base=control_growth,
        exceeds_thresholds=line.overall - control_growth > bound
        and line.late - control_late_growth > bound
        and steady,
        counts=counts,
    )


def _growth(line: Line, length: int) -> _Growth:
    at, values = robust.blocks(line.at, length), robust.blocks(line.values, length)
    half = len(at) // 2
    return _Growth(
        overall=robust.slope(at, values) * HOUR,
        early=robust.slope(at[:half], values[:half]) * HOUR,
        late=robust.slope(at[half:], values[half:]) * HOUR,
        p=robust.mann_kendall(values),
    )
