"""Display a run's progress as a live terminal view, as plain log lines, or as NDJSON.

All three formats are rendered from journal events, so the output always matches the report.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from typing import Protocol, TextIO

import msgspec
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from pawl.core.engine.run_journal import RunListener
from pawl.core.model.durations import format_duration
from pawl.core.model.events import (
    Aborted,
    AnyEvent,
    Approved,
    EffectDone,
    EffectIntended,
    Evidence,
    HealthChecksEvaluated,
    HealthChecksStarted,
    Paused,
    Quarantined,
    Resumed,
    RunEnded,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
    Waiting,
)
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import MOVES
from pawl.core.scheduling.remaining import RemainingTime
from pawl.output import terminal
from pawl.output.suggested import with_user_options

CONTEXT_STEPS = 4
"""Number of steps that the live view shows before and after the running steps."""
QUIET_SECONDS = 10.0
"""Idle time before a heartbeat is printed, and the minimum time between similar wait messages."""
_DETAILS = re.compile(r"\d+|(?s:[;(].*)")
"""The parts of a wait's reason that change while the same wait continues."""


class Screen(Protocol):
    """A display for run progress that controls the terminal between `open` and `close`."""

    def open(self) -> None: ...
    def close(self) -> None: ...
    def event(self, event: AnyEvent) -> None: ...
    def progress(self, step: str, why: str) -> None: ...
    def heartbeat(self, now: float, activity: str) -> None: ...


class Interval:
    """Tracks whether `QUIET_SECONDS` have passed since the last line of output."""

    def __init__(self) -> None:
        self._last: float | None = None

    def reset(self, now: float) -> None:
        self._last = now

    def is_due(self, now: float) -> bool:
        """Return whether a line is due, which it also is at first and after a clock change."""
        if self._last is not None and 0 <= now - self._last < QUIET_SECONDS:
            return False
        self._last = now
        return True


class LinePrinter:
    """Prints lines unbuffered, and discards them once the output is closed.

    Closing the pager or the terminal does not stop the run. The journal still records every event.
    """

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._is_open = True

    def print_line(self, line: str) -> None:
        if not self._is_open:
            return
        try:
            print(line, file=self._out, flush=True)
        except OSError:
            self._is_open = False
            redirect_to_devnull(self._out)


def redirect_to_devnull(out: TextIO) -> None:
    """Send all further output of the stream to /dev/null, so that no write fails at exit."""
    with contextlib.suppress(OSError, ValueError):
        devnull = os.open(os.devnull, os.O_WRONLY)
        os.dup2(devnull, out.fileno())
        os.close(devnull)


class JsonLines(RunListener):
    """Prints each event as a line of JSON. Heartbeats are not events and go to standard error."""

    def __init__(self, out: TextIO) -> None:
        self._printer = LinePrinter(out)
        self._idle = Interval()

    def open(self) -> None:
        return

    def close(self) -> None:
        return

    def event(self, event: AnyEvent) -> None:
        self._idle.reset(event.at)
        self._printer.print_line(msgspec.json.encode(event).decode())

    def heartbeat(self, now: float, activity: str) -> None:
        if self._idle.is_due(now):
            LinePrinter(sys.stderr).print_line(f"still running: {activity}")


