"""Build the metrics client and the metric checks, as configured in pawl.yaml."""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import cached_property

from pawl.core.adapters.prometheus import AlertmanagerSilences, PrometheusMetrics
from pawl.core.adapters.prometheus.http import Http
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.checks import MetricCheck, effective_checks
from pawl.core.verify.analysis.rules import Rule
from pawl.core.verify.checks.collector import MetricsCollector
from pawl.core.verify.checks.monitor import MetricCheckSetup
from pawl.core.verify.checks.silencing import SilenceSetup


class MetricsWiring:
    """The components configured by the `metrics` section of pawl.yaml, created on first use.

    `stack` closes their connections.
    """

    def __init__(self, config: Config, stack: AsyncExitStack) -> None:
        self._config, self._policy = config.metrics, config.policy.metric_checks
        self._stack = stack

    @cached_property
    def metrics(self) -> PrometheusMetrics | None:
        """Return a client for the metrics server, or None if pawl.yaml has no `metrics` section."""
        config = self._config
        if config is None:
            return None
        return PrometheusMetrics(
            self._http(config, "the metrics server", config.url), config.labels
        )

    def _http(self, config: MetricsConfig, server_name: str, url: str) -> Http:
        http = Http(server_name, url, config)
        self._stack.push_async_callback(http.aclose)
        return http

    @cached_property
    def gates(self) -> tuple[MetricCheck, ...]:
        return effective_checks(CATALOG, self._config.checks if self._config else {})

    @cached_property
    def rules(self) -> tuple[Rule, ...]:
        config = self._config
        return load_rules(config.rules, config.expected_alerts) if config else ()

    @cached_property
    def measurer(self) -> MetricsCollector | None:
        config, metrics = self._config, self.metrics
        if config is None or metrics is None:
            return None
        return MetricsCollector(metrics, config, self.gates, self.rules)

    def require_collector(self, only: Sequence[str] = ()) -> MetricsCollector:
        """Return a collector that queries the data for the metric checks named in `only`, or for
        all metric checks if `only` is empty.

        Raises:
            ConfigError: No metrics server is configured, or a check name is unknown.
        """
        measurer = self.measurer
        if measurer is None or self._config is None:
            raise ConfigError(
                "pawl verify",
                [
                    "no metrics are configured, so there is nothing to evaluate. Add `metrics: "
                    "{url: https://…}` to pawl.yaml (docs/how-to/metric-checks.md)."
                ],
            )
        if not only:
            return measurer
        known = {g.name: g for g in measurer.gates}
        if unknown := [name for name in only if name not in known]:
            names = ", ".join(sorted(known))
            raise ConfigError(
                "--check", [f"unknown metric check {name}; known: {names}" for name in unknown]
            )
        gates = [g for name, g in known.items() if name in only]
        return MetricsCollector(measurer.metrics, self._config, gates)

    @property
    def gating(self) -> MetricCheckSetup | None:
        """Return the metric checks for a run, or None if they are off or no metrics are
        configured."""
        policy = self._policy
        if self.measurer is None or policy.mode == "off":
            return None
        is_advisory = policy.mode == "advisory"
        reason = "because policy.metric_checks.mode is advisory." if is_advisory else None
        return MetricCheckSetup(collector=self.measurer, advisory_reason=reason)

    @cached_property
    def silencing(self) -> SilenceSetup | None:
        """Return the settings and client for silencing alerts, or None without an Alertmanager."""
        config = self._config
        if config is None or not config.alertmanager:
            return None
        silences = AlertmanagerSilences(self._http(config, "Alertmanager", config.alertmanager))
        return SilenceSetup(
            silences=silences,
            alerts=config.silenced_alerts,
            tail=config.silence_after,
            labels=config.labels,
        )
