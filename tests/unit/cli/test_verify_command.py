"""`pawl verify` exits with 3 for missing data and 4 for usage errors. Neither is a verdict."""

from contextlib import AsyncExitStack
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.factories.measuring import MetricsWiring
from pawl.app.reporting.verify import split_nodes
from pawl.cli.main import exit_code
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import MetricChecksPolicy, PolicyConfig
from support.cluster_states import cluster, config


def test_unreachable_cluster_exits_3() -> None:
    lost = Unread(source="kube-apiserver on cp-1", why="cannot be reached")

    async def observe() -> ClusterState:
        return ClusterState(cluster="c", taken_at=0.0, unread=(lost,))

    observer: Any = SimpleNamespace(observe=observe)
    with pytest.raises(Unreachable, match="list them with --new") as caught:
        anyio.run(split_nodes, observer, None)
    assert exit_code(caught.value) == 3


@pytest.mark.parametrize("settings", [{}, {"mode": "backtested"}, {"mode": "block"}])
def test_checks_pause_a_run_without_a_backtest(settings: dict[str, Any]) -> None:
    configured = replace(
        config(cluster()),
        metrics=MetricsConfig(url="https://127.0.0.1:1"),
        policy=PolicyConfig(metric_checks=MetricChecksPolicy(**settings)),
    )
    setup = MetricsWiring(configured, AsyncExitStack()).gating
    assert setup is not None
    assert setup.advisory_reason is None


def test_missing_metrics_and_unknown_checks_are_config_errors() -> None:
    configured = config(cluster())
    with pytest.raises(ConfigError, match="no metrics are configured"):
        MetricsWiring(configured, AsyncExitStack()).require_collector()
    configured = replace(configured, metrics=MetricsConfig(url="https://127.0.0.1:1"))
    wiring = MetricsWiring(configured, AsyncExitStack())
    assert [g.name for g in wiring.require_collector(["http-latency"]).gates] == ["http-latency"]
    with pytest.raises(ConfigError, match="unknown metric check cpuu; known: "):
        wiring.require_collector(["cpuu"])
