"""Derive the incidents of a run from its journal: everything that did not go as planned."""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Literal

import msgspec

from pawl.core.model import events as journal
from pawl.core.model.events import AnyEvent, HostStatus, Rollback
from pawl.core.model.holder import describe_holder
from pawl.core.model.plan import Plan
from pawl.core.model.plural import counted
from pawl.core.model.typed_text import is_operator

Kind = Literal[
    "outage",
    "failed attempt",
    "repeated step",
    "rollback",
    "failed rollback",
    "lost host",
    "lost connection",
    "reboot",
    "etcd member outage",
    "health wait",
    "pause",
    "interruption",
    "quarantined node",
    "halt",
    "abort",
]
HEALTH_WAIT = 30.0
"""The seconds that a run must wait for cluster health before the wait is reported as an incident.
Shorter waits are routine after a component restarts."""
MACHINE_EFFECTS = ("retire-machine", "reboot")
"""The changes in a run's journal after which a host is expected to be unreachable."""
_REBOOTED = " and rebooted"


class Incident(msgspec.Struct, frozen=True, kw_only=True):
    """One unplanned event. `at` and `until` are Unix times; `until` is None if it never ended."""

    kind: Kind
    at: float
    until: float | None
    subject: str
    detail: str

    @property
    def has_rebooted(self) -> bool:
        """Return whether a lost host came back with a new boot ID."""
        return self.detail.endswith(f"{_REBOOTED}.")


def incidents(plan: Plan, events: Sequence[AnyEvent]) -> list[Incident]:
    """Return the incidents in the journal of one run, oldest first."""
    collected = [
        *_step_incidents(events),
        *_repeated_steps(plan, events),
        *_host_incidents(plan, events),
        *_run_incidents(events),
    ]
    return sorted(collected, key=lambda incident: incident.at)


def summary(run_incidents: Sequence[Incident]) -> str:
    """Return the number of incidents by kind, such as "2 incidents (1 pause, 1 lost host)"."""
    kinds = Counter(incident.kind for incident in run_incidents)
    listed = ", ".join(counted(count, kind) for kind, count in list(kinds.items())[:3])
    if others := sum(list(kinds.values())[3:]):
        listed += f", {counted(others, 'other')}"
    return f"{counted(len(run_incidents), 'incident')} ({listed})"


def _without_commands(why: str) -> str:
    """Return the reason for a resolved incident without the sentences that give advice."""
    cause, *others = re.split(r"(?<=\.)(?= [A-Z`])|(?=\n)", why)
    advice = re.compile("`pawl |A rollback is available")
    return cause + "".join(sentence for sentence in others if not advice.search(sentence))


def _next_event_time(
    events: Sequence[AnyEvent], index: int, matches: Callable[[AnyEvent], bool]
) -> float | None:
    """Return the time of the first event after `index` that matches, or None."""
    return next((events[i].at for i in range(index + 1, len(events)) if matches(events[i])), None)


def _step_incidents(events: Sequence[AnyEvent]) -> Iterator[Incident]:
    """Yield an incident for each failed step attempt, automatic rollback, quarantined node and long
    wait for the cluster to become healthy."""
    waited_until = 0.0
    for index, event in enumerate(events):
        if isinstance(event, journal.StepFailed):
            until = _completion_time(events, index, event.step)
            yield Incident(
                kind="failed attempt",
                at=event.at,
                until=until,
                subject=event.step,
                detail=event.why if until is None else _without_commands(event.why),
            )
        elif isinstance(event, journal.Quarantined):
            yield Incident(
                kind="quarantined node",
                at=event.at,
                until=None,
                subject=event.node,
                detail=event.why,
            )
        elif isinstance(event, journal.Waiting) and event.unhealthy and event.at >= waited_until:
            ended = _next_event_time(events, index, partial(_ends_health_wait, event.step))
            waited_until = events[-1].at if ended is None else ended
            if waited_until - event.at >= HEALTH_WAIT:
                yield Incident(
                    kind="health wait",
                    at=event.at,
                    until=ended,
                    subject=event.step,
                    detail=event.why,
                )
        if isinstance(event, Rollback):
            outcome = event.error or "It is healthy again."
            yield Incident(
                kind="failed rollback" if event.error else "rollback",
                at=event.started,
                until=_completion_time(events, index, event.step) if event.error else event.at,
                subject=f"{event.component} on {event.host}",
                detail=f"Automatic rollback to {event.version}. {outcome}",
            )


