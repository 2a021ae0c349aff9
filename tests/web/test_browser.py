"""In a real browser, the web UI updates live, works without scripts and is accessible.

`make pictures` saves the screenshots from these tests for the documentation.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest

from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import PlanAuthor, StepDone
from support.browser import HAS_CHROMEDRIVER, Browser, driver, wait_for_url
from support.ports import free_port
from support.sites import ROLES, Site, served_files

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not HAS_CHROMEDRIVER, reason="needs Chromium and chromedriver in PATH"),
]

PHONE = {"width": 390, "height": 800}
PICTURE_HEIGHTS = {"overview": 695, "run": 1036, "plan": 930}
POINTS_OF_NO_RETURN = ("etcd-last-member", "control-plane-finalize")


class WebUi:
    """`pawl serve` with several clusters, and a browser that is signed in as lea."""

    def __init__(self, at: Path, url: str, browser: Browser, sites: dict[str, Site]) -> None:
        self.at, self.url, self.browser, self.sites = at, url, browser, sites


def _sites(at: Path) -> dict[str, Site]:
    june = {"window": [{"rule": "FREQ=MONTHLY;BYMONTHDAY=1;BYHOUR=22", "duration": 28800}]}
    pays = Site(at, "prod-pay-1").planned()
    pays.journal.append(PlanAuthor(at=time.time(), run="", digest=pays.plan.digest, by="ana"))
    geo = Site(at, "prod-geo-3").planned().approved("plan", *POINTS_OF_NO_RETURN)
    geo.with_started_run(geo.steps_before("upgrade/worker-2"), alive=False)
    geo.ended(
        "paused", "PodDisruptionBudget shop/web has blocked the drain of worker-2 for 31 min."
    )
    crm = Site(at, "prod-crm-2").with_workers(60).planned().approved("plan", *POINTS_OF_NO_RETURN)
    crm.with_started_run(crm.steps_before("upgrade/worker-38"), ago=4200.0)
    crm.with_wait_reason("Draining worker-38: 12 of 31 pods moved.")
    waits = Site(at, "prod-bi-1", june).planned().approved().with_waiting_process()
    others = [Site(at, "dev-1").with_completed_run(), Site(at, "dev-2").with_completed_run()]
    return {s.name: s for s in (pays, geo, crm, waits, *others)}


@pytest.fixture(scope="module")
def web_ui(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebUi]:
    at = tmp_path_factory.mktemp("web_ui")
    sites = _sites(at)
    sites["prod-crm-2"].with_probe_results()
    files = served_files(at, trusted_proxies=["127.0.0.1"], **ROLES)
    url = f"127.0.0.1:{free_port()}"
    argv = [sys.executable, "-m", "pawl", "serve", *map(str, files), "--listen", url]
    server = subprocess.Popen(argv)
    try:
        wait_for_url(f"http://{url}/", server)
        who = {"X-Forwarded-User": "lea"}
        while "Loading the journal" in httpx2.get(f"http://{url}/", headers=who).text:
            time.sleep(0.1)
        with driver() as address:
            browser = Browser(address)
            browser.headers(**{"X-Forwarded-User": "lea", "X-Forwarded-Groups": "leads"})
            yield WebUi(at, f"http://{url}", browser, sites)
            browser.close()
    finally:
        server.terminate()
        server.wait()


def test_views_are_accessible_in_light_dark_and_phone_layouts(web_ui: WebUi) -> None:
    """Checks for axe violations, Content Security Policy errors and horizontal overflow."""
    browser, pays = web_ui.browser, web_ui.sites["prod-pay-1"]
    pictures = Path(os.environ.get("PICTURES") or web_ui.at)
    views = {
        "overview": "/",
        "run": "/cluster/prod-crm-2",
        "plan": f"/cluster/prod-pay-1/plan/{pays.plan.digest}",
    }
    for name, path in views.items():
        for dark in (True, False):
            browser.set_appearance(dark=dark, width=1200, height=PICTURE_HEIGHTS[name])
            browser.open(web_ui.url + path)
            assert browser.barriers() == [], f"{name}, dark: {dark}"
        if name == "run":
            browser.until("service web", "#latency-chart")
        browser.save_screenshot(pictures / f"serve-{name}.png")
        browser.set_appearance(**PHONE)
        browser.open(web_ui.url + path)
        width = browser.run("return document.documentElement.scrollWidth")
        assert width <= PHONE["width"], f"{name} is wider than a phone"
        browser.set_appearance()
    assert browser.console_errors() == []


def test_live_updates_preserve_typed_input_and_expanded_lists(web_ui: WebUi) -> None:
    browser, crm = web_ui.browser, web_ui.sites["prod-crm-2"]
    browser.open(f"{web_ui.url}/cluster/prod-crm-2")
    browser.type("[action$=pause] [name=reason]", "half a sen")
    browser.click("#nodes summary")
    step = crm.plan.steps[crm.steps_before("upgrade/worker-38")].id
    crm.journal.append(StepDone(at=time.time(), run=crm.run, step=step))
    crm.with_wait_reason("node worker-18 is next.")
    browser.until("32 of 60 done", "#nodes")
    assert browser.run("return document.querySelector('#nodes details').open")
    browser.until("node worker-18 is next.", "#status")
    assert browser.run("return document.querySelector('[action$=pause] [name=reason]').value") == (
        "half a sen"
    )
    browser.open(web_ui.url)
    crm.with_wait_reason("node worker-19 is next.")
    browser.until("node worker-19 is next.", ".rows")
    assert browser.console_errors() == []


def test_plan_can_be_approved_without_javascript(web_ui: WebUi) -> None:
    pays = web_ui.sites["prod-pay-1"]
    with driver() as address:
        browser = Browser(address, scripts=False)
        try:
            browser.headers(**{"X-Forwarded-User": "lea", "X-Forwarded-Groups": "leads"})
            browser.open(web_ui.url)
            browser.click(".approval .button")
            browser.type("#approval [name=reason]", "CHG-4711")
            browser.click("#approval button")
            browser.until("no operator has started it")
        finally:
            browser.close()
    assert read_run_state(pays.journal, "").approved(pays.plan.digest, "plan")
