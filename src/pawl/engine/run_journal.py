"""Write a run's events to the journal, and tell the screen."""

from __future__ import annotations

from typing import TypedDict

from pawl.engine.guard import Guard
from pawl.model.events import (
    AnyEvent,
    EffectDone,
    EffectIntended,
    Evidence,
    StepDone,
    StepFailed,
    Waiting,
)
from pawl.ports.clock import Clock
from pawl.ports.journal import Journal
from pawl.rules import run_view
from pawl.rules.run_view import RunView

APPROVALS = ""
"""The stream of approvals that name a plan and no run: they are given before there is one."""


class Stamp(TypedDict):
    at: float
    run: str
    epoch: int


class Narrator:
    """Watches a run. The base class is silent; `event` sees what is journalled, `passing` the
    present reason of a wait, each time it is looked at."""

    def event(self, event: AnyEvent) -> None:
        return

    def passing(self, step: str, why: str) -> None:
        return


class RunJournal:
    def __init__(
        self, journal: Journal, clock: Clock, guard: Guard, run: str, narrator: Narrator
    ) -> None:
        self.run = run
        self.narrator = narrator
        self._journal = journal
        self._clock = clock
        self._guard = guard
        self._waits: dict[str, str] = {}
        self._view = RunView()
        self._mark = 0
        self._intents: dict[str, tuple[set[tuple[str, str]], int]] = {}
        self.lost = False
        """Set when the journal fails: from then on the narrator alone is told."""

    def stamp(self) -> Stamp:
        return Stamp(at=self._clock.now(), run=self.run, epoch=self._guard.epoch)

    def append(self, event: AnyEvent) -> None:
        """Write the event to disk, then tell the narrator.

        The end of a step also ends every wait, so that a later wait is timed anew even if its
        reason is the same.
        """
        if isinstance(event, StepDone | StepFailed):
            self._waits.clear()
        elif isinstance(event, EffectDone) and event.effect not in run_view.MOVES:
            self._waits.pop(event.step, None)  # so that `pawl runs` shows the next wait again
        if not self.lost:
            self._journal.append(event)
        self.narrator.event(event)

    def waiting(self, step: str, why: str, *, trouble: bool = False) -> None:
        """Show why a step waits, and journal it if the reason has changed."""
        if self._waits.get(step) != why:
            self._waits[step] = why
            self.append(Waiting(step=step, why=why, trouble=trouble, **self.stamp()))
        self.narrator.passing(step, why)

    def view(self) -> RunView:
        """Return the run as the journal tells it now.

        Other processes write there too (pause, abort, approvals), so new events are read each time.
        """
        if self.lost:
            return self._view
        started = bool(self._view.run)
        events, self._mark = self._journal.since(self._mark, APPROVALS, self.run)
        for event in events:
            if started and isinstance(event, Evidence) and event.name == run_view.USED_UP:
                continue  # another process ended the run: stop at the fence, do not await approval
            self._view = run_view.apply(self._view, event)
        return self._view

    def intended(self, run: str, effect: str, target: str) -> bool:
        """Return whether a run of this journal meant to do this. `run` is what a mark says: any
        text, also one that a database refuses."""
        if not run.isprintable():
            return False
        known, mark = self._intents.get(run, (set(), 0))
        events, mark = self._journal.since(mark, run)
        known |= {(e.effect, e.target) for e in events if isinstance(e, EffectIntended)}
        self._intents[run] = known, mark
        return (effect, target) in known


def expired_approvals(digest: str, at: float) -> Evidence:
    """Return the event that ends all approvals of a plan; write it when the plan's run ends."""
    return Evidence(at=at, run=APPROVALS, name=run_view.USED_UP, data=digest)


def view_of(journal: Journal, run: str) -> RunView:
    """Return the run as the journal tells it now, with approvals given by digest alone."""
    return run_view.fold((*journal.events(APPROVALS), *journal.events(run)))
