"""A pytest plugin that reports whether the test host stalled during the tests that failed.

A stall never makes a test pass. If the host stalled during every failed test, pytest exits with
code 75, and tools/check repeats the module once, on new labs.
"""

import os
import subprocess
import sys
import tempfile

import pytest

STALL_SECONDS = 0.5
"""The shortest delay that counts as a stall: half of etcd's default election timeout."""
HEARTBEAT = f"""
import select, sys, time
last = time.time()
print(flush=True)
while True:
    is_closed = select.select([sys.stdin], [], [], 0.05)[0]
    now = time.time()
    if now - last > 0.05 + {STALL_SECONDS}:
        print(last, now, file=sys.stderr, flush=True)
    if is_closed:
        break
    last = now
"""
"""Prints the start and end of each sleep that ended late. It runs in its own process and contacts
nothing, so neither a cluster outage nor a busy thread in pytest can delay it."""


class HostStalls:
    """Measures stalls from its creation until the end of the pytest session."""

    def __init__(self) -> None:
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self.heartbeat = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", HEARTBEAT],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            process_group=0,  # Ctrl-C must not write a traceback to the log.
        )
        assert self.heartbeat.stdout is not None
        self.heartbeat.stdout.readline()
        self._started: dict[str, float] = {}
        self._failed: dict[str, tuple[float, float]] = {}
        self._summary: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Record when a test failed. A stall during a successful setup does not count."""
        if report.when != "teardown":
            self._started[report.nodeid] = report.start
        if report.failed:
            self._failed.setdefault(report.nodeid, (self._started[report.nodeid], report.stop))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self.heartbeat.communicate()
        with self._log as log:
            log.seek(0)
            stalls = [tuple(map(float, line.split())) for line in log]
        for test, (start, end) in self._failed.items():
            if seconds := [b - a for a, b in stalls if a < end and b > start]:
                self._summary.append(
                    f"The host stalled during {test} "
                    f"(stalls: {len(seconds)}, longest: {max(seconds):.1f} s)."
                )
        has_failed = session.exitstatus == pytest.ExitCode.TESTS_FAILED
        if has_failed and 0 < len(self._summary) == len(self._failed):
            session.exitstatus = os.EX_TEMPFAIL
            self._summary.append("The result is inconclusive. Repeat these tests once.")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for line in self._summary:
            terminalreporter.line(line)
