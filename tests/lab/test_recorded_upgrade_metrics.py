"""Replays the metrics of healthy lab upgrades in a real Prometheus server.

Each recording contains something that looks like a failure. The metric checks must pass on it, and
must still detect an injected failure.

A recording (`make demo`, 1.36.0 to 1.37.0, scraped every 5 s) stores the points at which each
series started, changed or ended, in seconds from its start.
"""

import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.verification import MetricResult
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.checks.collector import ComparisonScope, MetricsCollector
from support.lab.prometheus import binary, prometheus, query_prometheus
from support.paths import FIXTURES

RECORDED = FIXTURES / "series"
STEP = 5
GATES = {g.name: g for g in CATALOG}


class RecordedUpgrade:
    """A recording: `series` are (name, labels, {second: value}), from 0 to `length`."""

    def __init__(self, name: str) -> None:
        data = json.loads((RECORDED / f"{name}.json").read_text())
        self.length: int = data["length"]
        self.new: frozenset[str] = frozenset(data["new"])
        self.series: list[tuple[str, dict[str, str], dict[int, float]]] = [
            (s["name"], s["labels"], _expand(s["points"])) for s in data["series"]
        ]

    @contextmanager
    def served(self, directory: Path) -> Iterator[tuple[str, float]]:
        """Serve the recording from Prometheus, and yield the URL and the recording's end time."""
        end = int(time.time()) // STEP * STEP
        lines = [
            f"{name}{{{','.join(f'{k}={json.dumps(v)}' for k, v in labels.items())}}} {value} "
            f"{end - self.length + at}"
            for name, labels, points in self.series
            for at, value in points.items()
        ]
        (directory / "recording.txt").write_text("\n".join([*lines, "# EOF\n"]))
        subprocess.run(
            [
                *(binary("promtool"), "tsdb", "create-blocks-from", "--quiet", "openmetrics"),
                *(str(directory / "recording.txt"), str(directory / "data")),
            ],
            check=True,
            stdout=subprocess.DEVNULL,
        )
        for url in prometheus(directory, {"scrape_configs": []}):
            yield url, float(end)


def _expand(points: Sequence[tuple[int, float | None]]) -> dict[int, float]:
    """Expand the change points to one sample per step. None marks the end of a series."""
    collected: dict[int, float] = {}
    for (at, value), (until, _) in pairwise(points):
        if value is not None:
            collected |= dict.fromkeys(range(at, until, STEP), value)
    return collected


def evaluate(
    recording: RecordedUpgrade, gate: str, naive: str, directory: Path
) -> tuple[MetricResult, float]:
    """Return the result of the check, and the maximum of a naive expression for comparison."""
    with recording.served(directory) as (url, end):
        since = end - recording.length
        scope = ComparisonScope(
            new=recording.new, old=frozenset(), since=since, begun=since, now=end
        )
        config = MetricsConfig(url=url, step=STEP, rate_window=60)
        collected = query_prometheus(
            url, lambda m: MetricsCollector(m, config, [GATES[gate]]).collect(scope)
        )
        series: Any = query_prometheus(url, lambda m: m.range(naive, since, end, STEP))
    assert collected.errors == ()
    (result,) = evaluate_checks(collected.comparisons)
    return result, max(v for s in series for v in s.values)


ALL_REQUESTS = (
    'sum(rate(apiserver_request_total{code=~"5.."}[60s])) / sum(rate(apiserver_request_total[60s]))'
)
SLI = (
    "histogram_quantile(0.99, sum by (node, le) "
    "(rate(kubelet_pod_start_sli_duration_seconds_bucket[5m])))"
)


def test_readyz_failures_of_a_draining_api_server_are_not_errors(tmp_path: Path) -> None:
    result, naive = evaluate(
        RecordedUpgrade("api-servers-upgraded"), "api-errors", ALL_REQUESTS, tmp_path
    )
    assert naive > 4 * GATES["api-errors"].limit
    assert result.verdict == "pass", result.why
    assert result.why.startswith("the worst value of ")
    assert " is 0 %" in result.why


def test_real_request_errors_fail_the_check_in_the_same_recording(tmp_path: Path) -> None:
    recording = RecordedUpgrade("api-servers-upgraded")
    name, labels, points = recording.series[0]
    errors = {at: float(at) for at in points}  # One error per second, out of about 25 requests.
    recording.series.append((name, {**labels, "code": "503"}, errors))
    result, _ = evaluate(recording, "api-errors", ALL_REQUESTS, tmp_path)
    assert result.verdict == "fail", result.why


def test_pod_start_that_the_kubelet_recorded_late_is_not_slow(tmp_path: Path) -> None:
    result, naive = evaluate(RecordedUpgrade("pod-observed-late"), "pod-start", SLI, tmp_path)
    assert naive == pytest.approx(119.4)
    assert result.verdict == "pass", result.why


def test_pod_start_that_is_slow_in_both_metrics_fails(tmp_path: Path) -> None:
    recording = RecordedUpgrade("pod-observed-late")
    for name, labels, points in recording.series:
        if "_sli_" not in name and labels.get("le", "+Inf") in ("120", "+Inf"):
            points |= {at: value + 1 for at, value in points.items() if at >= 75}
    result, _ = evaluate(recording, "pod-start", SLI, tmp_path)
    assert result.verdict == "fail", result.why
    assert "on worker-3" in result.why
