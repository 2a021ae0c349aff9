"""Who is told how runs go: a terminal, a page, a program."""

from __future__ import annotations

import msgspec

from pawl.engine.run_journal import Narrator
from pawl.measure.pack import Outcome
from pawl.model.events import RunEnded
from pawl.model.plan import Plan


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """How a run ended.

    `ended` is None when it was stopped at once, in the middle of a step. `aborted`: somebody has
    ended it for good. `checks` are those of the verification packs after it has landed. `back` is
    the run that took the nodes back because gates had failed (`policy.gates.on_fail`). `until`:
    when the window opens (Unix time) that a run with the outcome "waiting" waits for.
    """

    run: str
    ended: RunEnded | None
    aborted: bool = False
    checks: tuple[Outcome, ...] = ()
    back: Result | None = None
    until: float | None = None

    @property
    def done(self) -> bool:
        return self.ended is not None and self.ended.outcome == "done"


class Progress(Narrator):
    """Override what you want to hear; the base class is silent.

    `event` gets each event of the journal, `passing` the present reason of a wait, each time it is
    looked at.
    """

    def begins(self, plan: Plan, done: frozenset[str]) -> None:
        """Handle the start or continuation of a run; the steps `done` (ids) are finished."""

    def ends(self, result: Result | None) -> None:
        """Handle the end of a run; None if an error ended it, which is raised next."""

    def says(self, line: str) -> None:
        """Take a sentence about something beside the run, such as its prober."""

    def heartbeat(self, now: float, activity: str) -> None:
        """Receive the current activity and its duration, every few seconds. `now` is Unix time."""


SILENT = Progress()