def _repeated_steps(plan: Plan, events: Sequence[AnyEvent]) -> Iterator[Incident]:
    """Yield an incident for each completed change that the run had to make again, for example
    because configuration management restored an old manifest."""
    lasting = {step.id for step in plan.steps if step.action.MUST_PERSIST}
    completed: set[str] = set()
    for index, event in enumerate(events):
        if isinstance(event, journal.StepDone) and event.step in lasting:
            completed.add(event.step)
        elif isinstance(event, journal.StepStarted) and event.step in completed:
            completed.remove(event.step)
            yield Incident(
                kind="repeated step",
                at=event.at,
                until=_completion_time(events, index, event.step),
                subject=event.step,
                detail="The step had completed, but its change was no longer in place.",
            )


def _ends_health_wait(step: str, event: AnyEvent) -> bool:
    """Return whether the event shows that `step` no longer waits for cluster health."""
    if isinstance(event, journal.Waiting):  # for example for an approval or a maintenance window
        return event.step == step and not event.unhealthy
    return isinstance(event, journal.StepStarted | journal.Paused | journal.RunEnded)


def _completion_time(events: Sequence[AnyEvent], index: int, step: str) -> float | None:
    return _next_event_time(
        events, index, lambda e: isinstance(e, journal.StepDone) and e.step == step
    )


def _host_incidents(plan: Plan, events: Sequence[AnyEvent]) -> Iterator[Incident]:
    """Yield an incident for each host that became unreachable or rebooted, except for machines that
    the run replaces or reboots."""
    replacing: dict[str, str] = {}
    removed: set[str] = set()
    hosts = {step.id: (step.action.host, step.action.node) for step in plan.steps}
    lost: dict[str, float] = {}

    def outage(host: str, until: float | None, detail: str) -> Incident:
        detail = f"The host was unreachable over SSH{detail}."
        return Incident(
            kind="lost host", at=lost.pop(host), until=until, subject=host, detail=detail
        )

    for event in events:
        if isinstance(event, journal.EffectIntended) and event.effect in MACHINE_EFFECTS:
            host = event.target.split()[0]
            replacing[host] = event.step
            if event.effect == "retire-machine":
                removed.add(host)
        elif isinstance(event, journal.StepDone):
            # A host that was lost before this process started has no event for its return.
            for host in [h for h in lost if h in hosts.get(event.step, ())]:
                yield outage(host, event.at, "")
            replacing = {host: step for host, step in replacing.items() if step != event.step}
        if isinstance(event, HostStatus):
            if event.host in lost and event.reachable:
                yield outage(event.host, event.at, _REBOOTED if event.rebooted else "")
            elif event.host in replacing or event.host in removed:
                continue
            elif not event.reachable:
                lost.setdefault(event.host, event.at)
            elif event.rebooted:
                detail = "The host rebooted between two polls."
                yield Incident(
                    kind="reboot", at=event.at, until=event.at, subject=event.host, detail=detail
                )
    for host in list(lost):
        yield outage(host, None, "")


def _run_incidents(events: Sequence[AnyEvent]) -> Iterator[Incident]:
    """Yield an incident for each time that the run was paused, aborted or halted, or that the pawl
    process was stopped or killed."""
    process: journal.RunStarted | None = None
    last_activity, step_failed = 0.0, False

    def run_incident(kind: Kind, at: float, until: float | None, detail: str) -> Incident:
        return Incident(kind=kind, at=at, until=until, subject="run", detail=detail)

    for index, event in enumerate(events):
        match event:
            case journal.RunStarted():
                if process is not None:
                    detail = (
                        f"pawl ({describe_holder(process.operator)}) ended unexpectedly. "
                        f"The run was resumed by {describe_holder(event.operator)}."
                    )
                    yield run_incident("interruption", last_activity, event.at, detail)
                process, step_failed = event, False
            case journal.StepFailed():
                step_failed = True
            case journal.Paused():
                until = _next_event_time(
                    events, index, lambda e: isinstance(e, journal.Resumed | journal.Aborted)
                )
                is_verbatim = until is None or is_operator(event.by)
                why = event.why if is_verbatim else _without_commands(event.why)
                yield run_incident("pause", event.at, until, f"Paused by {event.by}: {why}")
            case journal.Aborted():
                yield run_incident(
                    "abort", event.at, event.at, f"Aborted by {event.by}: {event.why}"
                )
            case journal.RunEnded() if process is not None and event.epoch >= process.epoch:
                process = None
                until = _next_event_time(events, index, lambda e: isinstance(e, journal.RunStarted))
                if event.outcome == "interrupted":
                    yield run_incident("interruption", event.at, until, event.why)
                elif event.outcome == "failed" and not step_failed:
                    yield run_incident("halt", event.at, until, event.why)
        if process is not None and event.epoch == process.epoch and event.run == process.run:
            last_activity = event.at
