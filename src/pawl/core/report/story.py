"""Relate an upgrade to its rollback: what broke, for how long in total, whether the rollback has
helped, and what to do next. The reports of all these runs show the same story."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pawl.core.model.commands import suggestion
from pawl.core.model.durations import format_duration
from pawl.core.model.events import AnyEvent, RunEnded, of_type, recoveries, unresolved_outages
from pawl.core.model.outages import Recovery
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.replay import fold
from pawl.core.model.run_state import RunState
from pawl.core.planning.rollback.advice import control_plane_rollback
from pawl.core.report.applications import Downtime, RunOutages
from pawl.core.report.verdict import describe_goal


class RecordedRun(NamedTuple):
    """A run's plan and journal events, which include its start."""

    plan: Plan
    events: Sequence[AnyEvent]

    @property
    def link(self) -> RunLink:
        return RunLink(run=self.events[0].run, goal=describe_goal(self.plan))


class RunLink(msgspec.Struct, frozen=True, kw_only=True):
    run: str
    goal: str


class TotalOutage(msgspec.Struct, frozen=True, kw_only=True):
    """An outage that lasted until a rollback, from its start to its end. Times are Unix times.

    Attributes:
        started: Its start, or that of the rollback if pawl did not see it begin.
        ended: Its end, or the last event of the rollback if it is ongoing.
        last_change: The title of the upgrade's last change before it, or "".
    """

    subject: str
    started: float
    ended: float
    is_start_known: bool
    is_ongoing: bool
    last_change: str = ""

    def __str__(self) -> str:
        bound = "" if self.is_start_known and not self.is_ongoing else "at least "
        ending = ", not recovered" if self.is_ongoing else ""
        return f"{self.subject} ({bound}{format_duration(self.ended - self.started)}{ending})"


class Story(msgspec.Struct, frozen=True, kw_only=True):
    """An upgrade with its rollback, which can take several runs. The texts are sentences."""

    upgrade: RunLink
    rollbacks: tuple[RunLink, ...]
    outages: tuple[TotalOutage, ...]
    cause: str
    effect: str
    next_step: str

    def rows(self) -> list[tuple[str, str]]:
        """Return the story as (label, text), without the next step, which is a follow-up task."""
        rows = [("What broke", self.cause)]
        if self.outages:
            rows.append(("Total outage", f"{abbreviate([str(each) for each in self.outages])}."))
        return [*rows, ("Did the rollback help", self.effect)]

    def other_runs(self, run: str) -> list[tuple[str, RunLink]]:
        """Return the story's other runs, each with its relation to the given run."""
        if run == self.upgrade.run:
            return [("Rolled back by", link) for link in self.rollbacks]
        others = [("Part of the same rollback", link) for link in self.rollbacks if link.run != run]
        return [("Rolls back", self.upgrade), *others]

    def with_recoveries(self, rows: Iterable[Downtime]) -> tuple[Downtime, ...]:
        """Return the upgrade's outages, with the full duration of those that have ended since."""
        ends = {o.subject: o.ended for o in self.outages if not o.is_ongoing}
        completed = []
        for row in rows:
            end = ends.get(row.application)
            # An announced outage counts against the verdict only because it has not ended.
            if row.is_ongoing and row.result == "unannounced" and row.at and end:
                completed.append(replace(row, observed=end - row.at, is_ongoing=False))
            else:
                completed.append(row)
        return tuple(completed)


def tell_story(upgrade: RecordedRun, rollbacks: Sequence[RecordedRun]) -> Story:
    """Return the story of an upgrade and the runs of its rollback (at least one, oldest first)."""
    downtime = RunOutages(upgrade.plan, upgrade.events).downtime(None)
    outages = _total_outages(upgrade.plan, downtime, rollbacks)
    last, view = rollbacks[-1], fold(rollbacks[-1].events)
    down = sorted({*unresolved_outages(last.events), *(o.subject for o in outages if o.is_ongoing)})
    return Story(
        upgrade=upgrade.link,
        rollbacks=tuple(each.link for each in rollbacks),
        outages=outages,
        cause=_cause(upgrade, downtime, outages),
        effect=_effect(outages, down, view, rollbacks[0].events[0].at),
        next_step=_next_step(upgrade.plan, last.plan, view, down),
    )


