"""Robust statistics for metric samples: shift, slope, trend and autocorrelation."""

import math
import statistics
from collections.abc import Sequence
from itertools import pairwise

MAX_PAIRS = 40_000
"""Maximum number of pairwise differences to compute. Longer inputs are downsampled evenly."""
LONGEST_BLOCK = 8


def shift(first: Sequence[float], second: Sequence[float]) -> float:
    """Return the Hodges-Lehmann estimate: the median of all pairwise differences first - second."""
    # In this order, the differences form sorted runs, which the median merges quickly.
    a, b = sorted(_downsample(first)), sorted(_downsample(second), reverse=True)
    return statistics.median([x - y for x in a for y in b])


def _downsample(values: Sequence[float]) -> Sequence[float]:
    limit = math.isqrt(MAX_PAIRS)
    if len(values) <= limit:
        return values
    return [values[i * len(values) // limit] for i in range(limit)]


def slope(times: Sequence[float], values: Sequence[float]) -> float:
    """Return the Theil-Sen slope: the median slope over all pairs of points, in units per
    second."""
    slopes = [
        (values[j] - values[i]) / (times[j] - times[i])
        for i in range(len(values))
        for j in range(i + 1, len(values))
        if times[j] != times[i]
    ]
    return statistics.median(slopes) if slopes else 0.0


def mann_kendall(values: Sequence[float]) -> float:
    """Return the one-sided Mann-Kendall p-value for an upward trend.

    Uses the normal approximation with a correction for ties. Returns 1.0 for fewer than four
    values.
    """
    n = len(values)
    if n < 4:
        return 1.0
    score = sum(
        (values[j] > values[i]) - (values[j] < values[i]) for i in range(n) for j in range(i + 1, n)
    )
    ties = [values.count(v) for v in set(values)]
    variance = (n * (n - 1) * (2 * n + 5) - sum(t * (t - 1) * (2 * t + 5) for t in ties)) / 18
    if variance <= 0:
        return 1.0
    return 0.5 * math.erfc((score - 1) / math.sqrt(2 * variance))


def autocorrelation(samples: Sequence[Sequence[float]]) -> float:
    """Return the pooled lag-1 autocorrelation of several series, clamped to [0, 0.99].

    Each series is detrended first, so a trend is not mistaken for autocorrelation. Returns 0 if
    there is not enough data.
    """
    product = square = 0.0
    for values in samples:
        residuals = _detrended(values)
        product += sum(a * b for a, b in pairwise(residuals))
        square += sum(v * v for v in residuals[:-1])
    return min(max(product / square, 0.0), 0.99) if square > 0 else 0.0


def block_length(samples: Sequence[Sequence[float]]) -> int:
    """Return how many consecutive samples to average to get nearly independent values.

    This is (1 + r) / (1 - r), the variance inflation of a first-order autoregressive series.
    """
    r = autocorrelation(samples)
    return max(1, min(LONGEST_BLOCK, math.ceil((1 + r) / (1 - r) - 0.5)))


def blocks(values: Sequence[float], length: int) -> list[float]:
    """Average each block of `length` samples, dropping a remainder shorter than half a block."""
    return [
        statistics.fmean(part)
        for start in range(0, len(values), length)
        if len(part := values[start : start + length]) * 2 >= length
    ]


def _detrended(values: Sequence[float]) -> list[float]:
    n = len(values)
    if n < 3:
        return []
    middle, mean = (n - 1) / 2, statistics.fmean(values)
    gradient = sum((i - middle) * (v - mean) for i, v in enumerate(values)) / (n * (n * n - 1) / 12)
    return [v - mean - gradient * (i - middle) for i, v in enumerate(values)]
