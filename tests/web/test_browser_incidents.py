"""In a real browser, the pages follow real pawl processes through an upgrade and an incident.

Each page is also checked for accessibility and at the width of a phone. To keep its screenshots,
set SCREENSHOTS to a directory.
"""

import json
import os
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import uvicorn

from pawl.app.runs.launch import Launcher
from pawl.core.adapters.store import SqliteJournal
from pawl.simulator.kubernetes.pods import Deployment
from pawl.web.dashboard import Dashboard
from pawl.web.served_clusters import load_served_clusters
from pawl.web.server import application
from support.browser import HAS_CHROMEDRIVER, Browser, driver
from support.ports import free_port
from support.sim.settings import NEW, OLD
from support.sim.stepped import SteppedCluster
from support.sites import ROLES, RecordingLauncher, Site

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not HAS_CHROMEDRIVER, reason="needs Chromium and chromedriver in PATH"),
]

ORDERS = "shop/Deployment/orders"
TYPED = "see pawl status,  and `this`?"
LEA = {"X-Forwarded-User": "lea", "X-Forwarded-Groups": "leads"}
COLORED_PIXELS = """
    const canvas = document.querySelector("#latency-chart canvas");
    const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
    return data.filter((red, i) => i % 4 == 0 && Math.abs(red - data[i + 2]) > 60).length;
"""
"""A script that counts the pixels of the chart's lines. Its axes and its grid are gray."""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with driver() as address:
        browser = Browser(address)
        yield browser
        browser.close()


class Tab:
    """A browser tab with the web UI of one cluster."""

    def __init__(self, browser: Browser, url: str, at: Path) -> None:
        self.browser, self.url = browser, url
        self._pictures = Path(os.environ.get("SCREENSHOTS") or at)

    def open(self, path: str) -> None:
        self.browser.open(self.url + path)

    def press(self, action: str, reason: str = "") -> None:
        if reason:
            self.browser.type(f"#action-{action} [name=reason]", reason)
        self.browser.click(f"#action-{action} button")

    def shows(self, state: str) -> None:
        """Wait until the cluster's badge and the tab's title show a state, without a reload."""
        self.browser.until_title(f": {state} - pawl")
        self.browser.until(state, ".title .badge")

    def inspect(self, name: str) -> None:
        """Check the page at desktop width, and then at phone width, which stays in effect."""
        browser = self.browser
        for device, width in (("desktop", 1200), ("phone", 390)):
            browser.set_appearance(width=width)
            height = browser.run("return document.documentElement.scrollHeight")
            browser.set_appearance(width=width, height=min(height, 2200))
            assert browser.run("return document.documentElement.scrollWidth") <= width, name
            browser.save_screenshot(self._pictures / f"{name}-{device}.png")
        assert browser.barriers() == [], name
        browser.set_appearance(width=390, height=800)


@contextmanager
def serving(browser: Browser, file: Path, launcher: Launcher) -> Iterator[Tab]:
    """Serve one cluster from a thread, so that the test controls the processes that it starts."""
    board, port = Dashboard(load_served_clusters([file])), free_port()
    app = application(board, launcher)
    server = uvicorn.Server(uvicorn.Config(app, port=port, log_level="warning"))
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        while thread.is_alive() and not (server.started and board.version):
            time.sleep(0.1)
        browser.headers(**LEA)
        browser.set_appearance()
        yield Tab(browser, f"http://127.0.0.1:{port}", file.parent)
    finally:
        browser.open("about:blank")
        board.closing = server.should_exit = True
        thread.join()
        if isinstance(launcher, SteppedCluster):
            launcher.kill_all()


def shop(at: Path, *deployments: Deployment, **policy: object) -> SteppedCluster:
    cluster = SteppedCluster(at, "shop", *deployments, workers=2)
    cluster.settings["web_ui"] = {"trusted_proxies": ["127.0.0.1"], **ROLES}
    cluster.settings["policy"] |= policy
    cluster.write_settings()
    return cluster


def plan(cluster: SteppedCluster) -> str:
    output = cluster.pawl(f"plan --to {NEW} --etcd keep --by ana")
    return str(re.findall(r"Plan (\w{12})", output)[0])


