"""Runs the `pawl` command as an external process, as a user or a supervisor would.

`Pawl` runs commands against one configuration. `PawlRun` runs `pawl run` in the background and
streams its NDJSON events, so that a test can kill it before or after a chosen effect. With `hold`,
the run also pauses at breakpoints (see run_with_breakpoints.py), where the test can inject a fault.
"""

import io
import json
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import Any

import anyio
import msgspec
import pytest

from lab.cluster import Lab
from pawl import open_session, status
from pawl.cli.main import main
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor
from pawl.core.model.version_table import NEWEST_TESTED
from pawl.core.report.indicators import evaluate_indicators
from pawl.core.report.measured import ProbeResults
from pawl.core.verify.prober import process as prober
from support.lab import journal_checks
from support.lab.finding_codes import record_codes
from support.lab.health import wait_until_healthy
from support.lab.leader_transfers import record_transfer
from support.versions import NEWEST, OLD_MINOR

Event = dict[str, Any]
BREAKPOINT_SCRIPT = Path(__file__).with_name("run_with_breakpoints.py")
COMMAND_TIMEOUT_SECONDS = 1800.0
"""Seconds after which a command is considered hung. Runs take minutes, or longer on a shared
host."""
RECOVERY_TIMEOUT_SECONDS = 180.0
"""Seconds allowed for a cluster to recover from an injected fault."""
IN_PROCESS_COMMANDS = (("plan",), ("approve",), ("check", "changelog"), ("check", "waive"))
"""Commands that run inside the test process, because process startup would dominate their time."""
RUNNING: list[subprocess.Popen[str]] = []
"""The runs that this session started. `kill_all_runs` kills any that a failed test left running."""


def kill_all_runs() -> None:
    while RUNNING:
        process = RUNNING.pop()
        if process.poll() is None:
            process.kill()
            process.wait()
    _stop_probers()


def _stop_probers() -> None:
    """Stop the probers, which outlive a killed or interrupted run so that it can be resumed."""
    for config in journal_checks.CONFIGS:
        if not config.is_file():
            continue
        handle = prober.running(prober.directory(journal_checks.state_directory(config)))
        if handle and not prober.stop(handle, timeout=5.0):  # it may wait for a broken cluster
            with suppress(ProcessLookupError):
                os.kill(handle.pid, signal.SIGKILL)


