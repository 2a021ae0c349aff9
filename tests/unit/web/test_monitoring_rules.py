"""The alert rules and dashboard in deploy/monitoring match the metrics of `pawl serve`."""

import json
import re
import shutil
import subprocess
import time
from pathlib import Path

import anyio
import msgspec
import pytest
import yaml
from msgspec.structs import replace

from pawl.core.model.probe_records import Request
from pawl.core.model.run_state import RunState, StepState
from pawl.core.scheduling.predict import worked_seconds
from pawl.core.verify.prober.process import ProberProcess
from pawl.web.metrics import PATH
from pawl.web.user_impact import UserImpact
from support.paths import ROOT
from support.sites import RecordingLauncher, Site, signed_in_client

SHIPPED = ROOT / "deploy" / "monitoring"
RULES = SHIPPED / "pawl.rules.yml"
SAMPLE = re.compile(r'^(pawl_\w+)(?:\{((?:\w+="(?:[^"\\\n]|\\.)*",?)+)\})? [-+.\de]+$')


def queries() -> list[str]:
    rules = yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
    dashboard = json.loads((SHIPPED / "pawl-dashboard.json").read_text())
    shown = [t["expr"] for panel in dashboard["panels"] for t in panel["targets"]]
    return [*(r["expr"] for r in rules), *shown]


def test_every_metric_in_rules_and_dashboard_is_exported(tmp_path: Path) -> None:
    running = (
        Site(tmp_path, "works")
        .planned()
        .approved()
        .with_started_run(9)
        .with_probe_results(failed=2)
    )
    Site(tmp_path, "failed").planned().approved().with_started_run(3).ended(
        "failed", "The disk is full."
    )
    Site(tmp_path, "done").with_completed_run()
    lines = []

    async def scenario() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            response = await client.get(PATH)
            assert response.headers["content-type"].startswith("text/plain; version=0.0.4")
            lines.extend(response.text.splitlines())

    anyio.run(scenario)
    samples = [SAMPLE.fullmatch(line) for line in lines if not line.startswith("#")]
    assert all(samples), lines
    assert 'pawl_cluster_state{cluster="failed",state="failed"} 1.0' in lines
    assert f'pawl_run_steps{{cluster="works"}} {len(running.plan.steps)}.0' in lines
    assert 'pawl_run_requests_failed_total{cluster="works",probe="api new"} 0.0' in lines
    known = {line.split()[2] for line in lines if line.startswith("# TYPE")}
    used = {name for query in queries() for name in re.findall(r"\bpawl_\w+", query)}
    assert used <= known


def test_operator_objects_match_the_service_and_the_rule_file() -> None:
    monitor, rule = yaml.safe_load_all((SHIPPED / "prometheus-operator.yaml").read_text())
    service, _ = yaml.safe_load_all((ROOT / "deploy/web-ui/web-ui.yaml").read_text())
    assert rule["spec"] == yaml.safe_load(RULES.read_text())
    assert monitor["metadata"]["namespace"] == service["metadata"]["namespace"]
    assert monitor["spec"]["selector"]["matchLabels"] == service["metadata"]["labels"]
    (endpoint,) = monitor["spec"]["endpoints"]
    targets = {port["name"]: port["targetPort"] for port in service["spec"]["ports"]}
    assert (targets[endpoint["port"]], endpoint["path"]) == ("web-ui", PATH)


def test_failures_from_before_a_web_ui_restart_are_not_counted(tmp_path: Path) -> None:
    folder = Site(tmp_path, "works").with_probe_results(failed=2).state / "probes"
    seen = UserImpact(ProberProcess(tmp_path, folder))
    assert seen.read()
    new = Request(at=time.time(), probe="api new", op="GET", ms=9.0, status=0, error="refused")
    for name in ("probe-20270101T000000Z.ndjson", "probe-20270102T000000Z.ndjson"):
        with (folder / name).open("ab") as file:
            file.write(msgspec.json.encode(new) + b"\n")
        assert seen.read()
    assert seen.counters["api new"].failed == 2


CASES = {
    "PawlRunStopped": (
        {
            'pawl_cluster_state{cluster="a",state="failed"}': "1x60",
            'pawl_run_steps{cluster="a"}': "33x60",
        },
        "5m",
    ),
    "PawlClustersUnusable": (
        {f'pawl_cluster_state{{cluster="{name}",state="stopped"}}': "1x60" for name in "abc"},
        "20m",
    ),
    "PawlApprovalMissing": ({'pawl_cluster_state{cluster="a",state="approval"}': "1x400"}, "5h"),
    "PawlRunNoProgress": (
        {
            'pawl_run_last_progress_timestamp_seconds{cluster="a"}': "0x400",
            'pawl_cluster_state{cluster="a",state="running"}': "1x400",
        },
        "3h",
    ),
    "PawlRunLate": (
        {
            'pawl_run_duration_seconds{cluster="a"}': "0+60x200",
            'pawl_run_predicted_duration_seconds{cluster="a"}': "3600x200",
            'pawl_cluster_state{cluster="a",state="running"}': "1x200",
        },
        "2h",
    ),
    "PawlProbeRequestsFailing": (
        {'pawl_run_requests_failed_total{cluster="a",probe="api"}': "0 0 0 3 3 3"},
        "4m",
    ),
    "PawlServerDown": ({"other": "1x60"}, "10m"),
}
"""Maps each alert to per-minute series that trigger it and the time by which it must fire."""


QUIET = {
    "PawlRunNoProgress": (
        {
            'pawl_run_last_progress_timestamp_seconds{cluster="a"}': "0x601 36120x60",
            'pawl_cluster_state{cluster="a",state="running"}': "_x599 1x60",
        },
        "601m",
    ),
    "PawlRunStopped": ({'pawl_cluster_state{cluster="a",state="stopped"}': "1x60"}, "30m"),
}
"""Series that must not trigger the alert: a run that continues after a 10 h wait for approval, and
a cluster whose journal cannot be read."""


def test_time_waiting_for_approvals_and_windows_is_not_counted() -> None:
    """Regression test: PawlRunLate fired for every run that waited at a point of no return."""
    steps = [
        StepState(id="a", started_at=10.0, ended_at=40.0),
        StepState(id="b", started_at=20.0, ended_at=50.0),
        StepState(id="killed", started_at=60.0),
        StepState(id="works", started_at=90_000.0, running=True),
    ]
    state = RunState(started_at=0.0, steps={s.id: s for s in steps})
    assert worked_seconds(state, 90_060.0) == 40.0 + 60.0
    assert worked_seconds(replace(state, ended_at=90_030.0), 99_999.0) == 40.0 + 30.0


@pytest.mark.system
def test_promtool_loads_the_rules_and_each_fires(tmp_path: Path) -> None:
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("promtool is not installed; `make setup` does")
    alerts = [r["alert"] for r in yaml.safe_load(RULES.read_text())["groups"][0]["rules"]]
    assert sorted(alerts) == sorted(CASES)
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": s, "values": v} for s, v in series.items()],
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="{alert}",alertstate="firing"}})',
                    "eval_time": at,
                    "exp_samples": [{"labels": "{}", "value": 1}] if cases is CASES else [],
                }
            ],
        }
        for cases in (CASES, QUIET)
        for alert, (series, at) in cases.items()
    ]
    file = tmp_path / "tests.yml"
    given = {"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": tests}
    file.write_text(yaml.safe_dump(given))
    result = subprocess.run([promtool, "test", "rules", str(file)], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
