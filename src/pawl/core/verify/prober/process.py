"""Start, find and stop the prober, a detached process that survives if pawl is killed.

There is one prober per state directory. `start` adopts a running prober, so a resumed run reuses
the prober of the killed process. A prober is identified by its PID and start time, so a reused PID
is never signaled. The prober receives the configuration as pawl parsed it.
"""

import logging
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import anyio.to_thread
import msgspec
from msgspec.structs import replace
lazy import psutil

from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.login import Login
from pawl.core.kubeconfig.pinned import PinnedKubeconfig
from pawl.core.model import probe_records
from pawl.core.model.errors import PawlError
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.ports.prober import Load
from pawl.core.verify.prober.throttle import LOAD_FILE

PID_FILE = "prober.json"
CONFIG_FILE = "cluster.json"
LOG_FILE = "prober.log"
START_SECONDS = 120.0
"""The timeout for a newly started prober process to record its first second of measurements. Python
imports alone take 1 s on a busy host, and SSH tunnels need a login."""
STOP_SECONDS = 300.0
"""Timeout for the prober to verify its etcd writes and exit, even if members do not respond."""

TAIL_BYTES = 1 << 16
"""Number of bytes at the end of a probe file that always include one complete record."""


class Handle(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies a prober process. `started` is the result of `start_time`."""

    pid: int
    started: int
    file: str

    @property
    def path(self) -> Path:
        return Path(self.file)


def directory(state: Path) -> Path:
    """Return the directory for probe records within a cluster's state directory."""
    return state / "probes"


def running(out_dir: Path) -> Handle | None:
    """Return the running prober that writes to `out_dir`, or None."""
    try:
        handle = decode_json((out_dir / PID_FILE).read_bytes(), Handle)
    except OSError, msgspec.DecodeError:
        return None
    return handle if _alive(handle) else None


def start_detached(
    argv: list[str], log: Path, stdin: int = subprocess.DEVNULL
) -> subprocess.Popen[bytes]:
    """Start a pawl process that outlives this process and its terminal.

    Its output overwrites the file `log` (mode 0600). Raises `OSError` if it cannot start.
    """
    logging.getLogger("pawl.process").info("starting in the background: %s", " ".join(argv))
    out = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        return subprocess.Popen(
            argv,
            stdin=stdin,
            stdout=out,
            stderr=out,
            start_new_session=True,
            cwd="/",
            env=os.environ,  # with the sudo password, which is not inherited by default
        )
    finally:
        os.close(out)


def start(
    config: Config, out_dir: Path, max_hours: float | None = None, holder: str = ""
) -> Handle:
    """Start a prober process, or reuse one that is already running. For a new process, wait until
    it has recorded one second of data.

    This blocks for several seconds, so async code must call it in a thread. If `holder` identifies
    an upgrade process, the prober exits when another machine takes over that upgrade.

    Raises:
        PawlError: The prober did not start. The message includes its log, and no process is left
            running.
    """
    if adopted := running(out_dir):
        return adopted
    # The prober has no terminal, so the first login happens here.
    credential = anyio.run(Login(current_context(Path(config.api.kubeconfig))).credential)
    out_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path = next(
        p
        for n in range(1000)
        if not (p := out_dir / f"probe-{stamp}{f'-{n}' if n else ''}.ndjson").exists()
    )
    (out_dir / LOAD_FILE).unlink(missing_ok=True)
    config_file = out_dir / CONFIG_FILE
    # The prober needs only the timeouts of the policy.
    _save(config_file, replace(config, policy=PolicyConfig(timeouts=config.policy.timeouts)))
    argv = [
        sys.executable,
        "-m",
        "pawl.core.adapters.prober_main",
        str(config_file.resolve()),
        "--out",
        str(path),
        "--credential-stdin",
    ]
    if max_hours is not None:
        argv += ["--max-hours", str(max_hours)]
    if holder:
        argv += ["--holder", holder]
    process = start_detached(argv, out_dir / LOG_FILE, subprocess.PIPE)
    assert process.stdin is not None
    with suppress(BrokenPipeError), process.stdin:  # an early exit is reported below
        process.stdin.write(msgspec.json.encode(credential) + b"\n")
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
            log_tail = (out_dir / LOG_FILE).read_text().strip()[-2000:]
            raise PawlError(
                f"the prober did not start measuring{late}: "
                + (log_tail or f"it printed no output; see {out_dir / LOG_FILE}")
            )
        time.sleep(0.1)
    return handle


def stop(handle: Handle, timeout: float = STOP_SECONDS) -> bool:
    """Send SIGTERM to the prober and wait for it to verify its etcd writes and exit.

    Returns False on timeout. The prober then still exits on its own.
    """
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
    """Implements `pawl.core.ports.prober.Prober` with a background process that writes to
    `out_dir`. If it is given, `kubeconfig` replaces the file in `config`."""

    def __init__(
        self,
        config: Config,
        out_dir: Path,
        holder: str = "",
        kubeconfig: PinnedKubeconfig | None = None,
    ) -> None:
        self._config, self._out_dir, self._holder = config, out_dir, holder
        self._kubeconfig = kubeconfig

    async def start(self) -> None:
        api = self._config.api
        kubeconfig = self._kubeconfig or PinnedKubeconfig(Path(api.kubeconfig), "")
        with kubeconfig.temporary_file() as path:
            config = replace(self._config, api=replace(api, kubeconfig=path))
            await anyio.to_thread.run_sync(start, config, self._out_dir, None, self._holder)

    async def stop(self) -> None:
        if handle := running(self._out_dir):
            await anyio.to_thread.run_sync(stop, handle)

    def set_load(self, load: Load) -> None:
        with suppress(OSError):  # a full disk must not affect the upgrade
            (self._out_dir / LOAD_FILE).write_text(load)

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return running(self._out_dir) is not None

    def newest(self) -> tuple[str, int] | None:
        found = max(self._out_dir.glob("probe-*.ndjson"), default=None)
        return (str(found), found.stat().st_size) if found else None

    def read(self, name: str, offset: int, limit: int) -> bytes:
        with open(name, "rb") as file:
            file.seek(offset)
            return file.read(limit)

    def records(self, start: float, end: float) -> Iterator[probe_records.AnyRecord]:
        for path in sorted(self._out_dir.glob("probe-*.ndjson")):
            edge_records = _first_and_last(path)
            if edge_records and edge_records[0].at <= end and edge_records[-1].at >= start:
                with path.open("rb") as lines:
                    yield from probe_records.parse(lines)


def _first_and_last(path: Path) -> tuple[probe_records.AnyRecord, ...]:
    """Return the first record and the last few records of a probe file.

    This avoids parsing every file: each run leaves about 5 MB per hour, and a report needs only
    one or two files.
    """
    with path.open("rb") as file:
        first = file.readline()
        file.seek(max(len(first), path.stat().st_size - TAIL_BYTES))
        return tuple(probe_records.parse((first, *file.read().splitlines())))


def _alive(handle: Handle) -> bool:
    _reap(handle.pid)
    return start_time(handle.pid) == handle.started != 0


def _reap(pid: int) -> None:
    """Reap the process if it is a child of this one, because a zombie would appear alive
    forever."""
    try:
        os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return


def start_time(pid: int, proc: Path = Path("/proc")) -> int | None:
    """Return a number that distinguishes a process from later processes with the same PID.

    On Linux, this is the start time in clock ticks since boot (field 22 of /proc/PID/stat).
    Returns None if the process has exited or is a zombie.
    """
    if not proc.is_dir():
        return _portable_start_time(pid)
    try:
        fields = (proc / str(pid) / "stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return None if fields[0] in "ZX" else int(fields[19])


def _portable_start_time(pid: int) -> int | None:
    """Return psutil's hash of a process's PID and start time.

    Unlike `create_time()`, the hash does not change when the system clock is adjusted.
    """
    try:
        process = psutil.Process(pid)
        return None if process.status() == psutil.STATUS_ZOMBIE else abs(hash(process))
    except psutil.NoSuchProcess:
        return None


def _measuring(path: Path) -> bool:
    try:
        return b'\n["t"' in path.read_bytes()
    except OSError:
        return False


def _save(path: Path, value: Handle | Config) -> None:
    part = path.with_suffix(".part")
    descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(msgspec.json.encode(value))
    part.replace(path)
