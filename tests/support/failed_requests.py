"""List the API requests that failed during a run for reasons that pawl could have prevented."""

from __future__ import annotations

import re
from collections.abc import Sequence

from pawl.core.report.measured import ProbeResults
from pawl.core.report.probe_stats import BUCKETS, RequestSample

LEADER_DETECTION_SECONDS = 2.0
"""Maximum time for the prober to detect an etcd leader change on a heavily loaded host."""
LOG_DELAY = 0.5
"""Seconds by which a timestamp in the load balancer's journal may differ from the event."""
_RECOVERED = re.compile(r"Server apiservers/\S+ is UP|New worker .* forked")

Outage = tuple[float, float]
"""The start and end, in Unix time, of an interval in which the load balancer had no API server."""


def balancer_outages(log: str) -> list[Outage]:
    """Return the outages in HAProxy's journal (`journalctl -o short-unix`).

    An outage without a logged end is left out, so that it cannot excuse all later failures.
    """
    outages: list[Outage] = []
    start: float | None = None
    for line in log.splitlines():
        if start is None and re.search(r"backend '?apiservers'? has no server available", line):
            start = float(line.split()[0])
        elif start is not None and _RECOVERED.search(line):
            outages.append((start, float(line.split()[0])))
            start = None
    return outages


def failed_requests(
    measured: ProbeResults, outages: Sequence[Outage] = (), *, excuse_elections: bool = True
) -> list[str]:
    """Return one line for each failed API request that has no excuse.

    Args:
        measured: The prober's measurements.
        outages: Requests that were in flight during these intervals are excused.
        excuse_elections: Whether to excuse a write that was in flight when etcd's leader changed.
            etcd drops it, and the API server returns 500 after 7 s or more
            (docs/project/benchmarks.md).
    """
    changes = [leader.at for leader in measured.etcd.leaders[1:]] if measured.etcd else []
    bucket_seconds = (measured.end - measured.start) / BUCKETS

    def dropped(r: RequestSample) -> bool:
        late = r.error == "status 500" or r.error.startswith("no response within")
        in_flight = any(
            -LEADER_DETECTION_SECONDS <= at - r.at <= r.ms / 1000 + LEADER_DETECTION_SECONDS
            for at in changes
        )
        return excuse_elections and r.op in ("create", "patch", "delete") and late and in_flight

    def in_outage(at: float, seconds: float) -> bool:
        return any(start - seconds - LOG_DELAY <= at <= end + LOG_DELAY for start, end in outages)

    probes = [probe for probe in measured.probes if probe.name in ("api new", "api reused")]
    assert [probe.requests > 0 for probe in probes] == [True, True], "nothing was measured"
    found = []
    for probe in probes:
        listed = [r for r in probe.slowest if r.error and not in_outage(r.at, r.ms / 1000)]
        found += [f"{probe.name}: {r}" for r in listed if not dropped(r)]
        # A probe lists only a few failures. The time of the others is known to within a bucket.
        excused = sum(
            b.failed for b in probe.buckets if in_outage(b.at, bucket_seconds + b.worst_ms / 1000)
        )
        if (unlisted := probe.failed - excused - len(listed)) > 0:
            found.append(f"{probe.name}: {unlisted} more")
    return found
