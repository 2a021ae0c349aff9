"""Test whether a metric differs between new nodes and a control group.

The difference must be significant both across samples and across nodes.
"""

import math
from collections.abc import Collection, Sequence

from pawl.core.verify.analysis import node_variance, robust
from pawl.core.verify.analysis.checks import MetricCheck
from pawl.core.verify.analysis.hypothesis import (
    MIN_SAMPLES,
    MIN_SAMPLES_PER_NODE,
    HypothesisResult,
    aggregate,
    all_lines,
    insufficient_samples,
)
from pawl.core.verify.analysis.mann_whitney import mann_whitney
from pawl.core.verify.analysis.series import MetricComparison


class _Group:
    """The samples of some nodes, and the statistics that every test of this group needs."""

    def __init__(self, gate: MetricCheck, by_node: Collection[Sequence[float]]) -> None:
        self.samples = [value for values in by_node for value in values]
        self.ascending = sorted(self.samples)
        self.level = aggregate(gate, self.ascending)
        self.node_levels = [aggregate(gate, values) for values in by_node if values]
        self.squared_error = node_variance.sum_of_squares(self.samples) / len(self.samples) ** 2


def compare(comparison: MetricComparison) -> list[HypothesisResult]:
    """Test whether a metric is worse on the new nodes than in the control group. The nodes are
    tested together and individually, in each direction that counts as a regression."""
    gate = comparison.check
    length = robust.block_length([line.values for line in all_lines(comparison)])
    new = {t.subject: robust.blocks(t.values, length) for t in comparison.treatment}
    old = {c.subject: robust.blocks(c.values, length) for c in comparison.control}
    counts = (sum(map(len, new.values())), sum(map(len, old.values())))
    if min(counts) < MIN_SAMPLES:
        return [insufficient_samples(comparison, counts, length)]
    control = _Group(gate, old.values())
    tests = _test(gate, "", _Group(gate, new.values()), control)
    if len(new) > 1:
        for subject, values in new.items():
            if len(values) >= MIN_SAMPLES_PER_NODE:
                tests += _test(gate, subject, _Group(gate, [values]), control)
    return tests


def _test(gate: MetricCheck, subject: str, new: _Group, old: _Group) -> list[HypothesisResult]:
    """Return one result for each direction that counts as a regression."""
    base = old.level
    effect = (
        new.level - base if gate.statistic == "mean" else robust.shift(new.samples, old.samples)
    )
    spread = max(gate.spread * abs(base), gate.min_change / 4)
    ranks = mann_whitney(new.ascending, old.ascending)
    results = []
    for up in {"up": (True,), "down": (False,), "both": (True, False)}[gate.direction]:
        higher, lower = (new, old) if up else (old, new)
        across_nodes = node_variance.moderated_t_test(higher.node_levels, lower.node_levels, spread)
        p = max(ranks.greater if up else ranks.less, across_nodes)
        result = HypothesisResult(
            subject=subject,
            p=min(1.0, p * (2 if gate.direction == "both" else 1)),
            effect=effect,
            level=base + effect,
            base=base,
            exceeds_thresholds=exceeds_thresholds(gate, effect, base, up),
            counts=(len(new.samples), len(old.samples)),
            min_detectable_change=_min_detectable_change(spread, new, old),
        )
        results.append(result)
    return results


def exceeds_thresholds(gate: MetricCheck, effect: float, base: float, up: bool) -> bool:
    """Return whether a change in a metric exceeds both the relative and the absolute threshold of
    its check.

    `up` selects whether an increase or a decrease is tested.
    """
    if abs(effect) < gate.min_change or effect == 0 or (effect > 0) != up:
        return False
    if base <= 0:
        return up
    ratio = (base + effect) / base
    return ratio > gate.ratio if up else ratio < gate.ratio_down


def _min_detectable_change(spread: float, new: _Group, old: _Group) -> float:
    """Return the smallest relative change in a metric that the statistical test would detect with
    90 % power.

    This is the standard sum of two normal quantiles (2.05 for 2 % and 1.28 for 90 %), multiplied by
    the standard error from the variance between samples and between nodes.
    """
    if old.level <= 0:
        return math.inf
    between_nodes = spread**2 * (1 / len(new.node_levels) + 1 / len(old.node_levels))
    return 3.3 * math.sqrt(new.squared_error + old.squared_error + between_nodes) / old.level
