"""Write a run's events to the journal and forward them to the progress display."""

from pawl.core.engine.fence import Fence
from pawl.core.model import replay, run_state
from pawl.core.model.events import (
    Aborted,
    AnyEvent,
    ApprovalsExpired,
    EffectDone,
    EffectIntended,
    RunEnded,
    StepDone,
    StepFailed,
    Waiting,
)
from pawl.core.model.redaction import redact_messages
from pawl.core.model.run_state import RunState
from pawl.core.ports.clock import Clock
from pawl.core.ports.journal import Journal, Stamp

APPROVALS = ""
"""The name under which the journal stores approvals. They are separate from the events of runs,
because an approval refers to a plan and is given before a run exists."""

CONCURRENCY_LIMIT = "concurrency-limit"
"""The step ID under which `RunListener.progress` receives the limit that applies now, or ""."""


class RunListener:
    """Receives progress updates from a run. The methods of this base class do nothing.

    `event` is called for each journaled event, and `progress` with the current reason for waiting
    after each poll.
    """

    def event(self, event: AnyEvent) -> None:
        return

    def progress(self, step: str, why: str) -> None:
        return


class RunJournal:
    """The journal of one run, with a cached view of the run's state."""

    def __init__(
        self, journal: Journal, clock: Clock, guard: Fence, run: str, listener: RunListener
    ) -> None:
        self.run = run
        self.listener = listener
        self._journal = journal
        self._clock = clock
        self._guard = guard
        self._waits: dict[str, str] = {}
        self._view = RunState()
        self._cursor = 0
        self._intents: dict[str, tuple[set[tuple[str, str]], int]] = {}
        self.lost = False
        """Whether writing to the journal has failed. Later events then only go to the progress
        display."""

    def stamp(self) -> Stamp:
        """Return the fields that every event of this run carries."""
        return Stamp(at=self._clock.now(), run=self.run, epoch=self._guard.epoch)

    def append(self, event: AnyEvent) -> None:
        """Write an event to the journal on disk, then pass it to the progress display.

        The end of a step also ends all waits, so that a later wait with the same reason is timed
        separately.
        """
        if isinstance(event, StepDone | StepFailed):
            self._waits.clear()
        elif isinstance(event, EffectDone) and event.effect not in run_state.MOVES:
            self._waits.pop(event.step, None)  # so that `pawl runs` shows the next wait again
        self.listener.event(redact_messages(event) if self.lost else self._journal.append(event))

    def waiting(self, step: str, why: str, *, unhealthy: bool = False, approval: str = "") -> None:
        """Show why a step waits, and journal it if the reason has changed."""
        if self._waits.get(step) != why:
            self._waits[step] = why
            self.append(
                Waiting(step=step, why=why, unhealthy=unhealthy, approval=approval, **self.stamp())
            )
        self.listener.progress(step, why)

    @property
    def last_view(self) -> RunState:
        """Return the most recent result of `view`, without reading the journal."""
        return self._view

    def view(self) -> RunState:
        """Return the current state of the run according to the journal.

        Other processes also write to the journal (pause, abort, approvals), so each call reads the
        new events.
        """
        if self.lost:
            return self._view
        started = bool(self._view.run)
        events, self._cursor = self._journal.since(self._cursor, APPROVALS, self.run)
        for event in events:
            if started and isinstance(event, ApprovalsExpired):
                continue  # another process ended the run: stop at the fence, do not await approval
            self._view = replay.apply(self._view, event)
        return self._view

    def intended(self, run: str, effect: str, target: str) -> bool:
        """Return whether the journal shows that a run was about to make this change to the cluster.

        `run` comes from a label and is untrusted. It may contain characters that the database
        rejects.
        """
        if not run.isprintable():
            return False
        known, cursor = self._intents.get(run, (set(), 0))
        events, cursor = self._journal.since(cursor, run)
        known |= {(e.effect, e.target) for e in events if isinstance(e, EffectIntended)}
        self._intents[run] = known, cursor
        return (effect, target) in known


def expired_approvals(digest: str, at: float) -> ApprovalsExpired:
    """Return the journal event that invalidates all approvals of a plan. Write it when the plan's
    run ends."""
    return ApprovalsExpired(at=at, run=APPROVALS, digest=digest)


def close_run(journal: Journal, run: str, now: float, why: str, by: str) -> None:
    """End an unfinished run as aborted, without changing the cluster. This stops any process that
    still executes it."""
    view = read_run_state(journal, run)
    if view.plan and view.outcome not in run_state.ENDED:
        journal.append(Aborted(at=now, run=run, epoch=view.epoch, why=why, by=by))
        journal.append(expired_approvals(view.plan, now))
        journal.append(RunEnded(at=now, run=run, epoch=view.epoch, outcome="aborted", why=why))


def read_run_outline(journal: Journal, run: str, last: int = 1) -> RunState:
    """Return the state of a run from its start and its `last` events, which can omit its steps."""
    view = replay.fold(journal.first_and_last(run, last))
    # A pre-run check or an unreachable host is journaled before the start of the run.
    return view if view.plan else replay.fold(journal.events(run))


def read_run_state(journal: Journal, run: str) -> RunState:
    """Return the state of a run from the journal, including the approvals of its plan."""
    return replay.fold((*journal.events(APPROVALS), *journal.events(run)))
