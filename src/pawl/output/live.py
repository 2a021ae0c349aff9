"""Display a run's progress as a live terminal view, as plain log lines, or as NDJSON.

All three formats are rendered from journal events, so the output always matches the report.
"""

import contextlib
import os
import re
import sys
import textwrap
import time
from collections import defaultdict
from typing import TextIO, cast

import msgspec
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.padding import Padding
from rich.progress_bar import ProgressBar
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from pawl.core.engine.run_journal import CONCURRENCY_LIMIT, RunListener
from pawl.core.model.actions import StageBinaries
from pawl.core.model.durations import format_duration
from pawl.core.model.effect_descriptions import describe_effect
from pawl.core.model.events import (
    Aborted,
    AnyEvent,
    EffectIntended,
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
from pawl.core.model.run_state import MOVES, STARTING, RunState
from pawl.core.planning.render import PHASES
from pawl.core.scheduling.predict import describe_duration
from pawl.core.scheduling.remaining import RemainingTime
from pawl.output import terminal
from pawl.output.suggested import with_user_options

QUIET_SECONDS = 10.0
"""Seconds without output before a heartbeat line is printed. This is also the minimum interval
between similar wait messages."""
MAX_ACTIVE_LINES = 10
"""The maximum number of active steps in the live view, so that it fits a terminal with 24 rows.
The steps that have run longest are shown."""
MAX_DETAILED_STEPS = 3
"""The number of active steps up to which a long status gets two lines of its own."""
_DETAILS = re.compile(r"\d+|(?s:[;(].*)")
"""Matches the numbers and trailing details in a wait message. They are ignored when deciding
whether a step is still waiting for the same reason."""


class Screen(RunListener):
    """A display for run progress that controls the terminal between `open` and `close`."""

    def open(self) -> None: ...
    def close(self) -> None: ...
    def resume_from(self, view: RunState) -> None: ...
    def heartbeat(self, now: float, activity: str) -> None: ...


class Interval:
    """Tracks whether `QUIET_SECONDS` have passed since the last line of output."""

    def __init__(self) -> None:
        self._last: float | None = None

    def reset(self, now: float) -> None:
        self._last = now

    def is_due(self, now: float) -> bool:
        """Return whether to print a progress line now.

        That is the case on the first call, after `QUIET_SECONDS` without output, and after a clock
        change.
        """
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


class JsonLines(Screen):
    """Prints each event as a line of JSON. Heartbeats are not events and go to standard error."""

    def __init__(self, out: TextIO) -> None:
        self._printer = LinePrinter(out)
        self._idle = Interval()

    def event(self, event: AnyEvent) -> None:
        self._idle.reset(event.at)
        self._printer.print_line(msgspec.json.encode(event).decode())

    def heartbeat(self, now: float, activity: str) -> None:
        if self._idle.is_due(now):
            LinePrinter(sys.stderr).print_line(f"still running: {activity}")


class PlainLines(Screen):
    """Prints one line for each change of state, for logs and pipes.

    The progress of a wait is not a change of state. Only the heartbeat shows it, when the run has
    been silent for `QUIET_SECONDS`.
    """

    def __init__(self, plan: Plan, done: set[str], out: TextIO) -> None:
        self._plan, self._printer = plan, LinePrinter(out)
        self._started_at: float | None = None
        self._phases, self._phase = {s.id: f"{PHASES[s.phase]}, " for s in plan.steps}, ""
        self._remaining = RemainingTime(plan, done)
        self._started: dict[str, float] = {}
        self._idle = Interval()
        self._waits: defaultdict[tuple[str, str], Interval] = defaultdict(Interval)
        self._current_wait: dict[str, str] = {}
        self._last_verdict = self._limit = ""
        self._is_aborted = False

    def progress(self, step: str, why: str) -> None:
        if step == CONCURRENCY_LIMIT:
            self._limit = why and f"; {why}"

    def event(self, event: AnyEvent) -> None:
        if self._started_at is None:
            self._started_at = event.at
        if text := self.line(event):
            self._print(event.at, text)

    def resume_from(self, view: RunState) -> None:
        self._remaining.resume_from(view)
        self._is_aborted = bool(view.aborted)

    def heartbeat(self, now: float, activity: str) -> None:
        if self._idle.is_due(now):
            left = format_duration(self._remaining.seconds(now))
            self._print(
                now, f"  still running: {activity} [{self._phase}about {left} left{self._limit}]"
            )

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
        title = self._plan.title_of
        match event:
            case RunStarted() if self._is_aborted:
                return f"aborting run {event.run}"
            case RunStarted(resumed=True):
                left = format_duration(self._remaining.seconds(event.at))
                return f"run {event.run} resumed, about {left} to go"
            case RunStarted():
                return f"run {event.run} started, {describe_duration(self._plan.steps)} to go"
            case StepStarted():
                self._started[event.step] = event.at
                self._phase = self._phases.get(event.step, "")
                self._current_wait.pop(event.step, None)
                attempt = f" (attempt {event.attempt})" if event.attempt > 1 else ""
                left = format_duration(self._remaining.seconds(event.at))
                return f"> {title(event.step)}{attempt} [{self._phase}about {left} left]"
            case StepDone():
                took = format_duration(event.at - self._started.get(event.step, event.at))
                count = f"{len(self._remaining.done)}/{len(self._phases)}"
                note = f": {event.note}" if event.note else ""
                return f"  done in {took} [{count}] {title(event.step)}{note}"
            case StepFailed():
                summary = event.why.partition("\n")[0]  # the run's last message has the rest
                return f"! {title(event.step)} failed: {summary}"
            case Waiting():
                kind = _DETAILS.sub("", event.why)
                is_same = self._current_wait.get(event.step) == kind
                if is_same or not self._waits[event.step, kind].is_due(event.at):
                    return ""
                self._current_wait[event.step] = kind
                why = self._plan.with_title(event.step, event.why)
                return f"  {'' if why.startswith('waiting ') else 'waiting: '}{why}"
            case Paused():
                return f"  paused by {event.by}: {event.why}"
            case Resumed():
                return f"  resumed by {event.by}"
            case Aborted():
                return f"  aborted by {event.by}: {event.why}"
            case Quarantined():
                outcome = "skipped" if event.host else "not upgraded"
                return f"  node {event.node} was {outcome}: {event.why}"
            case RunEnded():
                return f"{event.outcome}: {event.why}"
            case HealthChecksStarted():
                return "  metric checks: " + (
                    "a failure pauses this run" if event.blocking else f"advisory only, {event.why}"
                )
            case HealthChecksEvaluated():
                changed, self._last_verdict = event.verdict != self._last_verdict, event.verdict
                return f"  metric checks {event.verdict}: {event.why}" if changed else ""
            case _:
                return ""


class LiveView(Screen):
    """Shows one updating line per active step and a progress bar, below the steps that have ended.

    Steps that only stage binaries leave no line behind, because a plan has several per host.
    """

    def __init__(self, plan: Plan, done: set[str], console: Console) -> None:
        self._plan, self._steps = plan, {step.id: step for step in plan.steps}
        self._last_drain = {s.action.node: s.id for s in plan.steps if s.action.node}
        """The ID of the last step that drains each node."""
        self._remaining = RemainingTime(plan, done)
        self._seconds_left, self._estimated_at = 0.0, (-1, -1)
        """The last estimate of the remaining time, and the second and the number of completed steps
        that it is valid for. In a large plan, an estimate is too slow for every redraw."""
        self._started: dict[str, float] = {}
        """The start time of each active step."""
        self._why: dict[str, str] = {}
        self._effect: dict[str, str] = {}
        self._wait = self._activity = self._checks = ""
        self._explained = ""
        """The first line of the last log excerpt that was printed, so that a failure message does
        not print the same excerpt again."""
        self._clock = (0.0, time.monotonic())
        """The run's latest timestamp, and the monotonic time at which it was received."""
        self._spinner = Spinner("dots", style="cyan")
        self._console = console
        self._live: Live | None = None
        self._is_aborted = False

    def resume_from(self, view: RunState) -> None:
        self._remaining.resume_from(view)
        self._is_aborted = bool(view.aborted)

    def open(self) -> None:
        self._live = Live(
            console=self._console, get_renderable=self.render, refresh_per_second=8, transient=True
        )
        self._live.start()

    def close(self) -> None:
        try:
            if self._live is not None:
                self._live.stop()
        except OSError:
            redirect_to_devnull(sys.stdout)

    def progress(self, step: str, why: str) -> None:
        self._why[step] = why

    def heartbeat(self, now: float, activity: str) -> None:
        """Show what the run is doing while no step is active. An active step has its own line with
        a timer."""
        self._clock = (now, time.monotonic())
        self._activity = "" if self._started else activity

    def event(self, event: AnyEvent) -> None:
        self._remaining.event(event)
        self._clock, self._activity = (event.at, time.monotonic()), ""
        match event:
            case RunStarted() if self._is_aborted:
                self._print(Text(f"Aborting run {event.run}"))
            case RunStarted():
                self._print(Text(f"Run {event.run} {'resumed' if event.resumed else 'started'}"))
            case StepStarted():
                self._started[event.step] = event.at
                self._why.pop(event.step, None)
                self._effect[event.step] = event.why or STARTING
                self._wait = ""
                self._print()
            case StepDone() | StepFailed():
                self._end_step(event)
            case EffectIntended():
                self._effect[event.step] = describe_effect(event.effect, event.target)
                if event.effect not in MOVES:
                    self._why.pop(event.step, None)
            case Waiting() if event.step not in self._started:
                why = self._plan.with_title(event.step, event.why)
                # Put a command on its own line, so that it is easy to copy.
                self._wait = with_user_options(why).replace(": pawl ", ":\npawl ")
            case Waiting() if "\n" in event.why:  # a log excerpt, which does not fit on one line
                self._explained = event.why.partition("\n")[0]
                self._print(Padding.indent(Text(event.why, "yellow"), 2))
            case Quarantined():
                outcome = "skipped" if event.host else "not upgraded"
                self._print(Text(f"! node {event.node} was {outcome}", "yellow"))
                self._print(Padding.indent(Text(event.why, "yellow"), 2))
            case HealthChecksEvaluated():
                self._checks = f"metric checks {event.verdict}: {event.why}"
            case Paused() | Aborted():
                self._wait = with_user_options(event.why)

    def _end_step(self, event: StepDone | StepFailed) -> None:
        started = self._started.pop(event.step, None)  # None if an earlier process ran the step
        took = "" if started is None else format_duration(event.at - started)
        step, title = self._steps.get(event.step), self._plan.title_of(event.step)
        if isinstance(event, StepFailed):
            self._print(Text.assemble((f"✗ {title}", "red"), (f"  {took}", "dim")))
            if (reason := event.why.partition("\n")[0]) != self._explained:
                self._print(Padding.indent(Text(reason, "red"), 2))
        elif step is None or not isinstance(step.action, StageBinaries):
            self._print(Text.assemble(("✓ ", "green"), title, (f"  {took}", "dim")))

    def _print(self, *permanent: RenderableType) -> None:
        """Redraw the updating progress lines, and print permanent output above them. A closed
        terminal does not stop the run."""
        try:
            if self._live is not None and self._live.is_started:
                self._live.refresh()
            for renderable in permanent:
                self._console.print(renderable)
        except OSError:
            redirect_to_devnull(sys.stdout)

    def render(self) -> RenderableType:
        """Return the part of the terminal progress display that is redrawn. The refresh thread also
        calls this."""
        at, received = self._clock
        now = at + time.monotonic() - received
        active = list(self._started.items())
        lines = [self._step_line(s, now - started) for s, started in active[:MAX_ACTIVE_LINES]]
        if len(active) > MAX_ACTIVE_LINES:
            lines.append(Text(f"  and {len(active) - MAX_ACTIVE_LINES} more in progress", "dim"))
        done, total = len(self._steps.keys() & self._remaining.done), len(self._steps)
        finished = sum(step in self._remaining.done for step in self._last_drain.values())
        nodes = f", {finished}/{len(self._last_drain)} nodes" if self._last_drain else ""
        if self._estimated_at != (int(now), done):
            self._estimated_at, self._seconds_left = (int(now), done), self._remaining.seconds(now)
        left = format_duration(self._seconds_left)
        phase = next(
            (f"{PHASES[self._steps[s].phase]}: " for s, _ in active if s in self._steps), ""
        )
        footer = Table.grid(padding=(0, 1))
        footer.add_row(
            ProgressBar(total=total, completed=done, width=12, complete_style="cyan"),
            f"{phase}{done}/{total} steps{nodes}, about {left} left",
        )
        notes = [
            Text(self._why.get(CONCURRENCY_LIMIT, ""), "dim"),
            Text(self._checks, "dim"),
            Text(self._wait or self._activity, "yellow"),
        ]
        return Group(*lines, footer, *(note for note in notes if note))

    def _step_line(self, step: str, seconds: float) -> Text:
        """Return the progress line for one step. A status that does not fit moves below the step,
        or is truncated if many steps are active."""
        status = (self._why.get(step) or self._effect.get(step, "")).partition("\n")[0]
        line = Text.assemble(
            cast(Text, self._spinner.render(time.monotonic())),
            (f" {self._plan.title_of(step)}", "bold"),
            (f"  {format_duration(round(seconds))}  ", "dim"),
            no_wrap=True,
            overflow="ellipsis",
        )
        width = self._console.width
        if len(line) + len(status) > width and len(self._started) <= MAX_DETAILED_STEPS:
            line.rstrip()
            rows = textwrap.wrap(status, max(width - 4, 1), max_lines=2, placeholder="…")
            status = "".join(f"\n    {row}" for row in rows)
        return line.append(status, "yellow")


def screen_for(output: str, plan: Plan, done: set[str]) -> Screen:
    """Return the display for a run's progress: NDJSON for `-o json`, a live view on a terminal, and
    plain lines elsewhere."""
    # A dumb terminal (CI, an editor's shell) cannot redraw the live view.
    redraws = sys.stdout.isatty() and not terminal.console().is_dumb_terminal
    if output == "live" or (output == "table" and redraws):
        return LiveView(plan, done, terminal.console())
    return JsonLines(sys.stdout) if output == "json" else PlainLines(plan, done, sys.stdout)
