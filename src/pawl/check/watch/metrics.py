"""Prometheus metrics for `pawl check watch`.

Findings are exported as counts, because a label per finding would cause high cardinality.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from pawl.check.watch.notifications import UNKNOWN_OWNER
from pawl.check.watch.state import WatchState
from pawl.core.formats.exposition import render_metrics


def exposition(state: WatchState, *, version: str, cluster: str, deadline: str = "") -> str:
    """Render the `/metrics` response of `pawl check watch` in the Prometheus text format."""
    return render_metrics(_families(state, version, deadline), cluster=cluster)


def _families(state: WatchState, version: str, deadline: str) -> Iterator[Metric]:
    build = GaugeMetricFamily("pawl_build_info", "Version of pawl.", labels=["version"])
    build.add_metric([version], 1)
    yield build

    findings = GaugeMetricFamily(
        "pawl_watch_findings",
        "Number of open findings.",
        labels=["severity", "code", "owner", "minor"],
    )
    counts = Counter(
        (
            str(o.finding.severity),
            o.finding.code,
            o.finding.owner or UNKNOWN_OWNER,
            o.finding.minor,
        )
        for o in state.open.values()
    )
    for labels, count in sorted(counts.items()):
        findings.add_metric(labels, count)
    yield findings
    yield GaugeMetricFamily(
        "pawl_watch_unnotified_findings",
        "Number of open findings with no notification sent.",
        sum(not o.notified_routes for o in state.open.values()),
    )

    scans = CounterMetricFamily(
        "pawl_watch_rounds_total", "Number of cluster scans, by outcome.", labels=["outcome"]
    )
    for outcome in ("complete", "incomplete", "failed"):
        scans.add_metric([outcome], state.rounds.get(outcome, 0))
    yield scans
    if state.last:
        yield GaugeMetricFamily(
            "pawl_watch_last_round_timestamp_seconds",
            "Time when the last scan finished.",
            state.last.at,
        )
        yield GaugeMetricFamily(
            "pawl_watch_last_round_seconds", "Duration of the last scan.", state.last.seconds
        )
        yield GaugeMetricFamily(
            "pawl_watch_unavailable_sources",
            "Number of sources unavailable in the last scan.",
            len(state.last.unread),
        )

    notifications = CounterMetricFamily(
        "pawl_watch_notifications_total",
        "Number of notifications, by notifier and outcome.",
        labels=["notifier", "outcome"],
    )
    for outcome, by_notifier in (("delivered", state.delivered), ("failed", state.failed)):
        for notifier, count in sorted(by_notifier.items()):
            notifications.add_metric([notifier, outcome], count)
    yield notifications
    if deadline:
        day = datetime.fromisoformat(deadline).replace(tzinfo=UTC)
        yield GaugeMetricFamily(
            "pawl_watch_deadline_timestamp_seconds", "Date of the planned upgrade.", day.timestamp()
        )
