"""A real browser without a screen, Debian's Chromium, driven by the W3C WebDriver protocol."""

from __future__ import annotations

import base64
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
"""The key under which an element is named (W3C WebDriver, section 11)."""
AXE = (TESTS / "web" / "vendored" / "axe.min.js").read_text()
HERE = shutil.which("chromedriver") is not None


def answers(url: str, process: subprocess.Popen[bytes], seconds: float = 180.0) -> None:
    """Wait until something answers there."""
    end = time.monotonic() + seconds
    while process.poll() is None and time.monotonic() < end:
        try:
            httpx2.get(url)
            return
        except httpx2.TransportError:
            time.sleep(0.1)
    raise AssertionError(f"{url} does not answer")


class Browser:
    """One window. `scripts`: whether pages may run any."""

    def __init__(self, driver: str, *, scripts: bool = True) -> None:
        self._http = httpx2.Client(base_url=driver, timeout=180.0)
        options = {
            "args": ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"],
            "prefs": {} if scripts else {"profile.managed_default_content_settings.javascript": 2},
        }
        wanted = {"browserName": "chrome", "goog:chromeOptions": options}
        wanted["goog:loggingPrefs"] = {"browser": "ALL"}
        self._session = ""
        made = self._ask("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        self._session = f"/session/{made['sessionId']}"

    def _ask(self, verb: str, path: str, body: dict[str, Any] | None = None) -> Any:
        answer = self._http.request(
            verb, self._session + path, json=body if verb == "POST" else None
        )
        value = answer.json()["value"]
        assert answer.is_success, value
        return value

    def close(self) -> None:
        self._ask("DELETE", "")

    def open(self, url: str) -> None:
        self._ask("POST", "/url", {"url": url})

    def run(self, script: str, *arguments: object) -> Any:
        """Return what a script returns, or what its promise comes to."""
        return self._ask("POST", "/execute/sync", {"script": script, "args": list(arguments)})

    def text(self, selector: str = "body") -> str:
        element = self._ask("POST", "/element", {"using": "css selector", "value": selector})
        said: str = self._ask("GET", f"/element/{element[ELEMENT]}/text")
        return said

    def click(self, selector: str) -> None:
        element = self._ask("POST", "/element", {"using": "css selector", "value": selector})
        self._ask("POST", f"/element/{element[ELEMENT]}/click", {})

    def type(self, selector: str, text: str) -> None:
        element = self._ask("POST", "/element", {"using": "css selector", "value": selector})
        self._ask("POST", f"/element/{element[ELEMENT]}/value", {"text": text})

    def until(self, words: str, selector: str = "body", seconds: float = 120.0) -> None:
        """Wait until the page shows these words by itself."""
        end = time.monotonic() + seconds
        while words not in (said := self.text(selector)):
            assert time.monotonic() < end, f"{words!r} is not shown:\n{said}"
            time.sleep(0.1)

    def looks(self, *, dark: bool = False, width: int = 1100, height: int = 760) -> None:
        """Show pages in this colour scheme and size."""
        features = [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        self._devtools("Emulation.setEmulatedMedia", {"features": features})
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        self._devtools("Emulation.setDeviceMetricsOverride", size)

    def headers(self, **headers: str) -> None:
        """Send these headers with each request, as a proxy would."""
        self._devtools("Network.enable", {})
        self._devtools("Network.setExtraHTTPHeaders", {"headers": headers})

    def _devtools(self, command: str, parameters: dict[str, Any]) -> None:
        self._ask("POST", "/goog/cdp/execute", {"cmd": command, "params": parameters})

    def picture(self, file: Path) -> None:
        file.write_bytes(base64.b64decode(self._ask("GET", "/screenshot")))

    def complaints(self) -> list[str]:
        """Return what the console holds: errors of scripts, and what the policy has refused."""
        found = self._ask("POST", "/se/log", {"type": "browser"})
        return [entry["message"] for entry in found if entry["level"] == "SEVERE"]

    def barriers(self) -> list[str]:
        """Return what axe finds that keeps somebody out."""
        self.run(AXE)
        found = self.run("return axe.run().then(r => r.violations)")
        return [f"{v['id']}: {n['html']} {n['failureSummary']}" for v in found for n in v["nodes"]]


@contextmanager
def driver() -> Iterator[str]:
    """Yield the address of a chromedriver of our own."""
    port = free_port()
    process = subprocess.Popen(
        ["chromedriver", f"--port={port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        answers(f"http://127.0.0.1:{port}/status", process)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait()
