"""Build a report for an upgrade that another tool performed, in the same format as for a pawl run.

The timeline is reconstructed from periodic observations of the cluster, so its resolution is the
polling interval. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from pawl.core.model.events import AnyEvent, StepDone, StepStarted
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.plan import Plan, Source, Target
from pawl.core.model.probe_records import Interval
from pawl.core.model.redaction import format_command
from pawl.core.model.verification import MetricEvaluation
from pawl.core.report.applications import RunOutages
from pawl.core.report.disconnections import with_disconnections
from pawl.core.report.indicators import Indicator, evaluate_indicators
from pawl.core.report.inventory import compare
from pawl.core.report.measured import ProbeResults
from pawl.core.report.report import BASELINE_SECONDS, Report, StepRow
from pawl.core.report.tracks import tracks_from_observations
from pawl.core.report.verdict import Outcome, availability_indicator, build_verdict

_NO_PLAN = Plan(
    cluster="", target=Target(), source=Source(taken_at=0.0, fingerprint="", versions={})
)
"""A plan that announces no downtime."""


class ExternalCommand(msgspec.Struct, frozen=True, kw_only=True):
    """A finished external upgrade command. Times are Unix times; `until` is when measuring
    ended."""

    argv: tuple[str, ...]
    start: float
    end: float
    until: float
    code: int
    by: str

    @property
    def redacted_command_line(self) -> str:
        """The shell-quoted command with secrets redacted, because reports are often shared."""
        return format_command(self.argv)

    @property
    def baseline_interval(self) -> Interval:
        """The period before the command started, which serves as the baseline for measurements."""
        return Interval(self.start - BASELINE_SECONDS, self.start)


def build_external_report(
    run: str,
    command: ExternalCommand,
    states: Sequence[ClusterState],
    measured: ProbeResults | None,
    gates: MetricEvaluation | None = None,
    availability: Sequence[AnyEvent] = (),
) -> Report:
    """Build the report for an upgrade that an external command performed.

    Args:
        run: The ID under which the report is stored.
        command: The finished command.
        states: Observations of the cluster from before the command until after it, oldest first.
        measured: The prober's results, or None if it did not run.
        gates: The last evaluation of the metric checks, or None if no metrics are available.
        availability: The `Outage` and `Coverage` records of the applications.
    """
    outcome: Outcome = "failed" if command.code else "done"
    opening = f"The command ended with exit code {command.code}."
    figures = (
        *evaluate_indicators(measured, unreverted_changes=None),
        *_metric_check_indicators(gates),
    )
    before, after = (states[0], states[-1]) if states else (None, None)
    events = [
        StepStarted(at=command.start, run=run, step="command", attempt=1, why=""),
        *availability,
        StepDone(at=command.until, run=run, step="command"),
    ]
    applications = RunOutages(_NO_PLAN, events).downtime(measured)
    outages = availability_indicator(applications, events, ())
    return Report(
        cluster=before.cluster if before else "",
        run=run,
        plan="",
        goal=command.redacted_command_line,
        operator=command.by,
        start=command.start,
        end=command.until,
        outcome=outcome,
        outcome_why=opening,
        resumed=0,
        verdict=build_verdict(outcome, opening, figures, measured, availability=[outages]),
        applications=applications,
        indicators=(outages, *figures),
        phases=(),
        steps=(_command_row(command), *_node_condition_rows(states, command)),
        approvals=(),
        tracks=tracks_from_observations(states),
        temporary_changes=(),
        effects=0,
        inventory=compare(before, after),
        measured=measured,
        metric_checks=gates,
        incidents=tuple(with_disconnections((), measured)),
    )


def _metric_check_indicators(evaluation: MetricEvaluation | None) -> tuple[Indicator, ...]:
    if evaluation is None:
        return ()
    passed = {"pass": True, "fail": False}.get(evaluation.verdict)
    description = f"metric checks {evaluation.verdict}: {evaluation.why}"
    return (
        Indicator(
            name="metric-checks",
            value=evaluation.verdict,
            target="pass",
            ok=passed,
            description=description,
        ),
    )


def _command_row(command: ExternalCommand) -> StepRow:
    return StepRow(
        id="command",
        phase="control-plane",
        kind="command",
        why=command.redacted_command_line,
        predicted=0.0,
        start=command.start,
        end=command.end,
        state="failed" if command.code else "done",
        attempts=1,
        note=f"exit code {command.code}",
    )


_NODE_CONDITIONS: tuple[tuple[str, Callable[[Node], bool]], ...] = (
    ("cordoned", lambda n: n.unschedulable),
    ("not ready", lambda n: not n.ready),
)


def _node_condition_rows(states: Sequence[ClusterState], command: ExternalCommand) -> list[StepRow]:
    """Return a row for each period in which a node was cordoned or not Ready, oldest first."""
    since: dict[tuple[str, str], float] = {}
    rows: list[StepRow] = []
    for state in (s for s in states if s.nodes):
        now = {
            (n.name, kind) for n in state.nodes for kind, applies in _NODE_CONDITIONS if applies(n)
        }
        for key in since.keys() - now:
            rows.append(_node_condition_row(*key, since.pop(key), state.taken_at, ended=True))
        for key in now:
            since.setdefault(key, state.taken_at)
    rows += [_node_condition_row(*key, at, command.until, ended=False) for key, at in since.items()]
    return sorted(rows, key=lambda row: (row.start or 0.0, row.id))


def _node_condition_row(node: str, kind: str, start: float, end: float, *, ended: bool) -> StepRow:
    return StepRow(
        id=f"{node} {kind}",
        phase="nodes",
        kind=f"node {kind}",
        why=f"{node} was {kind}.",
        predicted=0.0,
        start=start,
        end=end,
        state="done" if ended else "running",
        attempts=1,
        note="" if ended else "still in this state at the end",
    )
