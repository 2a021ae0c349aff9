"""Prometheus metrics for `pawl watch`.

Findings are exported as counts, because a label per finding would cause high cardinality.
"""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime

from pawl.compat.watch.notifications import NOBODY
from pawl.compat.watch.state import State
from pawl.model.exposition import Exposition


def exposition(state: State, *, version: str, cluster: str, deadline: str = "") -> str:
    """Render the `/metrics` response of `pawl watch` in the Prometheus text format."""
    out = Exposition(cluster=cluster)
    out.family("pawl_build_info", "gauge", "Version of pawl.")
    out.sample(1, version=version)
    out.family("pawl_watch_findings", "gauge", "Number of open findings.")
    counts = Counter(
        (str(o.sighting.severity), o.sighting.code, o.sighting.owner or NOBODY, o.sighting.minor)
        for o in state.open.values()
    )
    for (severity, code, owner, minor), count in sorted(counts.items()):
        out.sample(count, severity=severity, code=code, owner=owner, minor=minor)
    out.family(
        "pawl_watch_untold_findings", "gauge", "Number of open findings with no notification sent."
    )
    out.sample(sum(not o.told for o in state.open.values()))
    out.family("pawl_watch_rounds_total", "counter", "Number of cluster scans, by outcome.")
    for outcome in ("complete", "incomplete", "failed"):
        out.sample(state.rounds.get(outcome, 0), outcome=outcome)
    if state.last:
        out.family(
            "pawl_watch_last_round_timestamp_seconds", "gauge", "Time when the last scan finished."
        )
        out.sample(state.last.at)
        out.family("pawl_watch_last_round_seconds", "gauge", "Duration of the last scan.")
        out.sample(state.last.seconds)
        out.family(
            "pawl_watch_unread_sources", "gauge", "Number of sources unavailable in the last scan."
        )
        out.sample(len(state.last.unread))
    out.family(
        "pawl_watch_notifications_total",
        "counter",
        "Number of notifications, by notifier and outcome.",
    )
    for outcome, notifications in (("delivered", state.delivered), ("failed", state.failed)):
        for notifier, count in sorted(notifications.items()):
            out.sample(count, notifier=notifier, outcome=outcome)
    if deadline:
        day = datetime.fromisoformat(deadline).replace(tzinfo=UTC)
        out.family("pawl_watch_deadline_timestamp_seconds", "gauge", "Date of the planned upgrade.")
        out.sample(day.timestamp())
    return out.text()