class PlainLines(RunListener):
    """Prints one line for each step and each new wait reason, for logs and pipes."""

    def __init__(self, plan: Plan, done: set[str], out: TextIO) -> None:
        self._printer = LinePrinter(out)
        self._started_at: float | None = None
        self._total = len(plan.steps)
        self._remaining = RemainingTime(plan, done)
        self._started: dict[str, float] = {}
        self._idle = Interval()
        self._waits: defaultdict[tuple[str, str], Interval] = defaultdict(Interval)
        self._last_verdict = ""

    def open(self) -> None:
        return

    def close(self) -> None:
        return

    def event(self, event: AnyEvent) -> None:
        if self._started_at is None:
            self._started_at = event.at
        if text := self.line(event):
            self._print(event.at, text)

    def heartbeat(self, now: float, activity: str) -> None:
        if self._idle.is_due(now):
            self._print(now, f"  still running: {activity}")

    def _print(self, now: float, text: str) -> None:
        self._idle.reset(now)
        elapsed = format_duration(
            0.0 if self._started_at is None else max(0.0, now - self._started_at)
        )
        # Continuation lines are indented differently, so external text cannot imitate pawl's lines.
        self._printer.print_line(f"{elapsed:>10}  {text}".replace("\n", f"\n{'':>9}"))

    def line(self, event: AnyEvent) -> str:
        """Format the next journal event as a line, or return "" if the event is not displayed."""
        self._remaining.event(event)
        match event:
            case RunStarted():
                verb = "resumed" if event.resumed else "started"
                left = format_duration(self._remaining.seconds(event.at))
                return f"run {event.run} {verb}, about {left} to go"
            case StepStarted():
                self._started[event.step] = event.at
                attempt = f" (attempt {event.attempt})" if event.attempt > 1 else ""
                return f"> {event.step}{attempt}"
            case StepDone():
                took = format_duration(event.at - self._started.get(event.step, event.at))
                left = format_duration(self._remaining.seconds(event.at))
                count = f"{len(self._remaining.done)}/{self._total}"
                note = f": {event.note}" if event.note else ""
                return f"  done in {took} [{count}, about {left} left] {event.step}{note}"
            case StepFailed():
                summary = event.why.partition("\n")[0]  # the run's last message has the rest
                return f"! {event.step} failed: {summary}"
            case Waiting():
                similar = self._waits[event.step, _DETAILS.sub("", event.why)]
                return f"  waiting: {event.why}" if similar.is_due(event.at) else ""
            case Paused():
                return f"  paused by {event.by}: {event.why}"
            case Resumed():
                return f"  resumed by {event.by}"
            case Aborted():
                return f"  aborted by {event.by}: {event.why}"
            case Quarantined():
                return f"  node {event.node} was not upgraded: {event.why}"
            case RunEnded():
                return f"{event.outcome}: {event.why}"
            case HealthChecksStarted():
                return "  metric checks: " + (
                    "a failure pauses this run" if event.blocking else f"advisory only, {event.why}"
                )
            case HealthChecksEvaluated():
                changed, self._last_verdict = event.verdict != self._last_verdict, event.verdict
                return f"  metric checks {event.verdict}: {event.why}" if changed else ""
            case Approved() | EffectIntended() | EffectDone() | Evidence():
                return ""


