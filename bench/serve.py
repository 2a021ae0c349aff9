"""Measure the web UI of `pawl serve` with many clusters, and compare the results with targets.

    tools/setup python python bench/serve.py [--clusters 1000] [--viewers 50]

A separate process serves clusters in various run states. Five clusters each write one event per
second while the viewers are connected.
"""

from __future__ import annotations

import argparse
import os
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from math import inf
from pathlib import Path

import anyio
import httpx2

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from support.sites import Site, served_files

ACTIVE_CLUSTERS = 5
SECONDS = 20.0
GRACE_SECONDS = 5.0
"""Seconds to wait for the last events to arrive."""
NOT_LOADED = 'state="idle"'


def print_metric(label: str, value: float, unit: str, target: float | None = None) -> None:
    """Print one metric and its target value."""
    print(f"{label:<42} {value:>8.3g} {unit:<3}" + (f" (target: {target:g})" if target else ""))


def resource_usage(pid: int) -> tuple[float, float]:
    """Return a process's CPU time in seconds and its resident memory in MB."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks = int(fields[11]) + int(fields[12])
    pages = int(fields[21])
    return ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE") / 1e6


async def view_updates(url: str, received: dict[str, float]) -> None:
    """Stream the web UI's updates like a browser, and record when each test event first appears."""
    async with httpx2.AsyncClient(timeout=None) as client:
        while True:  # the server closes each stream periodically
            async with client.stream("GET", f"{url}/live/?digest=x") as stream:
                async for line in stream.aiter_lines():
                    for marker in re.findall(r"event-\d+", line):
                        received.setdefault(marker, time.monotonic())


async def measure(url: str, pid: int, active: list[Site], viewers: int) -> None:
    """Measure the web UI and print the results."""
    async with httpx2.AsyncClient(base_url=url, timeout=600.0) as client:
        started_at, slowest = time.monotonic(), 0.0
        while True:
            sent_at = time.monotonic()
            await client.get("/")
            slowest = max(slowest, time.monotonic() - sent_at)
            if NOT_LOADED not in (await client.get("/metrics")).text:
                break
            await anyio.sleep(0.1)
        print_metric("time to load all journals", time.monotonic() - started_at, "s")
        print_metric("slowest response while loading", slowest * 1000, "ms", 200)
        latencies = []
        for _ in range(20):
            sent_at = time.monotonic()
            async with client.stream("GET", "/"):  # entered at the first response byte
                latencies.append(time.monotonic() - sent_at)
        print_metric("time to first byte", statistics.median(latencies) * 1000, "ms", 200)
        print_metric("page size", len((await client.get("/")).content) / 1000, "kB", 100)
        print_metric("metrics size", len((await client.get("/metrics")).content) / 1000, "kB")
    before, _ = resource_usage(pid)
    await anyio.sleep(10.0)
    print_metric("CPU usage with no viewers", (resource_usage(pid)[0] - before) * 10, "%")
    written: dict[str, float] = {}
    viewer_logs: list[dict[str, float]] = [{} for _ in range(viewers)]
    async with anyio.create_task_group() as group:
        for received in viewer_logs:
            group.start_soon(view_updates, url, received)
        await anyio.sleep(3.0)
        before, started_at = resource_usage(pid)[0], time.monotonic()
        while time.monotonic() - started_at < SECONDS:
            for site in active:
                marker = f"event-{len(written)}"
                site.with_wait_reason(f"{marker} of the benchmark.")
                written[marker] = time.monotonic()
            await anyio.sleep(1.0)
        cpu, memory = resource_usage(pid)
        share = (cpu - before) / (time.monotonic() - started_at) * 100
        await anyio.sleep(GRACE_SECONDS)
        group.cancel_scope.cancel()
    delays = [
        max(received.get(marker, inf) for received in viewer_logs) - at
        for marker, at in written.items()
    ]
    print_metric("event delay to the last viewer, median", statistics.median(delays), "s")
    print_metric("event delay to the last viewer, max", max(delays), "s", 1)
    print_metric("events missed by any viewer", delays.count(inf), f"of {len(delays)}")
    print_metric(f"CPU usage with {viewers} viewers", share, "%", 10)
    print_metric("memory", memory, "MB")


def main() -> None:
    """Create the clusters' journals, start the server, and run the measurement."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clusters", type=int, default=1000)
    parser.add_argument("--viewers", type=int, default=50)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:  # tmpfs excludes disk flushes
        active = []
        for index in range(args.clusters):
            site = Site(Path(folder), f"cluster-{index:04}").planned()
            if index < ACTIVE_CLUSTERS:
                active.append(site.approved().with_started_run(9))
                continue
            if index % 100 == 0:
                site.approved().with_started_run(2).ended("paused", "A metric check failed.")
            elif index % 100 == 50:
                pass  # leave the plan waiting for approval
            elif index % 3:
                site.approved().with_started_run(2).ended("done", "All done.")
            else:
                site.approved()
            site.journal.close()
        print(f"{args.clusters} clusters, {ACTIVE_CLUSTERS} with an active run")
        with socket.socket() as listener:
            listener.bind(("127.0.0.1", 0))
            listen = f"127.0.0.1:{listener.getsockname()[1]}"
        argv = [sys.executable, "-m", "pawl", "serve", *map(str, served_files(Path(folder)))]
        with subprocess.Popen([*argv, "--listen", listen]) as server:
            try:
                while True:
                    try:
                        httpx2.get(f"http://{listen}/static/page.css")
                        break
                    except httpx2.TransportError:
                        time.sleep(0.05)
                anyio.run(measure, f"http://{listen}", server.pid, active, args.viewers)
            finally:
                server.terminate()


if __name__ == "__main__":
    main()
