"""Serialize metrics in the Prometheus text format (version 0.0.4) with prometheus-client."""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client import Metric, generate_latest

MAX_LABEL_LENGTH = 200
"""Label values are truncated to this many characters, because they can come from the cluster."""


def render_metrics(families: Iterable[Metric], **common_labels: str) -> str:
    """Return the body of a `/metrics` response, with `common_labels` added to every sample."""
    return generate_latest(_Snapshot(families, common_labels)).decode()


class _Snapshot:
    """A Prometheus collector that yields precomputed metric families."""

    def __init__(self, families: Iterable[Metric], common_labels: dict[str, str]) -> None:
        self._families, self._common_labels = families, common_labels

    def collect(self) -> Iterable[Metric]:
        for family in self._families:
            exported = Metric(family.name, family.documentation, family.type)
            for sample in family.samples:
                labels = {**self._common_labels, **sample.labels}
                truncated = {name: value[:MAX_LABEL_LENGTH] for name, value in labels.items()}
                exported.add_sample(sample.name, truncated, sample.value)
            yield exported