class LiveView(RunListener):
    """A live terminal view of the current steps, wait reasons, progress and remaining time."""

    def __init__(self, plan: Plan, done: set[str], console: Console) -> None:
        self._plan = plan
        self._remaining = RemainingTime(plan, done)
        self._status: dict[str, str] = dict.fromkeys(done, "done")
        self._why: dict[str, str] = {}
        self._began: dict[str, float] = {}
        self._took: dict[str, float] = {}
        self._effect: dict[str, str] = {}
        self._last = ""
        self._activity = ""
        self._gates = ""
        self._spinner = Spinner("dots")
        self._live = Live(console=console, get_renderable=self._render, refresh_per_second=5)

    def open(self) -> None:
        self._live.start()

    def close(self) -> None:
        try:
            self._live.stop()
        except OSError:
            redirect_to_devnull(sys.stdout)

    def progress(self, step: str, why: str) -> None:
        self._why[step] = why

    def heartbeat(self, now: float, activity: str) -> None:
        """Show the activity below the steps when none is running. A running step has a timer."""
        self._activity = "" if "running" in self._status.values() else activity

    def event(self, event: AnyEvent) -> None:
        self._remaining.event(event)
        self._activity = ""
        match event:
            case StepStarted():
                self._status[event.step] = "running"
                self._began[event.step] = event.at
                self._why.pop(event.step, None)
                self._last = ""
            case StepDone():
                self._status[event.step] = "done"
                self._took[event.step] = event.at - self._began.get(event.step, event.at)
                self._why.pop(event.step, None)
            case StepFailed():
                self._status[event.step] = "failed"
                self._why[event.step] = event.why.partition("\n")[0]
            case EffectIntended():
                self._effect[event.step] = f"{event.effect} {event.target}"
                if event.effect not in MOVES:
                    self._why.pop(event.step, None)
            case Waiting():  # put a command on its own line for easy copying
                self._last = with_user_options(event.why).replace(": pawl ", ":\npawl ")
            case HealthChecksEvaluated():
                self._gates = f"metric checks {event.verdict}: {event.why}"
            case RunEnded() | Paused() | Aborted():
                self._last = with_user_options(event.why)

    def _render(self) -> RenderableType:
        now = time.time()
        steps = self._plan.steps
        current = [i for i, s in enumerate(steps) if self._status.get(s.id) == "running"]
        if not current:
            pending = [i for i, s in enumerate(steps) if self._status.get(s.id) != "done"]
            current = pending[:1] or [len(steps) - 1]
        first = max(0, current[0] - CONTEXT_STEPS)
        last = min(len(steps), current[-1] + CONTEXT_STEPS + 1)
        table = Table.grid(padding=(0, 1))
        predicted_seconds = self._remaining.predicted(now)
        for step in steps[first:last]:
            mark, style, seconds, why = self._row(step.id, predicted_seconds[step.id], now)
            label = Text.assemble(f"{seconds:>10}  ", (step.id, style))
            if why:  # use separate lines, so that no name is truncated
                label.append(f"\n{why}", "red" if style == "red" else "yellow")
            table.add_row(mark, label)
        done = len(self._remaining.done & {s.id for s in steps})
        footer = Table.grid(padding=(0, 1))
        footer.add_row(
            ProgressBar(total=len(steps), completed=done, width=30),
            f"{done}/{len(steps)} steps, about {format_duration(self._remaining.seconds(now))} "
            "left",
        )
        gates = [Text(self._gates, style="dim")] if self._gates else []
        activity = [Text(self._activity, style="dim")] if self._activity and not self._last else []
        return Group(table, footer, *gates, *activity, Text(self._last, style="dim"))

    def _row(self, step: str, predicted: float, now: float) -> tuple[RenderableType, str, str, str]:
        """Return a step's status icon, name style, duration, and wait or failure reason."""
        match self._status.get(step):
            case "done":
                took = self._took.get(step)  # None if an earlier process ran the step
                return Text("✓", "green"), "dim", "" if took is None else format_duration(took), ""
            case "failed":
                return Text("✗", "red"), "red", "", self._why.get(step, "")
            case "running":
                spent = format_duration(now - self._began.get(step, now))
                return (
                    self._spinner,
                    "bold",
                    spent,
                    self._why.get(step) or self._effect.get(step, ""),
                )
            case _:
                return Text("·", "dim"), "dim", f"~{format_duration(predicted)}", ""


def screen_for(output: str, plan: Plan, done: set[str]) -> JsonLines | PlainLines | LiveView:
    """Return NDJSON for `-o json`, a live view on a terminal, and plain lines elsewhere."""
    choices: dict[str, Callable[[], JsonLines | PlainLines | LiveView]] = {
        "json": lambda: JsonLines(sys.stdout),
        "live": lambda: LiveView(plan, done, terminal.console()),
        "lines": lambda: PlainLines(plan, done, sys.stdout),
    }
    if output == "table":
        # A dumb terminal (CI, an editor's shell) cannot redraw the live view.
        redraws = sys.stdout.isatty() and not terminal.console().is_dumb_terminal
        output = "live" if redraws else "lines"
    return choices[output]()
