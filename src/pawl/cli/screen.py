"""Terminal handling for a run: progress display, Ctrl-C and the exit code."""

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import anyio

from pawl.app.runs.progress import Progress, RunResult
from pawl.cli import exit_codes
from pawl.core.engine.runner import StopRequest
from pawl.core.model.events import AnyEvent
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, RunState, resume_command
from pawl.core.ports.journal import PREPARATION
from pawl.output.live import Interval, LinePrinter, LiveView, Screen, screen_for
from pawl.output.wrapping import wrap_for


def exit_code(result: RunResult) -> int:
    """Return the exit code of a run."""
    if result.rollback is not None:
        return exit_codes.FINDINGS
    if result.ended is None:
        return exit_codes.INTERRUPTED
    if result.report is not None:
        return exit_codes.BY_RESULT[result.report.verdict.result]
    return exit_codes.BY_RESULT.get(result.ended.outcome, exit_codes.ERROR)


def abort_code(result: RunResult) -> int:
    """Return the exit code for `pawl runs abort`, which is 0 if all temporary changes were
    reverted."""
    code = exit_code(result)
    return exit_codes.DONE if code == exit_codes.BY_RESULT["aborted"] else code


class RunScreen(Progress):
    """Displays a run's progress in the requested format, and other messages on standard error.

    `has_summary` is true if the command ends with the summary of its last run's report.
    """

    def __init__(self, output: str, *, has_summary: bool = False) -> None:
        self._output, self._has_summary = output, has_summary
        self.printed_verdict = False
        """Whether the verdict of the latest run has been printed."""
        self._view: Screen | None = None
        self._last_message = ""
        self._running = False
        self._idle = Interval()
        self._is_suspended = False
        self.result: RunResult | None = None
        """The result of the run, once it has ended."""

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Hide the live progress display and the periodic status messages during the `with` block,
        to make room for a prompt."""
        self._is_suspended = True
        if self._view is not None:
            self._view.close()
        try:
            yield
        finally:
            self._is_suspended = False
            if self._view is not None and self._running:
                self._view.open()

    def on_start(self, plan: Plan, done: frozenset[str]) -> None:
        self._view = screen_for(self._output, plan, set(done))
        self._view.open()
        self._running, self.printed_verdict = True, False

    def on_resume(self, view: RunState) -> None:
        if self._view is not None:
            self._view.resume_from(view)

    def event(self, event: AnyEvent) -> None:
        if self._view is not None:
            self._view.event(event)

    def progress(self, step: str, why: str) -> None:
        if self._view is not None:
            self._view.progress(step, why)

    def heartbeat(self, now: float, activity: str) -> None:
        if self._is_suspended:
            return
        if self._view is not None and self._running:
            self._view.heartbeat(now, activity)
        elif self._idle.is_due(now):
            LinePrinter(sys.stderr).print_line(activity)

    def on_end(self, result: RunResult | None) -> None:
        """Clear the live view, and print the run's outcome and the command that continues it."""
        if self._view is not None:
            self._view.close()
        self._running, self.result = False, result
        if result is None:
            return
        if result.ended is None:
            argument = "--prepare" if result.run == PREPARATION else result.run
            if result.run != PREPARATION:
                self.on_message("to list the components that are out of service: pawl status")
            self.on_message(f"stopped immediately; continue with: pawl run {argument}")
            return
        outcome = result.ended.outcome
        if isinstance(self._view, LiveView):  # the other formats have already printed the outcome
            LinePrinter(sys.stdout).print_line(f"{outcome}: {result.ended.why}")
        if outcome not in ENDED and result.run != PREPARATION:
            self.on_message(f"continue with: {resume_command(result.run, aborted=result.aborted)}")

    def on_verdict(self, verdict: str, plan: Plan) -> None:
        # Another run usually follows a repair, and the summary describes only that one.
        if plan.is_repair or not self._has_summary:
            self.on_message(verdict)
            self.printed_verdict = True

    def on_message(self, line: str) -> None:
        """Print a message on standard error, unless it repeats the previous one."""
        if line != self._last_message:
            LinePrinter(sys.stderr).print_line(wrap_for(sys.stderr, line))
        self._last_message = line


async def stop_on_signals(stop: StopRequest, scope: anyio.CancelScope) -> None:
    """Stop the run at the next safe point on the first signal, and immediately on the second.

    SIGHUP from a closed terminal counts as a signal, except under nohup.
    """
    previous_handlers = {
        n: signal.getsignal(n) for n in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    }
    if previous_handlers[signal.SIGHUP] is signal.SIG_IGN:
        del previous_handlers[signal.SIGHUP]
    try:
        with anyio.open_signal_receiver(*previous_handlers) as received:
            async for number in received:
                if stop.reason():
                    scope.cancel()
                    return
                stop.request(f"{signal.Signals(number).name} was received.")
                LinePrinter(sys.stderr).print_line(
                    "stopping at the next safe point; press Ctrl-C again to stop now, "
                    "which can leave a component out of service"
                )
    finally:  # asyncio restores the default handlers, with which SIGTERM would kill the cleanup
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)
