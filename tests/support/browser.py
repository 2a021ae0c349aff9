"""Controls Debian's headless Chromium through the W3C WebDriver protocol."""

import base64
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx2

from support.paths import TESTS
from support.ports import free_port

ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
"""The JSON key that identifies a web element (W3C WebDriver, section 11)."""
AXE = (TESTS / "web" / "vendored" / "axe.min.js").read_text()
HAS_CHROMEDRIVER = shutil.which("chromedriver") is not None
MISSING_ELEMENT = re.compile("no such element|stale element|does not belong to the document")
"""What chromedriver says about an element that is not in the current page."""
ELEMENT_SECONDS = 30.0


class MissingElementError(AssertionError):
    """The element is not in the page, or the page was replaced after the element was found."""


def wait_for_url(url: str, process: subprocess.Popen[bytes], seconds: float = 180.0) -> None:
    """Wait until the URL responds. Fail if the process exits or the timeout expires."""
    end = time.monotonic() + seconds
    while process.poll() is None and time.monotonic() < end:
        try:
            httpx2.get(url)
            return
        except httpx2.TransportError:
            time.sleep(0.1)
    raise AssertionError(f"{url} does not answer")


class Browser:
    """One browser window. `scripts` enables or disables JavaScript."""

    def __init__(self, driver: str, *, scripts: bool = True) -> None:
        self._http = httpx2.Client(base_url=driver, timeout=180.0)
        options = {
            "args": [
                "--headless=new",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-dev-shm-usage",
                "--hide-scrollbars",
            ],
            "prefs": {} if scripts else {"profile.managed_default_content_settings.javascript": 2},
        }
        capabilities = {"browserName": "chrome", "goog:chromeOptions": options}
        capabilities["goog:loggingPrefs"] = {"browser": "ALL"}
        capabilities["timeouts"] = {"script": 170_000}  # axe is slow on a long page.
        self._session = ""
        created = self._request("POST", "/session", {"capabilities": {"alwaysMatch": capabilities}})
        self._session = f"/session/{created['sessionId']}"

    def _request(self, verb: str, path: str, body: dict[str, Any] | None = None) -> Any:
        response = self._http.request(
            verb, self._session + path, json=body if verb == "POST" else None
        )
        value = response.json()["value"]
        if not response.is_success and MISSING_ELEMENT.search(value["message"]):
            raise MissingElementError(value["message"])
        assert response.is_success, value
        return value

    def close(self) -> None:
        self._request("DELETE", "")

    def open(self, url: str) -> None:
        self._request("POST", "/url", {"url": url})

    def run(self, script: str, *arguments: object) -> Any:
        """Run JavaScript in the page and return its result, awaiting it if it is a promise."""
        return self._request("POST", "/execute/sync", {"script": script, "args": list(arguments)})

    def _on_element(
        self, selector: str, verb: str, command: str, body: dict[str, Any] | None = None
    ) -> Any:
        """Find an element and send it a command. Look again if the page is being replaced.

        Finding and using an element are two requests, and a submitted form or a live update can
        replace the element between them. The driver then does not run the command.
        """
        query = {"using": "css selector", "value": selector}
        end = time.monotonic() + ELEMENT_SECONDS
        while True:
            try:
                element = self._request("POST", "/element", query)[ELEMENT]
                return self._request(verb, f"/element/{element}/{command}", body)
            except MissingElementError:
                if time.monotonic() >= end:
                    raise
            time.sleep(0.1)

    def text(self, selector: str = "body") -> str:
        content: str = self._on_element(selector, "GET", "text")
        return content

    def click(self, selector: str) -> None:
        self._on_element(selector, "POST", "click", {})

    def type(self, selector: str, text: str) -> None:
        self._on_element(selector, "POST", "value", {"text": text})

    def until(self, words: str, selector: str = "body", seconds: float = 120.0) -> None:
        """Wait until the page shows the given text, without reloading it."""
        end = time.monotonic() + seconds
        while words not in (content := self.text(selector)):
            assert time.monotonic() < end, f"{words!r} is not shown:\n{content}"
            time.sleep(0.1)

    def until_title(self, words: str, seconds: float = 120.0) -> None:
        """Wait until the tab's title contains the given text."""
        end = time.monotonic() + seconds
        while words not in (title := self._request("GET", "/title")):
            assert time.monotonic() < end, f"{words!r} is not in the title {title!r}"
            time.sleep(0.1)

    def set_appearance(self, *, dark: bool = False, width: int = 1100, height: int = 760) -> None:
        """Set the color scheme and the viewport size."""
        features = [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        self._devtools("Emulation.setEmulatedMedia", {"features": features})
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        self._devtools("Emulation.setDeviceMetricsOverride", size)

    def headers(self, **headers: str) -> None:
        """Send these headers with each request, as a proxy would."""
        self._devtools("Network.enable", {})
        self._devtools("Network.setExtraHTTPHeaders", {"headers": headers})

    def _devtools(self, command: str, parameters: dict[str, Any]) -> None:
        self._request("POST", "/goog/cdp/execute", {"cmd": command, "params": parameters})

    def save_screenshot(self, file: Path) -> None:
        file.write_bytes(base64.b64decode(self._request("GET", "/screenshot")))

    def console_errors(self) -> list[str]:
        """Return the console errors, such as script errors and Content Security Policy
        violations."""
        found = self._request("POST", "/se/log", {"type": "browser"})
        return [entry["message"] for entry in found if entry["level"] == "SEVERE"]

    def barriers(self) -> list[str]:
        """Return the accessibility violations that axe reports for the page."""
        self.run(AXE)
        found = self.run("return axe.run().then(r => r.violations)")
        return [f"{v['id']}: {n['html']} {n['failureSummary']}" for v in found for n in v["nodes"]]


@contextmanager
def driver() -> Iterator[str]:
    """Start a dedicated chromedriver and yield its URL."""
    port = free_port()
    process = subprocess.Popen(
        ["chromedriver", f"--port={port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        wait_for_url(f"http://127.0.0.1:{port}/status", process)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait()