def _total_outages(
    plan: Plan, downtime: Iterable[Downtime], rollbacks: Sequence[RecordedRun]
) -> tuple[TotalOutage, ...]:
    """Return the outages that a rollback found at its start, longest first."""
    first_seen: dict[str, float] = {}
    latest: dict[str, Recovery] = {}
    for run in rollbacks:
        for record in recoveries(run.events):
            if record.before_upgrade != "down":
                first_seen.setdefault(record.subject, run.events[0].at)
                latest[record.subject] = record
    ongoing = {row.application: row for row in downtime if row.is_ongoing}
    outages = []
    for subject, record in latest.items():
        row = ongoing.get(subject)
        started = row.at if row and row.at else first_seen[subject]
        ended = None if record.is_unresolved else record.at
        outages.append(
            TotalOutage(
                subject=subject,
                started=started,
                ended=max(started, ended or rollbacks[-1].events[-1].at),
                is_start_known=row is not None,
                is_ongoing=record.is_unresolved,
                last_change=plan.title_of(row.last_change) if row else "",
            )
        )
    return tuple(sorted(outages, key=lambda outage: outage.started - outage.ended))


def _cause(
    upgrade: RecordedRun, downtime: Iterable[Downtime], outages: Sequence[TotalOutage]
) -> str:
    if outages:
        first, names = min(outages, key=lambda o: o.started), [o.subject for o in outages]
        change = f' The last change before that was "{first.last_change}".'
        return f"{abbreviate(names)} went down.{change if first.last_change else ''}"
    stops = [e for e in of_type(upgrade.events, RunEnded) if e.outcome in ("failed", "paused")]
    if stops and fold(upgrade.events).outcome != "done":
        headline, *details = stops[-1].why.split("\n")
        problems = [line.removeprefix("  -") for line in details if line.startswith("  - ")]
        return f"The upgrade had stopped. {headline}{''.join(problems[:1])}"
    if names := sorted({row.application for row in downtime if row.is_incident}):
        return f"{abbreviate(names)} had an outage, which was over when the rollback started."
    return "pawl saw no outage or failure before the rollback."


def _effect(outages: Sequence[TotalOutage], down: list[str], view: RunState, start: float) -> str:
    recovered = [outage for outage in outages if not outage.is_ongoing]
    sentences = []
    if view.outcome != "done":
        sentences.append(f"It {'was aborted' if view.outcome == 'aborted' else 'is unfinished'}.")
    elif outages:
        sentences.append("No." if not recovered else "Partly." if down else "Yes.")
    else:
        sentences.append("It completed. Nothing was down when it started.")
    if recovered:
        after = format_duration(max(0.0, *(outage.ended - start for outage in recovered)))
        names = abbreviate([outage.subject for outage in recovered])
        sentences.append(f"{names} recovered within {after} of its start.")
    if down:
        sentences.append(f"Still down: {abbreviate(down)}.")
    return " ".join(sentences)


def _next_step(upgrade: Plan, rollback: Plan, view: RunState, down: list[str]) -> str:
    if view.outcome == "aborted" or (view.outcome == "done" and rollback.is_repair):
        return "Check the versions with `pawl status`, and review the rest with `pawl rollback`."
    if view.outcome != "done":
        return suggestion(
            t"Finish the rollback. If it has stopped, continue it with `pawl run {view.run}`."
        )
    if down and (rest := control_plane_rollback(rollback, view)):
        return f"To restore {abbreviate(down)}, roll back the control plane too: `{rest}`."
    if down:
        return f"Repair {abbreviate(down)}. The version may not be the cause: see `pawl status`."
    return f"Fix the cause of the rollback before you plan again with `{upgrade.target.command}`."
