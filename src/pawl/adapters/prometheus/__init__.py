"""HTTP clients for Prometheus-compatible servers and Alertmanager."""

from pawl.adapters.prometheus.alertmanager import AlertmanagerSilences
from pawl.adapters.prometheus.server import PrometheusMetrics

__all__ = ["AlertmanagerSilences", "PrometheusMetrics"]
