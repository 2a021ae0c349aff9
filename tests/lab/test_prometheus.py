"""Tests the adapters, metric checks, `pawl verify` and silences with real Prometheus and
Alertmanager processes on loopback.

promtool writes the history from a text file, so the tests do not have to wait for it.
"""

import asyncio
import json
import math
import random
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.prometheus import AlertmanagerSilences
from pawl.core.adapters.prometheus.http import Http
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.verification import MetricResult
from pawl.core.ports.metrics import MetricsRefused
from pawl.core.ports.silences import Matcher, Silence
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.rules import Rule
from pawl.core.verify.checks.collector import ComparisonScope, MetricsCollector
from pawl.core.verify.checks.silencing import Silencer, SilenceSetup
from support.lab.prometheus import TIMEOUT_SECONDS, binary, prometheus, query_prometheus, serve
from support.paths import FIXTURES, ROOT
from support.pki import credentials
from support.ports import free_port
from support.sites import Site

STEP = 30.0
DAY = 86400.0
WEEK = 7 * DAY
SHIPPED_RULES = ROOT / "deploy" / "monitoring" / "pawl.rules.yml"
DASHBOARD = SHIPPED_RULES.with_name("pawl-dashboard.json")


# A live Prometheus server with an exporter and a rule


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    binary("prometheus")
    directory = tmp_path_factory.mktemp("live")

    class Exporter(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = b'demo_level{pod="web-1",namespace="shop"} 7\ndemo_nan NaN\n'
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *args: object) -> None:
            return

    Site(directory, "shop").planned().approved().with_started_run(3).ended(
        "failed", "The disk is full."
    )
    page = f"127.0.0.1:{free_port()}"
    serves = [sys.executable, "-m", "pawl", "serve", str(directory / "shop" / "pawl.yaml")]
    served = serve([*serves, "--listen", page], f"http://{page}/metrics")
    exporter = HTTPServer(("127.0.0.1", 0), Exporter)
    threading.Thread(target=exporter.serve_forever, daemon=True).start()
    rules = {
        "groups": [
            {
                "name": "demo",
                "rules": [
                    {"record": "demo:double", "expr": "demo_level * 2"},
                    {
                        "alert": "LevelHigh",
                        "expr": "demo_level > 5",
                        "for": "15m",
                        "labels": {"severity": "warning"},
                    },
                    {"alert": "LevelAbsurd", "expr": "demo_level > 500"},
                ],
            }
        ]
    }
    (directory / "rules.yml").write_text(yaml.safe_dump(rules))
    yield from prometheus(
        directory,
        {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(directory / "rules.yml"), str(SHIPPED_RULES)],
            "scrape_configs": [
                {
                    "job_name": "demo",
                    "static_configs": [{"targets": [f"127.0.0.1:{exporter.server_address[1]}"]}],
                },
                {"job_name": "pawl", "static_configs": [{"targets": [page]}]},
                {"job_name": "etcd", "static_configs": [{"targets": ["127.0.0.1:1"]}]},
            ],
        },
    )
    exporter.shutdown()
    served.terminate()
    served.wait(TIMEOUT_SECONDS)


