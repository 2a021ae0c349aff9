"""Detect fencing epochs that are too high to have been written by a pawl process.

Each pawl process uses a higher epoch than the last, and hosts reject lower ones. The Lease and the
journal store the last epoch. A host may have seen a higher one, because a process that cannot reach
the API picks a random epoch up to `RANDOM_RANGE` above the last known one. One host's value is not
trusted beyond that: anyone who can write its epoch file could otherwise exhaust the epochs
permanently.
"""

from collections.abc import Collection

RANDOM_RANGE = 1 << 16
"""The range of the random increment that is added to the fencing epoch when the Lease is
unavailable. Two processes that start at the same time get different epochs, and the hosts admit
only the higher one."""
MAX_JUMP = 2 * RANDOM_RANGE
"""How far one host's fencing epoch may exceed the epoch known from the Lease, the journal and most
hosts. A higher epoch is implausible. The margin allows for two consecutive processes that could not
reach the API."""
MAX_EPOCH = (1 << 31) - 1
"""The highest possible fencing epoch. The epoch is stored in the Lease's leaseTransitions field,
which is an int32 (coordination.k8s.io/v1)."""


def is_implausible(epoch: int, known: int) -> bool:
    """Return whether a fencing epoch is so far above the last known epoch that no pawl process
    could have written it."""
    return epoch > min(known + MAX_JUMP, MAX_EPOCH)


def highest(known: int, reported: Collection[int]) -> int:
    """Return the highest fencing epoch in use, ignoring implausibly high values. The next pawl
    process must use a higher epoch.

    `known` comes from the Lease and the journal, and `reported` from the hosts. An epoch that a
    majority of hosts reports is also trusted, because the Lease and the journal can both be lost.
    """
    possible = sorted(e for e in reported if e <= MAX_EPOCH)
    agreed = possible[(len(possible) - 1) // 2] if 2 * len(possible) > len(reported) else 0
    floor = max(known, agreed)
    return max([floor, *(e for e in possible if not is_implausible(e, floor))])
