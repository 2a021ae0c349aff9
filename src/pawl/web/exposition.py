"""Serialize metrics in the Prometheus text format (version 0.0.4) with prometheus-client."""

from collections.abc import Iterable

from prometheus_client import Metric, generate_latest

MAX_LABEL_LENGTH = 200
"""Label values are truncated to this many characters, because they can come from the cluster."""


def render_metrics(families: Iterable[Metric]) -> str:
    """Return the body of a `/metrics` response."""
    return generate_latest(_Snapshot(families)).decode()


class _Snapshot:
    """A Prometheus collector that yields precomputed metric families."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    def collect(self) -> Iterable[Metric]:
        for family in self._families:
            exported = Metric(family.name, family.documentation, family.type)
            for sample in family.samples:
                truncated = {
                    name: value[:MAX_LABEL_LENGTH] for name, value in sample.labels.items()
                }
                exported.add_sample(sample.name, truncated, sample.value)
            yield exported
