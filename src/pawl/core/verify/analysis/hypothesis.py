"""The result of one statistical test, and helpers shared by the metric check evaluators."""

import math
import statistics
from collections.abc import Sequence

import msgspec

from pawl.core.verify.analysis.checks import MetricCheck
from pawl.core.verify.analysis.series import Line, MetricComparison, within

ALPHA = 0.02
"""The accepted false discovery rate of the metric checks' statistical tests. It matches Kayenta's
confidence level of 0.98."""
MIN_SAMPLES = 8
"""The minimum number of independent samples that both the new nodes and the control group need, or
the statistical test is skipped. With 8 each, fully separated groups give p = 0.0001."""
MIN_SAMPLES_PER_NODE = 4
"""The minimum number of samples that a new node needs to be tested individually against the control
group. A test of 4 samples against 20 can reach p = 0.0001."""


class HypothesisResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a statistical test of whether a metric is worse on new nodes than in the
    control group.

    Attributes:
        subject: The tested node, or "" for all new nodes together.
        effect: `level` minus `base`.
        level: The value on new nodes, in the check's unit (growth per hour for a trend).
        base: The value of the control, in the same unit.
        exceeds_thresholds: Whether the effect exceeds the check's thresholds.
        counts: The number of independent samples on new nodes and in the control.
        min_detectable_change: The smallest detectable relative change.
        skip_reason: Why the test could not run yet. If set, the statistics are meaningless.
    """

    subject: str = ""
    p: float = 1.0
    effect: float = 0.0
    level: float = 0.0
    base: float = 0.0
    exceeds_thresholds: bool = False
    counts: tuple[int, int] = (0, 0)
    min_detectable_change: float = math.inf
    skip_reason: str = ""
    optional: bool = False
    """Whether the metric check is reported as absent rather than inconclusive if this statistical
    test is skipped, so that it does not block the run."""


def benjamini_hochberg(p_values: Sequence[float]) -> list[float]:
    """Convert p-values to q-values, in the same order (Benjamini and Hochberg 1995).

    Treating all tests with q <= a as significant limits the expected false discovery rate to a.
    """
    count, minimum = len(p_values), 1.0
    q = [1.0] * count
    for above, i in enumerate(sorted(range(count), key=lambda i: -p_values[i])):
        q[i] = minimum = min(minimum, p_values[i] * count / (count - above))
    return q


def check_label(comparison: MetricComparison) -> str:
    """Return the name of a metric check together with the workload or group that it covers, for use
    at the start of a message."""
    if comparison.check.by != "cluster":
        return f"{comparison.check.title} of {comparison.group}"
    return (
        f"{comparison.check.title} ({comparison.group})"
        if "=" in comparison.group
        else comparison.check.title
    )


def aggregate(gate: MetricCheck, values: Sequence[float]) -> float:
    return statistics.fmean(values) if gate.statistic == "mean" else statistics.median(values)


def align_control(comparison: MetricComparison) -> MetricComparison:
    """Trim the control group's time series to the period in which the new nodes have samples."""
    measured = [line for line in comparison.treatment if line.at]
    if comparison.control_type not in ("old nodes", "same age") or not measured:
        return comparison
    start, end = min(t.at[0] for t in measured), max(t.at[-1] for t in measured)
    cut = [within(line, start, end) for line in comparison.control]
    return msgspec.structs.replace(comparison, control=tuple(line for line in cut if line.at))


def insufficient_samples(
    comparison: MetricComparison, counts: tuple[int, int], length: int
) -> HypothesisResult:
    """Return a skipped test result that explains why there are not enough samples."""
    if not comparison.control:
        why = f"{check_label(comparison)}: there are no old nodes and no history to compare with."
    else:
        dependent = f" ({length} consecutive samples count as one)" if length > 1 else ""
        why = (
            f"{check_label(comparison)}: too few samples{dependent}: {counts[0]} on new nodes and "
            f"{counts[1]} for {comparison.control_type}, but {MIN_SAMPLES} of each are needed."
        )
    return HypothesisResult(counts=counts, skip_reason=why)


def all_lines(comparison: MetricComparison) -> list[Line]:
    return [*comparison.treatment, *comparison.control]
