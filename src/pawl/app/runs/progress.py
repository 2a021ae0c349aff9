"""The result of a run, and the callbacks that report its progress to a terminal or program."""

import msgspec

from pawl.core.engine.run_journal import RunListener
from pawl.core.model.events import RunEnded
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.verification import Outcome
from pawl.core.report.report import Report


class RunResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a run.

    Attributes:
        run: The ID of the run.
        ended: The event that ended the run, or None if it was stopped in the middle of a step.
        aborted: Whether the run was aborted, in which case it cannot be resumed.
        checks: The outcomes of the verification packs that ran after the run completed.
        rollback: The automatic node rollback (`policy.metric_checks.on_fail`).
        until: For the outcome "waiting", the Unix time at which the maintenance window opens.
        report: The report of a completed run, with its verdict.
    """

    run: str
    ended: RunEnded | None
    aborted: bool = False
    checks: tuple[Outcome, ...] = ()
    rollback: RunResult | None = None
    until: float | None = None
    report: Report | None = None

    @property
    def done(self) -> bool:
        return self.ended is not None and self.ended.outcome == "done"


class Progress(RunListener):
    """Callbacks for the progress of a run. All do nothing by default; override the ones you need.

    `event` receives each journal event. `passing` receives the current reason for a wait on every
    poll.
    """

    def on_start(self, plan: Plan, done: frozenset[str]) -> None:
        """Handle the start or resumption of an upgrade run. `done` holds the IDs of the steps that
        are already complete."""

    def on_resume(self, view: RunState) -> None:
        """Receive the state in which an earlier process left the run, after `on_start`."""

    def on_end(self, result: RunResult | None) -> None:
        """Handle the end of a run. `result` is None if an exception is about to be raised."""

    def on_message(self, line: str) -> None:
        """Handle a status message that is not recorded in the run's journal, such as a message
        about the availability probes."""

    def on_verdict(self, verdict: str, plan: Plan) -> None:
        """Handle the verdict of a completed run that had problems or began with an outage."""
        self.on_message(verdict)

    def heartbeat(self, now: float, activity: str) -> None:
        """Receive the current activity and its duration, every few seconds. `now` is Unix time."""


SILENT = Progress()
