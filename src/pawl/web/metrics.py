"""Prometheus metrics for `pawl serve`: the status of each cluster and the progress of its run."""

from __future__ import annotations

import time

import pawl
from pawl.model.exposition import Exposition
from pawl.rules.predict import wall_seconds, worked_seconds
from pawl.rules.run_view import RunView
from pawl.web.board import Board
from pawl.web.watched import Watched

PATH = "/metrics"
LANES = 50
"""Maximum number of probe lanes that are exported per cluster, to limit label cardinality."""


def exposition(board: Board) -> str:
    """Render the `/metrics` response of `pawl serve` in the Prometheus text format."""
    out, now = Exposition(), time.time()
    clusters = list(board.clusters.values())
    out.family("pawl_build_info", "gauge", "Version of pawl.")
    out.sample(1, version=pawl.__version__)
    if any(board.waves.values()):
        name = "pawl_campaign_last_decision_timestamp_seconds"
        out.family(name, "gauge", "Time of the last pass of the fleet scheduler.")
        out.sample(board.decided)
    out.family("pawl_cluster_state", "gauge", "Current state of the cluster (always 1).")
    for c in clusters:
        wave = board.waves[c.name]
        out.sample(1, cluster=c.name, wave=wave.name if wave else "", state=c.standing.kind)
    _runs(out, clusters, now)
    for name, text, value in (
        ("pawl_run_requests_total", "Number of probe requests sent.", "requests"),
        ("pawl_run_requests_failed_total", "Number of probe requests that failed.", "failed"),
    ):
        out.family(name, "counter", text)
        for c in clusters:
            for lane, sent in sorted(c.noticed.counted.items())[:LANES] if c.alive else ():
                out.sample(getattr(sent, value), cluster=c.name, lane=lane)
    return out.text()


def _runs(out: Exposition, clusters: list[Watched], now: float) -> None:
    """Add the metrics of unfinished runs. Prometheus retains the history of finished runs."""
    started = [c for c in clusters if c.standing.steps and c.standing.run]
    runs = [(c.name, *pending) for c in started if (pending := c.to_do(now))]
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
            lambda _, view: _progress(view),
        ),
    ):
        out.family(name, "gauge", text)
        for cluster, plan, view in runs:
            out.sample(value(plan, view), cluster=cluster)


def _progress(view: RunView) -> float:
    times = ((s.started_at, s.ended_at) for s in view.steps.values())
    return max((t for pair in times for t in pair if t), default=view.started_at or 0.0)
