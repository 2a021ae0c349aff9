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

from support.fleet import Site, fleet_yaml

AT_WORK = 5
SECONDS = 20.0
LATE = 5.0
"""Seconds to wait for the last events to arrive."""
UNREAD = 'state="idle"'


def say(what: str, value: float, unit: str, wanted: float | None = None) -> None:
    """Print one metric and its target value."""
    print(f"{what:<42} {value:>8.3g} {unit:<3}" + (f" (wanted: {wanted:g})" if wanted else ""))


def used(pid: int) -> tuple[float, float]:
    """Return the seconds of processor time and the megabytes of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks = int(fields[11]) + int(fields[12])
    pages = int(fields[21])
    return ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE") / 1e6


async def look(url: str, heard: dict[str, float]) -> None:
    """Stream the web UI's updates like a browser, and record when each test event first appears."""
    async with httpx2.AsyncClient(timeout=None) as client:
        while True:  # each stream ends after a while
            async with client.stream("GET", f"{url}/live/?digest=x") as stream:
                async for line in stream.aiter_lines():
                    for word in re.findall(r"event-\d+", line):
                        heard.setdefault(word, time.monotonic())


async def measure(url: str, pid: int, working: list[Site], viewers: int) -> None:
    """Measure the web UI and print the results."""
    async with httpx2.AsyncClient(base_url=url, timeout=600.0) as client:
        began, slowest = time.monotonic(), 0.0
        while True:
            asked = time.monotonic()
            await client.get("/")
            slowest = max(slowest, time.monotonic() - asked)
            if UNREAD not in (await client.get("/metrics")).text:
                break
            await anyio.sleep(0.1)
        say("all journals are read after", time.monotonic() - began, "s")
        say("slowest answer meanwhile", slowest * 1000, "ms", 200)
        took = []
        for _ in range(20):
            asked = time.monotonic()
            async with client.stream("GET", "/"):  # which begins with its first byte
                took.append(time.monotonic() - asked)
        say("first byte", statistics.median(took) * 1000, "ms", 200)
        say("page", len((await client.get("/")).content) / 1000, "kB", 100)
        say("metrics", len((await client.get("/metrics")).content) / 1000, "kB")
    before, _ = used(pid)
    await anyio.sleep(10.0)
    say("nobody looks: share of a core", (used(pid)[0] - before) * 10, "%")
    written: dict[str, float] = {}
    screens: list[dict[str, float]] = [{} for _ in range(viewers)]
    async with anyio.create_task_group() as group:
        for heard in screens:
            group.start_soon(look, url, heard)
        await anyio.sleep(3.0)
        before, began = used(pid)[0], time.monotonic()
        while time.monotonic() - began < SECONDS:
            for site in working:
                word = f"event-{len(written)}"
                site.with_wait_reason(f"{word} of the bench.")
                written[word] = time.monotonic()
            await anyio.sleep(1.0)
        cpu, memory = used(pid)
        share = (cpu - before) / (time.monotonic() - began) * 100
        await anyio.sleep(LATE)
        group.cancel_scope.cancel()
    delays = [max(heard.get(word, inf) for heard in screens) - at for word, at in written.items()]
    say("event to the last screen, median", statistics.median(delays), "s")
    say("event to the last screen, slowest", max(delays), "s", 1)
    say("events that some screen never showed", delays.count(inf), f"of {len(delays)}")
    say(f"{viewers} viewers: share of a core", share, "%", 10)
    say("memory", memory, "MB")


def main() -> None:
    """Make the clusters' journals, serve them, and measure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clusters", type=int, default=1000)
    parser.add_argument("--viewers", type=int, default=50)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:  # no flush of a disk is measured
        working = []
        for index in range(given.clusters):
            site = Site(Path(folder), f"cluster-{index:04}").planned()
            if index < AT_WORK:
                working.append(site.approved().with_started_run(9))
                continue
            if index % 100 == 0:
                site.approved().with_started_run(2).ended("paused", "A gate has failed.")
            elif index % 100 == 50:
                pass  # it needs an approval
            elif index % 3:
                site.approved().with_started_run(2).ended("done", "All done.")
            else:
                site.approved()
            site.journal.close()
        print(f"{given.clusters} clusters, {AT_WORK} of them at work")
        with socket.socket() as found:
            found.bind(("127.0.0.1", 0))
            listen = f"127.0.0.1:{found.getsockname()[1]}"
        argv = [sys.executable, "-m", "pawl", "serve", str(fleet_yaml(Path(folder)))]
        with subprocess.Popen([*argv, "--listen", listen]) as server:
            try:
                while True:
                    try:
                        httpx2.get(f"http://{listen}/static/page.css")
                        break
                    except httpx2.TransportError:
                        time.sleep(0.05)
                anyio.run(measure, f"http://{listen}", server.pid, working, given.viewers)
            finally:
                server.terminate()


if __name__ == "__main__":
    main()
