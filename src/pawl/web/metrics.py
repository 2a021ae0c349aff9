"""Prometheus metrics for `pawl serve`: the status of each cluster and the progress of its run."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from pawl.core.decision.cluster_status import ACTIVE, ClusterStatus, Kind
from pawl.core.model.pawl_version import __version__
from pawl.core.model.run_state import RunState
from pawl.core.scheduling.predict import wall_seconds, worked_seconds
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.exposition import render_metrics

PATH = "/metrics"
MAX_PROBES = 50
"""Maximum number of probes that are exported per cluster, to limit label cardinality."""
_COARSER_STATES: dict[Kind, Kind] = {"approved": "waiting", "mixed": "done"}


def exposition(dashboard: Dashboard) -> str:
    """Render the `/metrics` response of `pawl serve` in the Prometheus text format."""
    return render_metrics(_families(dashboard))


def _families(dashboard: Dashboard) -> Iterator[Metric]:
    clusters = list(dashboard.clusters.values())
    build = GaugeMetricFamily("pawl_build_info", "Version of pawl.", labels=["version"])
    build.add_metric([__version__], 1)
    yield build

    states = GaugeMetricFamily(
        "pawl_cluster_state",
        "Current state of the cluster (always 1).",
        labels=["cluster", "state"],
    )
    for c in clusters:
        states.add_metric([c.name, _exported_state(c.status)], 1)
    yield states
    attention = GaugeMetricFamily(
        "pawl_cluster_needs_attention", "Whether an operator has to act.", labels=["cluster"]
    )
    for c in clusters:
        attention.add_metric([c.name], c.status.needs_attention)
    yield attention
    yield from _run_families(clusters, dashboard.clock())

    labels = ["cluster", "probe"]
    sent = CounterMetricFamily(
        "pawl_run_requests_total", "Number of probe requests sent.", labels=labels
    )
    failed = CounterMetricFamily(
        "pawl_run_requests_failed_total", "Number of probe requests that failed.", labels=labels
    )
    for c in clusters:
        for probe, totals in sorted(c.user_impact.counters.items())[:MAX_PROBES] if c.alive else ():
            sent.add_metric([c.name, probe], totals.requests)
            failed.add_metric([c.name, probe], totals.failed)
    yield sent
    yield failed


def _exported_state(status: ClusterStatus) -> Kind:
    """Return one of the ten documented states, on which users' alert rules depend."""
    if status.kind in ACTIVE:
        return "running"
    if status.kind == "aborted":
        return "problems" if status.needs_attention else "idle"
    return _COARSER_STATES.get(status.kind, status.kind)


def _run_families(clusters: list[DashboardCluster], now: float) -> Iterator[Metric]:
    """Yield the metrics of unfinished runs. Prometheus retains the history of finished runs."""
    started = [c for c in clusters if c.status.steps and c.status.run]
    runs = [(c.name, c.facts.plan, c.facts.view) for c in started if c.facts.plan]
    for name, text, value in (
        ("pawl_run_steps", "Number of steps in the plan.", lambda plan, _: len(plan.steps)),
        ("pawl_run_steps_done", "Number of completed steps.", lambda _, view: len(view.done)),
        (
            "pawl_run_predicted_duration_seconds",
            "Predicted duration of the run.",
            lambda plan, _: wall_seconds(plan.steps),
        ),
        (
            "pawl_run_duration_seconds",
            "Working time of the run, excluding waits for operators and maintenance windows.",
            lambda _, view: worked_seconds(view, now),
        ),
        (
            "pawl_run_last_progress_timestamp_seconds",
            "Time when a step last started or ended.",
            lambda _, view: _last_progress_time(view),
        ),
    ):
        family = GaugeMetricFamily(name, text, labels=["cluster"])
        for cluster, plan, view in runs:
            family.add_metric([cluster], value(plan, view))
        yield family


def _last_progress_time(view: RunState) -> float:
    times = ((s.started_at, s.ended_at) for s in view.steps.values())
    return max((t for pair in times for t in pair if t), default=view.started_at or 0.0)