def finish(cluster: SteppedCluster) -> None:
    while any(process.is_alive for process in cluster.processes):
        cluster.advance(3600)


def test_approved_plan_starts_only_on_request_and_can_be_canceled(
    browser: Browser, tmp_path: Path
) -> None:
    day = (time.gmtime().tm_mday + 13) % 28 + 1  # two weeks from now
    window = [{"rule": f"FREQ=MONTHLY;BYMONTHDAY={day}", "duration": 86400}]
    redis = Deployment("shop", "redis", 1, kind="StatefulSet", service=True)
    cluster = shop(tmp_path, redis, window=window)
    digest = plan(cluster)
    with serving(browser, cluster.file, cluster) as tab:
        tab.open("/")
        assert "needs approval: 1" in browser.text("#totals")
        assert "--config" not in browser.text(".rows")
        tab.inspect("list")
        browser.click(".rows .button")
        browser.until("App downtime")
        assert browser.run("return scrollY") == 0, "a phone must show the plan before the button"
        tab.open(f"/cluster/shop/plan/{digest}")
        assert "by ana" in browser.text("#summary")
        assert re.search(
            r"API downtime\s+none.*\sApp downtime\s+shop/StatefulSet/redis", browser.text()
        )
        subjects = browser.run(
            "return [...document.querySelectorAll('.impacts th div')].map(e => e.innerText)"
        )
        assert "shop/StatefulSet/redis" in subjects
        assert len(subjects) == len(set(subjects))
        assert NEW in browser.text(".diff")
        tab.inspect("plan")
        browser.type("#approval [name=reason]", TYPED)
        browser.click("#approval button")
        tab.shows("approved, not started")
        assert "begins" not in browser.text("#status")
        assert f"lea approved the plan: {TYPED}" in browser.text("#approvals")
        tab.inspect("approved")
        tab.press("run")
        tab.shows("waiting")
        assert "The run begins on" in browser.text("#status")
        cluster.advance(30)
        tab.inspect("waiting")
        tab.press("cancel", "  ")
        assert not browser.run("return document.querySelector('#action-cancel').checkValidity()")
        tab.press("cancel", TYPED)
        tab.shows("nothing planned")
        assert f"canceled by lea: {TYPED}" in browser.text("#status")
        finish(cluster)
        assert (cluster.processes[-1].code, cluster.versions()) == (2, {OLD})
        tab.inspect("canceled")
        browser.headers()
        tab.open("/")
        assert browser.run("return getComputedStyle(document.body).margin") == "0px"
        tab.inspect("signed-out")


def test_quick_resume_continues_and_a_preview_changes_nothing(
    browser: Browser, tmp_path: Path
) -> None:
    cluster = shop(tmp_path)
    digest = plan(cluster)
    cluster.pawl(f"approve {digest} plan control-plane-finalize")
    with serving(browser, cluster.file, cluster) as tab:
        tab.open("/cluster/shop")
        tab.press("run")
        tab.shows("starting")
        assert "Start" not in browser.text("#actions")
        cluster.advance(30)
        tab.shows("running")
        assert "waiting for a maintenance window" not in browser.text()
        tab.press("pause", TYPED)
        tab.shows("pausing")
        tab.inspect("pausing")
        while cluster.processes[-1].is_working:
            cluster.advance(30)
        tab.shows("paused")
        assert f"Paused by lea: {TYPED}" in browser.text("#status")
        assert f"paused by lea: {TYPED}" in browser.text("#run-log")
        assert cluster.processes[-1].is_alive
        tab.press("resume")
        tab.shows("starting")
        finish(cluster)
        tab.shows("done")
        assert "To run this rollback" in cluster.pawl("rollback")
        browser.until("preview of a rollback", "#status")
        tab.shows("done")
        tab.inspect("done")
        browser.click("#status .notice a")
        browser.until("This is a preview")
        assert browser.text("h1").startswith("Rollback plan")
        tab.inspect("preview")
        browser.click("#approval [name=run]")
        tab.shows("starting")
        finish(cluster)
        tab.shows("rolled back")
        assert cluster.versions() == {OLD}
        browser.click("#status a[href*=report]")
        browser.until(f"Paused by lea: {TYPED.replace('  ', ' ')}")


