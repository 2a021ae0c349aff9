"""Measures timeouts in the seconds of an idle machine, so that load never causes a finding."""

import math
import time
from collections.abc import Iterator

POLL_SECONDS = 0.2
SAMPLE_SECONDS, SAMPLE_INTERVAL_SECONDS = 0.06, 1.5


def cpu_share() -> float:
    """Return the fraction of one CPU that this process gets when it is busy, from 0 to 1.

    Unlike the load average, this reflects CPU limits and priorities, and it has no delay.
    """
    started, used = time.monotonic(), time.process_time()
    while (elapsed := time.monotonic() - started) < SAMPLE_SECONDS:
        pass
    return min(1.0, (time.process_time() - used) / elapsed)


def polls(timeout: float = math.inf) -> Iterator[float]:
    """Yield the elapsed seconds at short intervals, from 0 until `timeout` has passed.

    A second in which this process can get only a quarter of a CPU counts as a quarter of a second.
    """
    elapsed, share, sampled = 0.0, 1.0, -SAMPLE_INTERVAL_SECONDS
    while elapsed < timeout:
        started = time.monotonic()
        yield elapsed
        time.sleep(POLL_SECONDS)
        if started - sampled > SAMPLE_INTERVAL_SECONDS:
            share, sampled = cpu_share(), started
        elapsed += (time.monotonic() - started) * share
