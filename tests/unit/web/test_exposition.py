"""The Prometheus text format."""

from prometheus_client.core import GaugeMetricFamily

from pawl.web.exposition import render_metrics


def test_label_values_are_truncated() -> None:
    family = GaugeMetricFamily("up", "", labels=["probe"])
    family.add_metric(["x" * 500], 1)
    assert f'probe="{"x" * 200}"' in render_metrics([family])