def test_incident_needs_attention_and_its_reports_tell_one_story(
    browser: Browser, tmp_path: Path
) -> None:
    cluster = shop(tmp_path, Deployment("shop", "orders", 2, service=True, breaks_on="1.34"))
    cluster.pawl(f"upgrade --to {NEW} --etcd keep --yes")
    with serving(browser, cluster.file, cluster) as tab:
        tab.open("/cluster/shop")
        tab.shows("paused")
        assert f"failed:\n  - {ORDERS}" in browser.text("#status")
        tab.inspect("paused")
        tab.open("/")
        tab.inspect("list-paused")
        tab.open("/cluster/shop")
        tab.press("abort", "INC-7")
        tab.shows("aborting")
        finish(cluster)
        tab.shows("aborted")
        assert f"{ORDERS} was still down" in browser.text("#status")
        assert "The versions are mixed" in browser.text("#status")
        assert "pawl rollback" in browser.text("#actions")
        tab.inspect("aborted")
        tab.open("/?only=attention")
        assert "aborted" in browser.text(".rows .badge")
        tab.inspect("list-aborted")
        cluster.pawl(f"rollback --to {OLD} --yes")
        rollback, upgrade = SqliteJournal(cluster.state / "journal.db").runs()
        tab.open("/cluster/shop")
        tab.shows("rolled back")
        story = browser.text("#status .facts").partition("\nWhat to do next")[0]
        assert f"{ORDERS} went down" in story
        assert "Yes." in story
        tab.inspect("rolled-back")
        tab.open(f"/cluster/shop/report/{rollback}")
        for name, other in (("report-rollback", upgrade), ("report-upgrade", rollback)):
            tab.inspect(name)
            assert browser.text(".verdict .facts").split() == story.split()
            assert "not recovered" not in browser.text()
            assert not re.search("pawl rollback|rollback is available", browser.text())
            assert browser.text(".verdict + .card h2") == "Follow-up tasks"
            browser.click(".verdict a")
            browser.until(f"Run {other} ·", ".meta")
        digest = plan(cluster)
        tab.open("/cluster/shop")
        tab.shows("needs approval")
        assert "rollback" not in browser.text("#steps") + browser.text("#actions")
        assert browser.text("#run-log") == ""
        tab.inspect("new-plan")
        tab.open(f"/cluster/shop/plan/{digest}")
        assert "was rolled back" in browser.text("#plan")
        assert "Nothing in this plan is new" not in browser.text("#plan")


def test_real_upgrade_has_its_impact_table_and_latency_chart(
    browser: Browser, tmp_path: Path
) -> None:
    site = Site(tmp_path, "lab", web_ui={"trusted_proxies": ["127.0.0.1"]}).with_recorded_upgrade()
    (output,) = (site.state / "probes").iterdir()
    records = [json.loads(line) for line in output.read_text().splitlines()]
    latencies = {"etcd writes": [record[4] for record in records if record[0] == "w"]}
    for name in ("api new", "api reused"):
        latencies[name] = [r[4] for r in records if r[0] == "r" and r[2] == name]
    with serving(browser, site.file, RecordingLauncher()) as tab:
        tab.open("/cluster/lab")
        for name, ms in latencies.items():
            browser.until(f"{name} {len(ms):,} 0 {max(ms):,.0f} ms", "#user-impact")
            browser.until(name, "#latency-chart")
        series = browser.run("return fetch('/cluster/lab/latency').then(r => r.json())")
        for name, ms in latencies.items():
            assert max(filter(None, series[name])) == round(max(ms), 1)
        assert browser.run(COLORED_PIXELS) > 500, "the chart has no lines"
        assert "pawl-lab/StatefulSet/redis 10 s 5.4 s" in browser.text("#status")
        tab.inspect("real-run")
        tab.open(f"/cluster/lab/plan/{site.plan.digest[:12]}")
        assert "ana approved control-plane-finalize" in browser.text("#approvals")
        tab.inspect("real-plan")
        tab.open(f"/cluster/lab/report/{site.run}")
        tab.inspect("real-report")
        assert browser.text(".verdict + .card h2") == "Follow-up tasks"
