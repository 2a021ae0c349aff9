"""Start, find and end the prober as a process that nobody's death takes along.

One prober for each state directory: `start` adopts one that is running already (a resumed run finds
the prober of the killed one still measuring). A process is known by pid *and* start time, so a
reused pid is never signalled. It is given its configuration as pawl has read it.
"""

from __future__ import annotations

import logging
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import anyio.to_thread
import msgspec
from msgspec.structs import replace

from pawl.model.errors import PawlError
from pawl.model.settings.config import Config
from pawl.model.settings.policy import PolicyConfig
from pawl.report import evidence

PID_FILE = "prober.json"
CONFIG_FILE = "cluster.json"
LOG_FILE = "prober.log"
START_SECONDS = 40.0
"""To wait for its first second of measurement; imports alone take 1 s on a busy machine."""
STOP_SECONDS = 300.0
"""To wait for the reading back: about 1 s for each 100,000 writes and member, and as long to remove
them. Twelve hours have two million."""

LAST = 1 << 16
"""Bytes at the end of its file that hold a whole record for certain."""


class Handle(msgspec.Struct, frozen=True, kw_only=True):
    """A prober. `started` is the kernel's start time of the process, in clock ticks since boot."""

    pid: int
    started: int
    file: str

    @property
    def path(self) -> Path:
        return Path(self.file)


def directory(state: Path) -> Path:
    """Where evidence of a cluster lies, below its state directory."""
    return state / "probes"


def running(out_dir: Path) -> Handle | None:
    """Return the prober that measures into `out_dir` now; None if there is none."""
    try:
        handle = msgspec.json.decode((out_dir / PID_FILE).read_bytes(), type=Handle)
    except (OSError, msgspec.DecodeError):
        return None
    return handle if _alive(handle) else None


def detached(argv: list[str], log: Path) -> subprocess.Popen[bytes]:
    """Start a command that outlives this process and its terminal, and return it. `log` (0600)
    holds what it prints, in place of what was there. Raises OSError."""
    logging.getLogger("pawl.process").info("starting in the background: %s", " ".join(argv))
    out = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        return subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            start_new_session=True,
            cwd="/",
        )
    finally:
        os.close(out)


def start(
    config: Config, out_dir: Path, max_hours: float | None = None, holder: str = ""
) -> Handle:
    """Start a prober, or adopt the one that runs; returns when it has measured its first second.
    That of an upgrade, which `holder` runs, ends when another machine goes on with it.

    Blocking (seconds): from async code call it in a thread. Raises PawlError with the prober's own
    words when it does not come up; nothing is left running then.
    """
    if adopted := running(out_dir):
        return adopted
    out_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path = next(
        p
        for n in range(1000)
        if not (p := out_dir / f"probe-{stamp}{f'-{n}' if n else ''}.ndjson").exists()
    )
    told = out_dir / CONFIG_FILE
    # It needs no policy, and that of a run which a fleet has begun may stand in no pawl.yaml.
    _save(told, replace(config, policy=PolicyConfig()))
    argv = [sys.executable, "-m", "pawl.probes", str(told.resolve()), "--out", str(path)]
    if max_hours is not None:
        argv += ["--max-hours", str(max_hours)]
    if holder:
        argv += ["--holder", holder]
    process = detached(argv, out_dir / LOG_FILE)
    handle = Handle(pid=process.pid, started=start_time(process.pid) or 0, file=str(path))
    _save(out_dir / PID_FILE, handle)
    end = time.monotonic() + START_SECONDS
    while not _measuring(path):
        if process.poll() is not None or time.monotonic() > end:
            late = ""
            if process.poll() is None:
                late = f" within {START_SECONDS:g} s"
                process.kill()
                process.wait()
            (out_dir / PID_FILE).unlink(missing_ok=True)
            said = (out_dir / LOG_FILE).read_text().strip()[-2000:]
            raise PawlError(
                f"the prober did not start measuring{late}: "
                + (said or f"it said nothing; see {out_dir / LOG_FILE}")
            )
        time.sleep(0.1)
    return handle


def stop(handle: Handle, timeout: float = STOP_SECONDS) -> bool:
    """SIGTERM, then wait for the reading back. False if it had to be left (it ends by itself)."""
    if _alive(handle):
        os.kill(handle.pid, signal.SIGTERM)
    end = time.monotonic() + timeout
    while _alive(handle):
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    _reap(handle.pid)
    (handle.path.parent / PID_FILE).unlink(missing_ok=True)
    return True


class ProberProcess:
    """`pawl.ports.prober.Prober`: measures the cluster of `config` into `out_dir`."""

    def __init__(self, config: Config, out_dir: Path, holder: str = "") -> None:
        self._config, self._out_dir, self._holder = config, out_dir, holder

    async def start(self) -> None:
        await anyio.to_thread.run_sync(start, self._config, self._out_dir, None, self._holder)

    async def stop(self) -> None:
        if handle := running(self._out_dir):
            await anyio.to_thread.run_sync(stop, handle)

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return running(self._out_dir) is not None

    def newest(self) -> tuple[str, int] | None:
        found = max(self._out_dir.glob("probe-*.ndjson"), default=None)
        return (str(found), found.stat().st_size) if found else None

    def read(self, name: str, since: int, most: int) -> bytes:
        with open(name, "rb") as file:
            file.seek(since)
            return file.read(most)

    def records(self, start: float, end: float) -> Iterator[evidence.AnyRecord]:
        for path in sorted(self._out_dir.glob("probe-*.ndjson")):
            ends = _first_and_last(path)
            if ends and ends[0].at <= end and ends[-1].at >= start:
                with path.open("rb") as lines:
                    yield from evidence.parse(lines)


def _first_and_last(path: Path) -> tuple[evidence.AnyRecord, ...]:
    """Return the first record of a file and the last ones. Each run leaves a file, of 20 MB for an
    hour, and a report needs one or two of them."""
    with path.open("rb") as file:
        first = file.readline()
        file.seek(max(len(first), path.stat().st_size - LAST))
        return tuple(evidence.parse((first, *file.read().splitlines())))


def _alive(handle: Handle) -> bool:
    _reap(handle.pid)
    return start_time(handle.pid) == handle.started != 0


def _reap(pid: int) -> None:
    """Collect it if it was our child; a zombie would look alive for ever."""
    try:
        os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return


def start_time(pid: int) -> int | None:
    """Return when a process began, in clock ticks since boot (field 22 of /proc/PID/stat); None
    when it is gone, or a zombie."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return None if fields[0] in "ZX" else int(fields[19])


def _measuring(path: Path) -> bool:
    try:
        return b'\n["t"' in path.read_bytes()
    except OSError:
        return False


def _save(path: Path, what: Handle | Config) -> None:
    part = path.with_suffix(".part")
    descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(msgspec.json.encode(what))
    part.replace(path)
