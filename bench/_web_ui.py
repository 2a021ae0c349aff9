"""Measure the pages of `pawl serve` with many clusters, and its updates with many viewers.

A separate process serves clusters in various run states. Five clusters each write one event per
second while the viewers are connected.
"""

import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path

import anyio
import httpx2
from _timing import PAWL, SIZES, Sample, Table

from support.ports import free_ports
from support.sites import Site, served_files

CLUSTERS, WORKERS = 100, 10
"""The sizes of the small input: the clusters, and the workers of the one that is shown."""
ACTIVE_CLUSTERS, REPEATED_REQUESTS = 5, 20
VIEWERS = 30
"""All viewers are the same user, for whom the server accepts at most 32 streams."""
SECONDS = 20.0
GRACE_SECONDS = 5.0
"""Seconds to wait for the last events to arrive."""
LIVE_PAGE = "/live/?digest=x&name=cluster-00"
"""A full page that shows the active runs. Without a filter, waiting plans fill the first page."""
NOT_LOADED = 'state="idle"'


def print_metric(label: str, value: float, unit: str, target: float | None = None) -> None:
    """Print one metric and its target value."""
    print(f"{label:<42} {value:>8.3g} {unit:<3}" + (f" (target: {target:g})" if target else ""))


def resource_usage(pid: int) -> tuple[float, float]:
    """Return a process's CPU time in seconds and its resident memory in MiB."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks = int(fields[11]) + int(fields[12])
    pages = int(fields[21])
    return ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE") / 2**20


async def view_updates(url: str, received: dict[str, float]) -> None:
    """Stream the web UI's updates like a browser, and record when each test event first appears."""
    async with httpx2.AsyncClient(timeout=None) as client:
        while True:  # the server closes each stream periodically
            async with client.stream("GET", url + LIVE_PAGE) as stream:
                stream.raise_for_status()
                async for line in stream.aiter_lines():
                    for marker in re.findall(r"event-\d+", line):
                        received.setdefault(marker, time.monotonic())


async def measure_updates(url: str, pid: int, active: list[Site], viewers: int) -> None:
    """Measure the live updates of the web UI, and print the results."""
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
    print_metric("memory", memory, "MiB")


def create_sites(directory: Path, clusters: int) -> list[Site]:
    """Create the clusters' journals, and return the clusters that have an active run."""
    active = []
    for index in range(clusters):
        site = Site(directory, f"cluster-{index:04}").planned()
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
    return active


def time_pages(table: Table, size: int, _: Path) -> None:
    """Start the server, and add the time of each page to the table."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:  # tmpfs excludes disk flushes
        directory = Path(folder)
        active = create_sites(directory, CLUSTERS * size)
        site = Site(directory, "finished").with_workers(WORKERS * size).with_completed_run()
        site.with_probe_results().journal.close()
        pages = {
            "overview": "/",
            "metrics": "/metrics",
            "cluster": "/cluster/finished",
            "plan": f"/cluster/finished/plan/{site.plan.digest}",
            "report": f"/cluster/finished/report/{site.run}",
        }
        listen = f"127.0.0.1:{free_ports(1)[0]}"
        argv = [*PAWL, "serve", *map(str, served_files(directory)), "--listen", listen]
        with (
            subprocess.Popen(argv, stdout=sys.stderr) as server,
            httpx2.Client(base_url=f"http://{listen}", timeout=600.0, trust_env=False) as client,
        ):
            try:
                loading = partial(wait_until_loaded, client, server)
                table.add("web UI: start and load", "pawl", size, sample(server.pid, loading))
                for name, path in pages.items():
                    request = partial(fetch, client, path)
                    first = sample(server.pid, request)
                    table.add(f"web UI: {name}, first request", "pawl", size, first)
                    later = sample(server.pid, request, REPEATED_REQUESTS)
                    table.add(f"web UI: {name}, later requests", "pawl", size, later)
                if size == SIZES[-1]:
                    anyio.run(measure_updates, f"http://{listen}", server.pid, active, VIEWERS)
            finally:
                server.terminate()


def fetch(client: httpx2.Client, path: str) -> str:
    return client.get(path).raise_for_status().text


def wait_until_loaded(client: httpx2.Client, server: subprocess.Popen[bytes]) -> None:
    while server.poll() is None:
        with suppress(httpx2.ConnectError):
            if NOT_LOADED not in fetch(client, "/metrics"):
                return
        time.sleep(0.5)
    raise RuntimeError(f"pawl serve exited with {server.returncode}")


def sample(pid: int, action: Callable[[], object], count: int = 1) -> Sample:
    """Return the server's mean CPU time and the mean duration of an action."""
    before, started_at = resource_usage(pid)[0], time.monotonic()
    for _ in range(count):
        action()
    cpu, memory = resource_usage(pid)
    return Sample((cpu - before) / count, (time.monotonic() - started_at) / count, memory)
