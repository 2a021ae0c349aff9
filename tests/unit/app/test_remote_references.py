"""Names that only a host or the metrics server can confirm."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.check.remote_references import host_findings, metrics_findings
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.adapters.prometheus.http import Http
from pawl.core.adapters.prometheus.server import PrometheusMetrics
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.simulator.virtual import run_virtual
from support.sim.harness import build_plan
from support.sim.maintenance import cluster_with, hook


class Prometheus(BaseHTTPRequestHandler):
    """Has series of the cluster `shop`, and the alerting rule `HostDown`."""

    def do_POST(self) -> None:
        has_series = b"shop" in self.rfile.read(int(self.headers["Content-Length"]))
        self.respond({"resultType": "vector", "result": [{"value": [1, "3"]}] * has_series})

    def do_GET(self) -> None:
        self.respond({"groups": [{"rules": [{"name": "HostDown"}]}]})

    def respond(self, data: object) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"status": "success", "data": data}).encode())


@pytest.fixture
def url() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), Prometheus) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("cluster", "alert", "expected"),
    [
        ("shop", "HostDown", []),
        ("shpo", "KubeletDown", ["metrics.labels"]),
        ("shop", "HostDonw", ["metrics.silenced_alerts"]),
    ],
)
def test_metrics_server_confirms_labels_and_alerts(
    url: str, cluster: str, alert: str, expected: list[str]
) -> None:
    config = MetricsConfig(
        url=url, labels={"cluster": cluster}, alertmanager=url, silenced_alerts=(alert,)
    )

    async def subjects() -> list[str]:
        http = Http("Prometheus", url, config)
        found = await metrics_findings(config, PrometheusMetrics(http, config.labels), 1.0)
        await http.aclose()
        assert not any(each.is_blocking for each in found)
        return [each.subject for each in found]

    assert anyio.run(subjects) == expected


def test_missing_programs_of_host_hooks_are_reported(tmp_path: Path) -> None:
    async def query(name: str, argv: list[str], *, timeout: float) -> RemoteResult:
        done = await anyio.run_process(argv, check=False)
        return RemoteResult(code=done.returncode, out=done.stdout.decode(), err="")

    async def planned() -> tuple[Any, ...]:
        hooks = [
            replace(hook(f"h{n}", "after_drain"), command=(p,)) for n, p in enumerate(programs)
        ]
        cluster = cluster_with(*hooks)
        return (
            cluster.config,
            build_plan(cluster, Target(reboot="always", pool="default")),
            cluster.state(),
        )

    (tmp_path / "not-executable").touch()
    programs = ["sh", "/bin/sh", "test", "no-such-program", f"{tmp_path}/not-executable", "-v"]
    hosts = SshHosts(cast("Any", SimpleNamespace(query=query)), LayoutConfig(), TimeoutConfig())
    config, plan, state = run_virtual(planned())
    found = anyio.run(host_findings, config, plan, state, hosts)
    assert [each.subject for each in found] == [f"hooks[{n}].command" for n in (3, 4, 5)]
    assert not any(each.is_blocking for each in found)
