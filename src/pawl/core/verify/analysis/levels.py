"""Test whether a metric differs between new nodes and a control group.

The difference must be significant both across samples and across nodes.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Mapping, Sequence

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
    tests = []
    for up in {"up": (True,), "down": (False,), "both": (True, False)}[gate.direction]:
        tests.append(_test(gate, "", list(new.values()), old, up))
        if len(new) > 1:
            tests += [
                _test(gate, subject, [values], old, up)
                for subject, values in new.items()
                if len(values) >= MIN_SAMPLES_PER_NODE
            ]
    return tests


def _test(
    gate: MetricCheck,
    subject: str,
    new: Sequence[Sequence[float]],
    old: Mapping[str, Sequence[float]],
    up: bool,
) -> HypothesisResult:
    treated = [v for values in new for v in values]
    control = [v for values in old.values() for v in values]
    base = aggregate(gate, control)
    effect = (
        statistics.fmean(treated) - statistics.fmean(control)
        if gate.statistic == "mean"
        else robust.shift(treated, control)
    )
    spread = max(gate.spread * abs(base), gate.min_change / 4)
    nodes = (
        [aggregate(gate, v) for v in new if v],
        [aggregate(gate, v) for v in old.values() if v],
    )
    ranks = mann_whitney(treated, control)
    if up:
        p = max(ranks.greater, node_variance.moderated_t_test(nodes[0], nodes[1], spread))
    else:
        p = max(ranks.less, node_variance.moderated_t_test(nodes[1], nodes[0], spread))
    return HypothesisResult(
        subject=subject,
        p=min(1.0, p * (2 if gate.direction == "both" else 1)),
        effect=effect,
        level=base + effect,
        base=base,
        exceeds_thresholds=exceeds_thresholds(gate, effect, base, up),
        counts=(len(treated), len(control)),
        min_detectable_change=_min_detectable_change(
            base, spread, treated, control, len(nodes[0]), len(nodes[1])
        ),
    )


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


def _min_detectable_change(
    base: float,
    spread: float,
    treated: Sequence[float],
    control: Sequence[float],
    nodes: int,
    controls: int,
) -> float:
    """Return the smallest relative change in a metric that the statistical test would detect with
    90 % power.

    This is the standard sum of two normal quantiles (2.05 for 2 % and 1.28 for 90 %), multiplied by
    the standard error from the variance between samples and between nodes.
    """
    if base <= 0:
        return math.inf
    noise = (
        statistics.pvariance(treated) / len(treated)
        + statistics.pvariance(control) / len(control)
        + spread**2 * (1 / nodes + 1 / controls)
    )
    return 3.3 * math.sqrt(noise) / base
