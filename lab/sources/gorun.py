"""Run the go command, stream its output, and terminate it when pawl is interrupted."""

import signal
import subprocess
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
from anyio.abc import ByteReceiveStream
from anyio.streams.buffered import BufferedByteReceiveStream

from pawl.core.adapters.call_log import log_exit
from pawl.core.adapters.process_groups import terminate_group
from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback

STOP_GRACE_SECONDS = 5.0
"""Seconds between SIGTERM and SIGKILL when a build is interrupted."""
HEARTBEAT = 3.0
"""Seconds between progress updates while the go command prints nothing."""
ETA_FROM = 20
"""Show a build ETA only after 1/20 of the packages are compiled; earlier estimates are poor."""
_ERROR_LINES = 12
"""The number of trailing lines of go's stderr to include in an error message."""


class GoFailed(Exception):
    """The `go` command failed. The message includes the last lines of its stderr."""


def _ignore(_: str) -> None:
    return


class Go:
    """Runs the go command with a fixed working directory and environment."""

    def __init__(
        self,
        binary: str,
        directory: Path,
        environment: Mapping[str, str],
        grace: float = STOP_GRACE_SECONDS,
    ) -> None:
        self._binary = binary
        self._directory = directory
        self._environment = dict(environment)
        self._grace = grace

    def use_toolchain(self, version: str) -> None:
        """Run later commands with another Go release, which Go downloads and verifies."""
        self._environment["GOTOOLCHAIN"] = f"go{version}"

    async def download(self, module: str, version: str) -> Path:
        """Download a module's release, such as "v1.2.3", and return its directory.

        Raises:
            GoFailed: The module could not be downloaded or verified.
        """
        await self.run("mod", "download", f"{module}@{version}")
        return Path((await self.run("list", "-m", "-f", "{{.Dir}}", f"{module}@{version}")).strip())

    async def run(
        self, *arguments: str, line: Callable[[str], None] = _ignore, may_fail: bool = False
    ) -> str:
        """Run `go` with the given arguments and return its standard output.

        The command runs in its own process group, so that an interrupt also stops the compilers.

        Args:
            line: Called with each line of standard error.
            may_fail: Return the output despite a nonzero exit status, unless the output is empty.

        Raises:
            GoFailed: The command failed.
        """
        started = time.monotonic()
        process = await anyio.open_process(
            [self._binary, *arguments],
            cwd=self._directory,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        out: list[bytes] = []
        last: deque[str] = deque(maxlen=_ERROR_LINES)
        try:
            assert process.stdout is not None
            assert process.stderr is not None
            async with anyio.create_task_group() as group:
                group.start_soon(_collect, process.stdout, out)
                group.start_soon(_lines, process.stderr, line, last)
            code = await process.wait()
        except BaseException:
            await terminate_group(process, signal.SIGTERM, self._grace)
            raise
        finally:
            log_exit([self._binary, *arguments], process.returncode, started)
        text = b"".join(out).decode(errors="replace")
        if code != 0 and not (may_fail and text):
            quoted = "; ".join(last) or f"exit status {code}"
            raise GoFailed(f"`go {' '.join(arguments[:2])}` failed: {quoted}")
        return text


async def _collect(stream: ByteReceiveStream, into: list[bytes]) -> None:
    async for chunk in stream:
        into.append(chunk)


async def _lines(stream: ByteReceiveStream, line: Callable[[str], None], last: deque[str]) -> None:
    buffered = BufferedByteReceiveStream(stream)
    while True:
        try:
            raw = await buffered.receive_until(b"\n", 1 << 20)
        except anyio.EndOfStream, anyio.IncompleteRead, anyio.DelimiterNotFound:
            if rest := buffered.buffer:
                last.append(rest.decode(errors="replace").strip())
            return
        text = raw.decode(errors="replace").strip()
        if text:
            last.append(text)
            line(text)


class PackageCounter:
    """Converts go's output into progress updates such as "612 of 1,934 packages", with an ETA.

    `total` is the number of packages that `go list` reports as stale, which are not in the build
    cache yet. `go build -v` prints the name of each of them when it starts to compile it.
    """

    def __init__(
        self, label: str, report: ProgressCallback, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.total = 0
        self._label = label
        self._report = report
        self._clock = clock
        self._modules = 0
        self._compiled = 0
        self._linked: set[str] = set()
        self._started: float | None = None

    def downloading(self, line: str) -> None:
        if line.startswith("go: downloading "):
            self._modules += 1
            self._report_progress(f"{self._label}: {self._modules} modules downloaded")

    def compiled(self, line: str) -> None:
        if line.startswith("go: downloading "):
            return self.downloading(line)
        if " " in line or line.startswith("#"):
            return None
        if self._started is None:
            self._started = self._clock()
        self._compiled = min(self._compiled + 1, self.total)
        elapsed = self._clock() - self._started
        known = self._compiled * ETA_FROM >= self.total > 0
        eta = elapsed * (self.total - self._compiled) / self._compiled if known else None
        self._report_progress(f"{self._label}: {self._compiled:,} of {self.total:,} packages", eta)
        return None

    @asynccontextmanager
    async def watching(self, binaries: Mapping[str, Path]) -> AsyncIterator[None]:
        """Report linking progress and each finished binary while the context is active.

        The go command prints nothing while it links, which can take more than a minute.
        """
        async with anyio.create_task_group() as group:
            group.start_soon(self._watch, binaries)
            try:
                yield
            finally:
                group.cancel_scope.cancel()
        self._report_new_binaries(binaries)

    async def _watch(self, binaries: Mapping[str, Path]) -> None:
        while True:
            await anyio.sleep(HEARTBEAT)
            self._report_new_binaries(binaries)
            if self._compiled >= self.total:
                self._report_progress(
                    f"{self._label}: linking, {len(self._linked)} of {len(binaries)} done"
                )

    def _report_new_binaries(self, binaries: Mapping[str, Path]) -> None:
        for name, path in binaries.items():
            if name not in self._linked and path.is_file():
                self._linked.add(name)
                done = f"{len(self._linked)} of {len(binaries)} binaries"
                self._report_progress(f"built {name} ({done})")

    def _report_progress(self, text: str, eta: float | None = None) -> None:
        self._report(ArtifactProgress(text=text, eta=eta, transient=True))