def eventually(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (found := condition()):
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        time.sleep(0.2)
    return found


def test_scraped_series_is_returned_by_instant_and_range_queries(live: str) -> None:
    (series,) = eventually(
        lambda: query_prometheus(live, lambda m: m.query("demo_level", time.time()))
    )
    assert series.labels["pod"] == "web-1"
    assert series.values == (7.0,)

    def ranged() -> Any:
        now = time.time()
        found = query_prometheus(live, lambda m: m.range("demo_level", now - 3, now, 1.0))
        return found if found and len(found[0].at) >= 2 else None

    (line,) = eventually(ranged)
    assert set(line.values) == {7.0}
    assert query_prometheus(live, lambda m: m.query("demo_nan", time.time())) == ()
    assert query_prometheus(live, lambda m: m.query("nothing_of_that_name", time.time())) == ()
    (scalar,) = query_prometheus(live, lambda m: m.query("1 + 1", time.time()))
    assert scalar.values == (2.0,)


def test_shipped_rules_match_the_metrics_of_the_web_ui(live: str) -> None:
    rules = {r.name: r.expr for r in load_rules([str(SHIPPED_RULES)])}
    (stopped,) = eventually(
        lambda: query_prometheus(live, lambda m: m.query(rules["PawlRunStopped"], time.time()))
    )
    assert (stopped.labels["cluster"], stopped.labels["state"]) == ("shop", "failed")
    assert query_prometheus(live, lambda m: m.query(rules["PawlServerDown"], time.time())) == ()


def test_shipped_rules_load_and_alert_on_a_failed_run(live: str) -> None:
    def evaluated() -> Any:
        with urllib.request.urlopen(f"{live}/api/v1/rules", timeout=60) as run_query:
            groups = json.load(run_query)["data"]["groups"]
        rules = {r["name"]: r for g in groups if g["name"] == "pawl" for r in g["rules"]}
        assert rules.keys() == {r.name for r in load_rules([str(SHIPPED_RULES)])}
        known = all(r["health"] != "unknown" for r in rules.values())
        return rules if known and rules["PawlRunStopped"]["alerts"] else None

    rules = eventually(evaluated)
    assert {n: r.get("lastError") for n, r in rules.items() if r["health"] != "ok"} == {}
    assert [a["labels"]["cluster"] for a in rules["PawlRunStopped"]["alerts"]] == ["shop"]


def test_every_dashboard_query_returns_data(live: str) -> None:
    """The prober queries are exempt because no prober has run."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    queries = [t["expr"].replace("$cluster", ".*") for panel in panels for t in panel["targets"]]

    def run_query(query: str) -> Any:
        return query_prometheus(live, lambda m: m.query(query, time.time()))

    eventually(lambda: run_query("pawl_run_steps"))
    assert queries
    assert [q for q in queries if not run_query(q) and "pawl_run_requests" not in q] == []


def test_invalid_query_is_rejected_with_the_server_error(live: str) -> None:
    with pytest.raises(MetricsRefused, match="parse error"):
        query_prometheus(live, lambda m: m.query("rate(demo_level[", time.time()))
    with pytest.raises(MetricsRefused, match="numeric time series"):
        query_prometheus(live, lambda m: m.query('"text"', time.time()))


def test_every_shipped_query_is_accepted(live: str) -> None:
    def last_minute(query: str) -> Any:
        now = time.time()
        return query_prometheus(live, lambda m: m.range(query, now - 60, now, 15.0))

    for check in CATALOG:
        assert last_minute(check.query.replace("$window", "60s")) == (), check.name


def test_rule_is_evaluated_while_its_alert_is_pending(live: str) -> None:
    pending = 'ALERTS{alertstate="pending",alertname!~"Pawl.*"}'
    (alert,) = eventually(lambda: query_prometheus(live, lambda m: m.query(pending, time.time())))
    assert alert.labels["alertname"] == "LevelHigh"

    def results(**more: Any) -> tuple[MetricResult, ...]:
        config = MetricsConfig(url=live, step=1.0, warm_up=2.0, **more)
        rule = Rule(name="Mine", expr="demo_level > 5", hold=900.0, source="mine.yaml")
        now = time.time()
        situation = ComparisonScope(
            new=frozenset(), old=frozenset(), since=now - 5, begun=now - 3600, now=now
        )
        given = () if more else (rule,)
        made = query_prometheus(
            live, lambda m: MetricsCollector(m, config, (), given).collect(situation)
        )
        assert made.errors == ()
        return tuple(made.rules)

    def failing(**more: Any) -> Any:
        return [r for r in results(**more) if r.verdict == "fail"]

    eventually(failing)
    shipped = tuple(r.name for r in load_rules([str(SHIPPED_RULES)]))
    (server,) = eventually(lambda: failing(server_rules=True, expected_alerts=shipped))
    assert server.check == "rule LevelHigh"
    assert failing(server_rules=True, expected_alerts=(*shipped, "LevelHigh")) == []


def test_upstream_rules_fail_before_their_alerts_would_fire(live: str) -> None:
    fixtures = FIXTURES / "rules"
    rules = load_rules(
        [str(fixtures / "etcd-mixin.yaml"), str(fixtures / "kube-state-metrics.yaml")]
    )
    config = MetricsConfig(url=live, step=1.0)

    def results() -> tuple[MetricResult, ...]:
        now = time.time()
        situation = ComparisonScope(
            new=frozenset(), old=frozenset(), since=now - 5, begun=now - 3600, now=now
        )
        made = query_prometheus(
            live, lambda m: MetricsCollector(m, config, (), rules).collect(situation)
        )
        assert made.errors == ()
        assert len(made.rules) == len(rules) == 18, "the server accepts every expression"
        return tuple(made.rules)

    # The only etcd member is down. These rules have a `for` of 10 and 3 minutes.
    down = {"rule etcdMembersDown", "rule etcdInsufficientMembers"}
    eventually(lambda: {r.check for r in results() if r.verdict == "fail"} == down)


# A Prometheus server with a day of history

NODES = [f"n{i}" for i in range(1, 7)]
NEW = ("n1", "n2", "n3")
SPAN = 1800.0


def day_of(end: float, slow: float) -> str:
    """Return OpenMetrics text for one healthy day that ends with an upgrade.

    Pods on the new nodes start `SPAN` seconds before `end` and are slower by the factor `slow`. The
    workload `solo` runs only on a new node and has two hours of data in each of the last four
    weeks.
    """
    rng = random.Random(4)
    info: list[str] = []
    starts: list[str] = []
    total: list[str] = []
    seconds: list[str] = []
    counts: list[str] = []

    def pod(name: str, workload: str, node: str, a: float, b: float, latency: float) -> None:
        labels = f'namespace="shop",pod="{name}"'
        place = f'{labels},node="{node}",created_by_kind="StatefulSet",created_by_name="{workload}"'
        requests = spent = 0.0
        at = math.ceil(a / STEP) * STEP
        while at <= b:
            rate = 20 * (1 + 0.4 * math.sin(at / DAY * 2 * math.pi)) * rng.gauss(1, 0.05)
            requests += rate * STEP
            spent += rate * STEP * latency * rng.gauss(1, 0.05)
            info.append(f"kube_pod_info{{{place}}} 1 {at:.0f}")
            starts.append(f"kube_pod_start_time{{{labels}}} {a:.0f} {at:.0f}")
            total.append(f'http_requests_total{{{labels},code="200"}} {requests:.3f} {at:.0f}')
            seconds.append(f"http_request_duration_seconds_sum{{{labels}}} {spent:.5f} {at:.0f}")
            counts.append(
                f"http_request_duration_seconds_count{{{labels}}} {requests:.3f} {at:.0f}"
            )
            at += STEP

    for index, node in enumerate(NODES):
        change = end - SPAN if node in NEW else end
        pod(f"web-{index}", "web", node, end - DAY, change, 0.1)
        if node in NEW:
            pod(f"web-new-{index}", "web", node, change, end, 0.1 * slow)
    for weeks in (0, 1, 2, 3):
        a = end - weeks * WEEK - 2 * 3600
        pod("solo-0", "solo", "n1", a, end - weeks * WEEK + 600 * (weeks > 0), 0.2)
    both = "\n".join([*seconds, *counts])
    return (
        "# TYPE kube_pod_info gauge\n" + "\n".join(info)
        + "\n# TYPE kube_pod_start_time gauge\n" + "\n".join(starts)
        + "\n# TYPE http_requests counter\n" + "\n".join(total)
        + "\n# TYPE http_request_duration_seconds summary\n" + both
        + "\n# EOF\n"
    )  # fmt: skip


@pytest.fixture(scope="module")
def past(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, float]]:
    directory = tmp_path_factory.mktemp("past")
    end = math.floor(time.time() / STEP) * STEP
    (directory / "day.txt").write_text(day_of(end, 1.25))
    subprocess.run(
        [
            binary("promtool"), "tsdb", "create-blocks-from", "--quiet", "openmetrics",
            str(directory / "day.txt"), str(directory / "data"),
        ],
        check=True,
        stdout=subprocess.DEVNULL,
    )  # fmt: skip
    for url in prometheus(directory, {"scrape_configs": []}):
        yield url, end


def config_of(url: str) -> MetricsConfig:
    return MetricsConfig(url=url, step=STEP, rate_window=60.0)


def measured(past: tuple[str, float], new: frozenset[str], now: float) -> dict[str, MetricResult]:
    url, _ = past
    scope = ComparisonScope(
        new=new, old=frozenset(NODES) - new, since=now - SPAN, begun=now - SPAN, now=now
    )
    collected = query_prometheus(
        url, lambda m: MetricsCollector(m, config_of(url), CATALOG).collect(scope)
    )
    assert collected.errors == ()
    return {r.key: r for r in evaluate_checks(collected.comparisons)}


def test_slower_pods_on_new_nodes_are_detected(past: tuple[str, float]) -> None:
    found = measured(past, frozenset(NEW), past[1])
    slow = found["http-latency/shop/StatefulSet/web"]
    assert slow.verdict == "fail", slow.why
    assert slow.change == pytest.approx(0.25, abs=0.05)
    assert found["http-5xx/shop/StatefulSet/web"].verdict == "pass"
    assert found["cpu/the cluster"].verdict == "absent"


def test_earlier_weeks_are_the_baseline_when_no_old_node_remains(past: tuple[str, float]) -> None:
    found = measured(past, frozenset(NEW), past[1])["http-latency/shop/StatefulSet/solo"]
    assert found.control_type == "earlier weeks", found.why
    assert found.verdict == "pass", found.why


def test_healthy_hour_passes(past: tuple[str, float]) -> None:
    found = measured(past, frozenset({"n4"}), past[1] - 3 * 3600)
    assert found["http-latency/shop/StatefulSet/web"].verdict == "pass"


@pytest.fixture
def configured(past: tuple[str, float], tmp_path: Path) -> Path:
    credentials(tmp_path)
    text = {
        "cluster": "shop",
        "hosts": [{"name": "cp-1", "address": "198.18.0.1", "roles": ["control-plane", "etcd"]}],
        "ssh": {"key": "key", "known_hosts": "known_hosts"},
        "etcd": {"ca": "ca.crt", "cert": "etcd.crt", "key": "etcd.key"},
        "api": {"endpoint": "https://198.18.0.1:6443", "kubeconfig": "kubeconfig"},
        "metrics": {"url": past[0], "step": STEP, "rate_window": 60},
    }
    path = tmp_path / "pawl.yaml"
    path.write_text(yaml.safe_dump(text))
    return path


def pawl(configured: Path, *arguments: str) -> tuple[int, str]:
    import sys

    done = subprocess.run(
        [sys.executable, "-m", "pawl", "verify", *arguments, "--config", str(configured)],
        capture_output=True,
        text=True,
        timeout=600,
    )
    return done.returncode, done.stdout + done.stderr


def test_verify_command_evaluates_checks_and_draws_charts(configured: Path) -> None:
    code, output = pawl(configured, "--new", "n1", "n2", "n3")
    assert code == 1, output
    print(output)
    assert "fail: http latency of shop/StatefulSet/web is 12" in output
    assert any(bar in output for bar in "▁▂▃▄▅▆▇█")
    code, output = pawl(configured, "--new", "n1", "--check", "http-5xx", "-o", "json")
    assert code == 0, output
    assert json.loads(output)["verdict"] == "pass"
    code, output = pawl(configured, "--new", "n9")
    assert code == 4
    assert "n9" in output


def test_backtest_passes_on_healthy_history(configured: Path) -> None:
    code, output = pawl(configured, "--backtest", "--windows", "24", "--days", "0.9", "-o", "json")
    found = json.loads(output)
    outcomes = [w["outcome"] for w in found["windows"]]
    assert found["errors"] == []
    assert outcomes.count("pass") >= 20, output[-2000:]
    # Only the newest windows contain the real slowdown, so no others may fail.
    assert all(w["end"] > found["at"] - SPAN - 300 for w in found["windows"]
               if w["outcome"] == "fail")  # fmt: skip
    assert code in (0, 1)


# Silences


@pytest.fixture(scope="module")
def alertmanager(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    executable = binary("prometheus-alertmanager")
    directory = tmp_path_factory.mktemp("alertmanager")
    config = {"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}
    (directory / "alertmanager.yml").write_text(yaml.safe_dump(config))
    url = f"http://127.0.0.1:{free_port()}"
    process = serve(
        [
            executable,
            f"--config.file={directory / 'alertmanager.yml'}",
            f"--storage.path={directory / 'data'}",
            f"--web.listen-address={url.removeprefix('http://')}",
            "--cluster.listen-address=",
        ],
        f"{url}/-/ready",
    )
    yield url
    process.terminate()
    process.wait(TIMEOUT_SECONDS)


def fire(url: str, *alerts: dict[str, str]) -> None:
    body = json.dumps([{"labels": a} for a in alerts]).encode()
    request = urllib.request.Request(
        f"{url}/api/v2/alerts", body, {"Content-Type": "application/json"}
    )
    urllib.request.urlopen(request, timeout=60).close()


def state_of(url: str, name: str, **labels: str) -> str:
    with urllib.request.urlopen(f"{url}/api/v2/alerts", timeout=60) as response:
        for alert in json.load(response):
            if alert["labels"] == {"alertname": name, **labels}:
                return str(alert["status"]["state"])
    return ""


def with_silences(url: str, call: Callable[[AlertmanagerSilences], Any]) -> Any:
    async def run() -> Any:
        http = Http("Alertmanager", url, MetricsConfig(url=url, timeout=60.0))
        try:
            return await call(AlertmanagerSilences(http))
        finally:
            await http.aclose()

    return asyncio.run(run())


def test_silence_is_created_renewed_and_expires(alertmanager: str) -> None:
    now = time.time()
    expected = Silence(
        id="", matchers=(Matcher(name="alertname", value="Lapse.*", regex=True),),
        starts=now, ends=now + 300, by="pawl:test",
    )  # fmt: skip
    fire(alertmanager, {"alertname": "Lapses"})
    held = with_silences(alertmanager, lambda s: s.upsert(expected))
    eventually(lambda: state_of(alertmanager, "Lapses") == "suppressed")
    longer = with_silences(alertmanager, lambda s: s.upsert(replace(held, ends=now + 600)))
    (active,) = with_silences(alertmanager, lambda s: s.active("pawl:test"))
    assert active.id == longer.id
    assert active.ends == pytest.approx(now + 600, abs=1.5)
    assert with_silences(alertmanager, lambda s: s.active("another user")) == ()
    # Stop renewing the silence, as if pawl had crashed.
    with_silences(alertmanager, lambda s: s.upsert(replace(longer, ends=time.time() + 8)))
    eventually(lambda: state_of(alertmanager, "Lapses") == "active")
    assert with_silences(alertmanager, lambda s: s.active("pawl:test")) == ()


def test_deleted_silence_is_recreated(alertmanager: str) -> None:
    now = time.time()
    expected = Silence(
        id="", matchers=(Matcher(name="alertname", value="Ends"),), starts=now, ends=now + 60,
        by="pawl:ends",
    )  # fmt: skip
    nowhere = "00000000-0000-0000-0000-000000000000"
    again = with_silences(alertmanager, lambda s: s.upsert(replace(expected, id=nowhere)))
    assert again.id not in ("", nowhere)


def test_only_configured_alerts_of_the_active_host_are_silenced(alertmanager: str) -> None:
    fire(
        alertmanager,
        {"alertname": "KubeletDown", "node": "w-1"},
        {"alertname": "KubeletDown", "node": "w-2"},
        {"alertname": "TargetDown", "instance": "198.18.0.101:9100"},
        {"alertname": "DiskFull", "node": "w-1"},
    )
    working: dict[str, frozenset[str]] = {"w-1": frozenset({"w-1", "198.18.0.101"})}
    warnings: list[str] = []

    async def update_silences() -> tuple[int, int]:
        http = Http("Alertmanager", alertmanager, MetricsConfig(url=alertmanager, timeout=60.0))
        silences = AlertmanagerSilences(http)
        silencing = SilenceSetup(silences=silences, alerts=("KubeletDown", "TargetDown"))

        def silencer() -> Silencer:
            return Silencer(silencing, SystemClock(), "pawl:run", lambda: working, warnings.append)

        await silencer().reconcile()
        second = silencer()  # A new process after a crash reuses the existing silences.
        await second.reconcile()
        held = len(await silences.active("pawl:run"))
        working.clear()
        await second.reconcile()
        left = await silences.active("pawl:run")
        await http.aclose()
        return held, sum(s.ends - time.time() <= 301 for s in left)

    held, shortened = asyncio.run(update_silences())
    assert (held, shortened, warnings) == (2, 2, [])
    eventually(lambda: state_of(alertmanager, "KubeletDown", node="w-1") == "suppressed")
    eventually(
        lambda: state_of(alertmanager, "TargetDown", instance="198.18.0.101:9100") == "suppressed"
    )
    assert state_of(alertmanager, "KubeletDown", node="w-2") == "active"
    assert state_of(alertmanager, "DiskFull", node="w-1") == "active"
