"""HTTP clients for Prometheus-compatible servers and Alertmanager."""

from pawl.core.adapters.prometheus.alertmanager import AlertmanagerSilences
from pawl.core.adapters.prometheus.server import PrometheusMetrics

__all__ = ["AlertmanagerSilences", "PrometheusMetrics"]
