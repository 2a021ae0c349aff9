"""A run on the terminal: its progress, what Ctrl-C means to it, and its exit code."""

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
"""Exit code of a run that has landed, by the worst check of its packs afterwards."""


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
    """Return the exit code of an abort: 0 when all was given back."""
    code = exit_code(result)
    return exit_codes.DONE if code == EXIT["aborted"] else code


class RunScreen(Progress):
    """Shows each run in the format that was asked for; what is beside it goes to standard error."""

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
        """Clear the live view, and say how the run ended and which command goes on with it."""
        if self._view is not None:
            self._view.close()
        self._running = False
        if result is None:
            return
        if result.ended is None:
            self.says(f"stopped at once; go on with: pawl run {result.run}")
            return
        outcome = result.ended.outcome
        if isinstance(self._view, LiveView):  # which is gone; lines and events have told it
            Voice(sys.stdout).say(f"{outcome}: {result.ended.why}")
        if outcome not in ENDED:
            self.says(f"go on with: {goes_on(result.run, outcome, aborted=result.aborted)}")

    def says(self, line: str) -> None:
        """Say a line on standard error; what a wait says again and again, once."""
        if line != self._said:
            Voice(sys.stderr).say(line)
        self._said = line


async def signals(stop: Stop, scope: anyio.CancelScope) -> None:
    """Stop the run at the next safe point on the first signal, and at once on the second.

    A terminal that is gone (SIGHUP) asks for the same, but not under nohup.
    """
    before = {n: signal.getsignal(n) for n in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    if before[signal.SIGHUP] is signal.SIG_IGN:
        del before[signal.SIGHUP]
    try:
        with anyio.open_signal_receiver(*before) as received:
            async for number in received:
                if stop.asked():
                    scope.cancel()
                    return
                stop.ask(f"{signal.Signals(number).name} was received.")
                Voice(sys.stderr).say(
                    "stopping at the next safe point; once more stops at once (also safe)"
                )
    finally:  # asyncio leaves the default ones, by which SIGTERM would kill what follows
        for each, handler in before.items():
            signal.signal(each, handler)
