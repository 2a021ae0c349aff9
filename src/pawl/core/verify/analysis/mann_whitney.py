"""The Mann-Whitney U test, which checks whether one group tends to have larger values.

The test uses only ranks, so it is robust to skewed latency distributions and outliers.

It is implemented here, in about sixty lines, because scipy and numpy would add more than 40 MB,
which is more than all of pawl's other dependencies together. The unit tests compare it with
complete enumeration, published tables, and output from R and scipy.

Sources: Mann and Whitney 1947. The exact distribution with ties uses the shift algorithm
(Streitberg and Röhmel 1986), over doubled mid-ranks so that all rank sums are integers. The
variance with ties follows Lehmann, Nonparametrics, 1.4.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence

import msgspec

EXACT_UP_TO = 20
"""Largest combined sample size for which the exact distribution is computed. Above this size, the
normal approximation is accurate to a few thousandths."""


class MannWhitney(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a Mann-Whitney U test.

    `u` is the number of pairs in which the first group's value is greater (a tie counts as half).
    `greater` and `less` are the one-sided p-values for the first group being greater or smaller.
    """

    u: float
    greater: float
    less: float
    exact: bool


def mann_whitney(first: Sequence[float], second: Sequence[float]) -> MannWhitney:
    """Run the Mann-Whitney U test on two groups. Raise `ValueError` if either is empty."""
    n, m = len(first), len(second)
    if not n or not m:
        raise ValueError("the Mann-Whitney test needs at least one value on each side")
    pooled = sorted([*first, *second])
    rank_sum = sum(_doubled_ranks(first, pooled))  # twice the rank sum
    u = (rank_sum - n * (n + 1)) / 2
    if n + m <= EXACT_UP_TO:
        greater, less = _exact(_doubled_ranks(pooled, pooled), n, rank_sum)
        return MannWhitney(u=u, greater=greater, less=less, exact=True)
    size = n + m
    ties = [count for count in Counter(pooled).values() if count > 1]
    variance = n * m / 12 * (size + 1 - sum(t**3 - t for t in ties) / (size * (size - 1)))
    mean = n * m / 2
    return MannWhitney(
        u=u, greater=_tail(u - mean, variance), less=_tail(mean - u, variance), exact=False
    )


def _doubled_ranks(values: Sequence[float], pooled: Sequence[float]) -> list[int]:
    """Return twice the mid-rank of each value among the sorted values of both groups."""
    return [bisect_left(pooled, value) + bisect_right(pooled, value) + 1 for value in values]


def _exact(doubled: Sequence[int], n: int, observed: int) -> tuple[float, float]:
    """Return the exact P(rank sum >= observed) and P(rank sum <= observed) for `n` random ranks."""
    ways: list[dict[int, int]] = [{0: 1}, *({} for _ in range(n))]
    for rank in doubled:
        for taken in range(n - 1, -1, -1):
            more = ways[taken + 1]
            for total, count in ways[taken].items():
                more[total + rank] = more.get(total + rank, 0) + count
    counted = ways[n]
    combinations = math.comb(len(doubled), n)
    above = sum(c for total, c in counted.items() if total >= observed)
    below = sum(c for total, c in counted.items() if total <= observed)
    return above / combinations, below / combinations


def _tail(distance: float, variance: float) -> float:
    """Return P(U - mean >= distance), using the normal approximation with continuity correction."""
    if variance <= 0:  # all values are equal
        return 1.0
    return 0.5 * math.erfc((distance - 0.5) / math.sqrt(2 * variance))