class Pawl:
    """Runs pawl commands with a fixed `--config` option."""

    def __init__(
        self, lab: Lab, config: Path | None = None, *, isolated: bool = False, **environment: str
    ) -> None:
        """With `isolated`, run every command in a separate process so that nothing stays open
        afterward. `config` defaults to the lab's own pawl.yaml."""
        self._lab = lab
        self.config = config or lab.dir.config
        self._here = () if isolated or environment else IN_PROCESS_COMMANDS
        journal_checks.CONFIGS.add(self.config)
        self.environment = {**os.environ, "PYTHONUNBUFFERED": "1", **environment}
        self.minors = (OLD_MINOR, NEWEST[1].rpartition(".")[0])
        """The minor versions between which `plan` acknowledges release notes."""
        self.digest = ""
        self.steps: list[dict[str, Any]] = []
        """The steps of the most recent plan, which is the plan that `PawlRun` runs."""

    def __call__(self, *words: str, ok: tuple[int, ...] = (0,)) -> str:
        done = self.ended(*words)
        assert done.returncode in ok, _describe_failure(words, done)
        return done.stdout

    def ended(self, *words: str) -> subprocess.CompletedProcess[str]:
        done = self._execute(*words)
        if words[:2] != ("check", "waive"):  # It only repeats the code that the test passed.
            record_codes(done.stdout + done.stderr)
        return done

    def _execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        argv = self.argv(*words)
        if any(words[: len(command)] == command for command in self._here):
            out, errors = io.StringIO(), io.StringIO()
            with redirect_stdout(out), redirect_stderr(errors), pytest.raises(SystemExit) as end:
                main(argv[3:])
            code = end.value.code
            assert isinstance(code, int)
            return subprocess.CompletedProcess(argv, code, out.getvalue(), errors.getvalue())
        return subprocess.run(
            argv,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_SECONDS,
            check=False,
            env=self.environment,
        )

    def when_healthy(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Wait until independent checks find the cluster healthy, then run a command once."""
        wait_until_healthy(self._lab)
        return self.ended(*words)

    def status(self) -> Any:
        """Return the output of `pawl status -o json`, which may be incomplete.

        The status is read inside the test process, because starting a process takes longer than the
        read and tests poll hundreds of times.
        """

        async def read() -> ClusterState:
            async with open_session(self.config) as session:
                return await status(session)

        return json.loads(msgspec.json.encode(anyio.run(read)))

    def complete_status(self) -> Any:
        """Wait until the entire cluster state can be read, and return it."""
        end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
        while (seen := self.status())["unread"]:
            assert time.monotonic() < end, seen["unread"]
            time.sleep(1)
        return seen

    def argv(self, *words: str) -> list[str]:
        return [sys.executable, "-m", "pawl", *words, "--config", str(self.config)]

    def json(self, *words: str, ok: tuple[int, ...] = (0,)) -> Any:
        return json.loads(self(*words, "-o", "json", ok=ok))

    def plan(self, *words: str, approve: Sequence[str] | None = None) -> str:
        """Create a plan as soon as the cluster is healthy, approve it, and return its digest.

        Grants the approvals in `approve`, or all approvals by default.
        """
        self.create_plan(*words)
        if approve is None:
            approve = ("plan", *{s["approval"] for s in self.steps if s["approval"]})
        self("approve", self.digest, *approve)
        return self.digest

    def create_plan(self, *words: str) -> str:
        """Create a plan without approving it, and return its digest. Acknowledges the release notes
        that require manual review."""
        out = self.config.parent / f"plan-{time.monotonic_ns()}.json"
        if Minor.parse(self.minors[-1]) > NEWEST_TESTED:
            words = (*words, "--allow-untested")
        command = ("plan", *words, "--out", str(out))
        result = self.when_healthy(*command)
        if notes := re.findall(r"PAWL-K001 release note (\S+)", result.stdout + result.stderr):
            acks = [word for note in notes for word in ("--ack", note)]
            ack_options = ("--by", "lab", "--note", "nothing of it here")
            self("check", "changelog", *self.minors, *acks, *ack_options)
            result = self.when_healthy(*command)
        assert result.returncode == 0, _describe_failure(words, result)
        self._select_plan(out)
        return self.digest

    def _select_plan(self, file: Path) -> None:
        plan = json.loads(file.read_text())
        self.digest, self.steps = str(plan["digest"]), plan["steps"]
        for finding in plan.get("findings", ()):  # The default output omits the minor findings.
            record_codes(finding["code"])

    def waive_control_plane_skew(self) -> None:
        """Add the waiver that every minor upgrade of a control plane group needs."""
        self("check", "waive", "PAWL-G008", "control plane", "--reason", "this is a test cluster")

    def plan_maintenance(self, *words: str) -> None:
        """Create a maintenance plan, and approve it."""
        out = self.config.parent / "maintenance.json"
        self("plan", *words, "--out", str(out))
        self._select_plan(out)
        self("approve", self.digest)

    def measured(self, *run: str) -> ProbeResults:
        """Return the prober's measurements of the given run, or else of the newest one."""
        return msgspec.convert(
            self.json("report", *run, ok=(0, 1, 2, 3, 4))["measured"], ProbeResults
        )

    def run(self, *words: str, ok: tuple[int, ...] = (0,)) -> str:
        """Run `pawl run` to completion, and return the reason that the run ended."""
        run = PawlRun(self, "--no-probe", *words)
        code = run.finish()
        assert code in ok, f"ended with {code}\n{run.diagnostics()}"
        return run.why()


def _describe_failure(words: Sequence[str], done: subprocess.CompletedProcess[str]) -> str:
    output = f"{done.stdout[-3000:]}\n{done.stderr}"
    return f"pawl {' '.join(words)} ended with {done.returncode}\n{output}"


def held(event: Event) -> bool:
    return bool(event["event"] == "held")


class PawlRun:
    """A `pawl run` in the background."""

    def __init__(self, pawl: Pawl, *words: str, hold: Sequence[str] = ()) -> None:
        """Start the run. `hold` lists breakpoints such as "before stop etcd-1/" (see
        run_with_breakpoints.py)."""
        if hold:
            command = [sys.executable, str(BREAKPOINT_SCRIPT), str(pawl.config), pawl.digest, *hold]
        else:
            command = [sys.executable, "-m", "pawl", "run", *words]
            command += [pawl.digest] if pawl.digest else []
            command += ["--config", str(pawl.config), "-o", "json"]
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=pawl.environment,
        )
        self._pawl = pawl
        RUNNING.append(self.process)
        self.seen: list[Event] = []
        self.errors: list[str] = []
        self._lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()
        self._complaints = threading.Thread(target=self._read_errors, daemon=True)
        self._complaints.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        try:
            for line in self.process.stdout:
                record_codes(line)
                record_transfer(line)
                self._lines.put(line)
        finally:
            self._lines.put(None)  # Without it, a failure here would look like a hanging run.

    def _read_errors(self) -> None:
        assert self.process.stderr is not None
        self.errors.extend(self.process.stderr)

    def events(self, timeout: float = COMMAND_TIMEOUT_SECONDS) -> Iterator[Event]:
        """Yield events until the process exits. Raise TimeoutError after `timeout` seconds in
        total."""
        end = time.monotonic() + timeout
        while True:
            try:
                line = self._lines.get(timeout=max(0.0, end - time.monotonic()))
            except queue.Empty:
                self.kill()
                raise TimeoutError(f"no end after {timeout} s; last: {self.seen[-3:]}") from None
            if line is None:
                self._lines.put(None)  # for later readers
                self.process.wait(COMMAND_TIMEOUT_SECONDS)
                self._complaints.join(COMMAND_TIMEOUT_SECONDS)
                return
            event = json.loads(line)
            self.seen.append(event)
            yield event

    def kill_at(self, chosen: Callable[[Event], bool]) -> Event | None:
        """Send SIGKILL at the first event that matches `chosen`; return it, or None if the run
        ended."""
        found = self.find_event(chosen)
        if found is not None:
            self.kill()
        return found

    def find_event(self, chosen: Callable[[Event], bool]) -> Event | None:
        """Return the next event that matches `chosen`, or None if the run ends first.

        The run continues in the meantime.
        """
        return next((event for event in self.events() if chosen(event)), None)

    def until(self, chosen: Callable[[Event], bool]) -> Event:
        """Return the next event that matches `chosen`, and fail the test if the run ends first."""
        found = self.find_event(chosen)
        assert found is not None, f"the run ended before the expected event\n{self.diagnostics()}"
        return found

    def until_held(self) -> Event:
        """Wait until the run pauses at the next breakpoint in `hold`."""
        return self.until(held)

    def go(self, word: str = "go") -> None:
        """Resume a paused run, or send a command such as "clock 3600" to advance its clock."""
        assert self.process.stdin is not None
        self.process.stdin.write(f"{word}\n")
        self.process.stdin.flush()

    def why(self) -> str:
        """Return the reason that the run ended, from its final event or its error output."""
        ends = [str(e["why"]) for e in self.seen if e["event"] == "run-ended"]
        return ends[-1] if ends else "".join(self.errors).strip()

    def done(self, *effects: str) -> list[str]:
        """Return the targets of the completed effects with these names, or of all effects by
        default."""
        return [
            str(e["target"])
            for e in self.seen
            if e["event"] == "effect-done" and e["effect"] in (effects or (e["effect"],))
        ]

    def all_reasons(self) -> str:
        """Return all of the run's wait reasons, followed by the reason that it ended.

        When two causes apply, the order in which the run reports them is not deterministic.
        """
        waits = [str(e["why"]) for e in self.seen if e["event"] == "waiting"]
        return "\n".join([*waits, self.why()])

    def kill(self) -> None:
        self.process.send_signal(signal.SIGKILL)
        self.process.wait(COMMAND_TIMEOUT_SECONDS)

    def finish(self, timeout: float = COMMAND_TIMEOUT_SECONDS) -> int:
        for _ in self.events(timeout):
            pass
        return self.process.returncode

    def assert_completes(self, timeout: float = COMMAND_TIMEOUT_SECONDS) -> None:
        """Wait for a probed run, and check that it completes without an outage or a skipped node.

        A busy test host can miss the prober's targets, which gives exit code 1. Tests check the
        measurements separately.
        """
        code = self.process.returncode
        if code is None:
            code = self.finish(timeout)
        assert code in (0, 1), self.diagnostics()
        report = self._pawl.json("report", ok=(code,))
        assert report["outcome"] == "done", self.diagnostics()
        measured = msgspec.convert(report["measured"], ProbeResults | None)
        targets = evaluate_indicators(measured, unreverted_changes=None)
        missed = {i["name"] for i in report["indicators"] if i["ok"] is False}
        assert missed <= {t.name for t in targets if not t.data_integrity}, report["verdict"]
        assert code == bool(missed), report["verdict"]

    def diagnostics(self) -> str:
        """Return the last 15 events and the error output, for use in an assertion message."""
        tail = "\n".join(json.dumps(e) for e in self.seen[-15:])
        return f"{tail}\n{''.join(self.errors)}"
