"""Attribute slow and failed requests to the operation that was in progress."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Any

from pawl.core.report.evidence import AnyRecord, Request
from pawl.core.report.measured import INTERNAL_PROBES

SLOW_MS = 300.0
"""Latency in milliseconds above which a request is reported as slow."""


def by_operation(
    records: Iterable[AnyRecord], operations: Sequence[tuple[float, str]]
) -> list[dict[str, Any]]:
    """Return a row of slow and failed user requests for each operation, probe and cause.

    `operations` lists the start time and name of each operation, in chronological order.
    """
    times = [at for at, _ in operations]
    groups: dict[tuple[str, str, str], list[Request]] = {}
    for r in records:
        if (
            isinstance(r, Request)
            and r.probe not in INTERNAL_PROBES
            and (not r.ok or r.ms > SLOW_MS)
        ):
            index = bisect_right(times, r.at)
            operation = operations[index - 1][1] if index else "before"
            groups.setdefault((operation, r.probe, r.error or ", ".join(r.rules)), []).append(r)
    return [
        {
            "operation": operation,
            "probe": probe,
            "failed": sum(not r.ok for r in requests),
            "slow": sum(r.ok for r in requests),
            "slowest (ms)": round(max(r.ms for r in requests)),
            "cause": cause,
        }
        for (operation, probe, cause), requests in groups.items()
    ]


def table(rows: Sequence[dict[str, Any]]) -> str:
    """Format the rows as a Markdown table, or return "" if there are none."""
    if not rows:
        return ""
    lines = [list(rows[0]), ["---"] * len(rows[0]), *(list(r.values()) for r in rows)]
    return "\n".join(f"| {' | '.join(map(str, line))} |" for line in lines)
