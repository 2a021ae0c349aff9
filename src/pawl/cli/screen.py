"""Terminal handling for a run: progress display, Ctrl-C and the exit code."""

from __future__ import annotations

import signal
import sys

import anyio

from pawl.app.progress import Progress, Result
from pawl.cli import exit_codes
from pawl.cli.live import Interval, LiveView, Screen, Voice, screen_for
from pawl.engine.runner import Stop
from pawl.measure.pack import worst
from pawl.model.events import AnyEvent
from pawl.model.plan import Plan
from pawl.rules.run_view import ENDED, goes_on

EXIT = {
    "done": exit_codes.DONE,
    "paused": exit_codes.FINDINGS,
    "waiting": exit_codes.FINDINGS,
    "aborted": exit_codes.REFUSED,
    "failed": exit_codes.ERROR,
    "interrupted": exit_codes.INTERRUPTED,
}
"""Exit code of each outcome of a run."""
AFTERWARDS = {"fail": exit_codes.FINDINGS, "error": exit_codes.INCOMPLETE}
"""Exit code of a completed run, by the worst verdict of its post-run verification checks."""


def exit_code(result: Result) -> int:
    """Return the exit code of a run."""
    if result.back is not None:
        return exit_codes.FINDINGS
    if result.ended is None:
        return exit_codes.INTERRUPTED
    if result.done:
        return AFTERWARDS.get(worst(result.checks), exit_codes.DONE)
    return EXIT.get(result.ended.outcome, exit_codes.ERROR)


def abort_code(result: Result) -> int:
    """Return the exit code for `pawl abort`, which is 0 if all temporary changes were reverted."""
    code = exit_code(result)
    return exit_codes.DONE if code == EXIT["aborted"] else code


class RunScreen(Progress):
    """Displays a run's progress in the requested format, and other messages on standard error."""

    def __init__(self, output: str) -> None:
        self._output = output
        self._view: Screen | None = None
        self._said = ""
        self._running = False
        self._silence = Interval()

    def begins(self, plan: Plan, done: frozenset[str]) -> None:
        self._view = screen_for(self._output, plan, set(done))
        self._view.open()
        self._running = True

    def event(self, event: AnyEvent) -> None:
        if self._view is not None:
            self._view.event(event)

    def passing(self, step: str, why: str) -> None:
        if self._view is not None:
            self._view.passing(step, why)

    def heartbeat(self, now: float, activity: str) -> None:
        if self._view is not None and self._running:
            self._view.heartbeat(now, activity)
        elif self._silence.is_due(now):
            Voice(sys.stderr).say(activity)

    def ends(self, result: Result | None) -> None:
        """Clear the live view, and print the run's outcome and the command that continues it."""
        if self._view is not None:
            self._view.close()
        self._running = False
        if result is None:
            return
        if result.ended is None:
            self.says(f"stopped immediately; continue with: pawl run {result.run}")
            return
        outcome = result.ended.outcome
        if isinstance(self._view, LiveView):  # the other formats have already printed the outcome
            Voice(sys.stdout).say(f"{outcome}: {result.ended.why}")
        if outcome not in ENDED:
            self.says(f"continue with: {goes_on(result.run, outcome, aborted=result.aborted)}")

    def says(self, line: str) -> None:
        """Print a message on standard error, unless it repeats the previous one."""
        if line != self._said:
            Voice(sys.stderr).say(line)
        self._said = line


async def signals(stop: Stop, scope: anyio.CancelScope) -> None:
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
                if stop.asked():
                    scope.cancel()
                    return
                stop.ask(f"{signal.Signals(number).name} was received.")
                Voice(sys.stderr).say(
                    "stopping at the next safe point; press Ctrl-C again to stop now (also safe)"
                )
    finally:  # asyncio restores the default handlers, with which SIGTERM would kill the cleanup
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)
