"""Test whether two groups of nodes differ by more than the normal variation between nodes.

Two hosts of the same type are never exactly equal, so with enough samples any two differ
significantly. The difference must therefore be compared with the variance between nodes. Three old
nodes give a poor estimate of that variance, so it is blended with an expected variance, as in the
moderated t-test (Smyth 2004). The expected `spread` has the weight of `PRIOR` nodes.
"""

import math
import statistics
from collections.abc import Sequence

PRIOR = 4
"""The weight, in degrees of freedom, that the t-test gives to the expected variance between nodes
when it combines that with the measured variance."""


def moderated_t_test(first: Sequence[float], second: Sequence[float], spread: float) -> float:
    """Return the one-sided p-value for the first group of nodes having a greater mean.

    Each group has one value per node. `spread` is the expected standard deviation between identical
    nodes.
    """
    freedom = PRIOR + (len(first) - 1) + (len(second) - 1)
    squares = sum_of_squares(first) + sum_of_squares(second)
    variance = (PRIOR * spread**2 + squares) / freedom
    difference = statistics.fmean(first) - statistics.fmean(second)
    error = math.sqrt(variance * (1 / len(first) + 1 / len(second)))
    if error == 0:
        return 0.0 if difference > 0 else 1.0
    return student_tail(difference / error, freedom)


def sum_of_squares(values: Sequence[float]) -> float:
    """Return the sum of the squared deviations from the mean."""
    mean = statistics.fmean(values)
    return sum((value - mean) ** 2 for value in values)


def student_tail(t: float, freedom: int) -> float:
    """Return P(T >= t) for Student's t-distribution with integer degrees of freedom.

    See Abramowitz and Stegun, 26.7.3 and 26.7.4.
    """
    if t < 0:
        return 1.0 - student_tail(-t, freedom)
    angle = math.atan(t / math.sqrt(freedom))
    cosine, sine = math.cos(angle), math.sin(angle)
    if freedom % 2:
        term, total = cosine, 0.0 if freedom == 1 else cosine
        for k in range(3, freedom - 1, 2):
            term *= cosine**2 * (k - 1) / k
            total += term
        inside = 2 / math.pi * (angle + sine * total)
    else:
        term = total = 1.0
        for k in range(2, freedom - 1, 2):
            term *= cosine**2 * (k - 1) / k
            total += term
        inside = sine * total
    return max(0.0, (1.0 - inside) / 2)
