"""Runs and queries a real Prometheus server."""

import asyncio
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from pawl.core.adapters.prometheus import PrometheusMetrics
from pawl.core.adapters.prometheus.http import Http
from pawl.core.model.settings.metrics import MetricsConfig
from support.ports import free_port

TIMEOUT_SECONDS = 180.0
"""Generous timeout for a server to start or a condition to hold on a busy machine."""


def binary(name: str) -> str:
    found = shutil.which(name)
    if found is None:
        pytest.skip(f"{name} is not installed; `make setup` does")
    return found


def serve(command: list[str], url: str) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    end = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < end:
        if process.poll() is not None:
            raise AssertionError(f"{command[0]} ended with {process.returncode}")
        try:
            with urllib.request.urlopen(url, timeout=1):
                return process
        except urllib.error.URLError, OSError:
            time.sleep(0.05)
    process.kill()
    raise AssertionError(f"{command[0]} does not get ready")


def prometheus(directory: Path, config: dict[str, Any], *flags: str) -> Iterator[str]:
    (directory / "prometheus.yml").write_text(yaml.safe_dump(config))
    url = f"http://127.0.0.1:{free_port()}"
    process = serve(
        [
            binary("prometheus"),
            f"--config.file={directory / 'prometheus.yml'}",
            f"--storage.tsdb.path={directory / 'data'}",
            "--storage.tsdb.retention.time=60d",
            f"--web.listen-address={url.removeprefix('http://')}",
            *flags,
        ],
        f"{url}/-/ready",
    )
    yield url
    process.terminate()
    process.wait(TIMEOUT_SECONDS)


def query_prometheus(url: str, call: Callable[[PrometheusMetrics], Any]) -> Any:
    async def go() -> Any:
        http = Http("Prometheus", url, MetricsConfig(url=url, timeout=60.0))
        try:
            return await call(PrometheusMetrics(http))
        finally:
            await http.aclose()

    return asyncio.run(go())
