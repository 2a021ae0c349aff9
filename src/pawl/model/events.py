"""What the journal holds: one append-only list of events per run, as a tagged union.

The journal gives attribution, attempts and timing. It is never the truth about the cluster: a
lost journal costs a report its history, not a cluster its safety.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import ClassVar, TypeVar

import msgspec

T = TypeVar("T")


class Event(msgspec.Struct, frozen=True, kw_only=True, tag_field="event"):
    """`at` is seconds since the epoch; `run` the run's id; `epoch` the fence of the pawl
    process."""

    at: float
    run: str
    epoch: int = 0


class RunStarted(Event, frozen=True, kw_only=True, tag="run-started"):
    plan: str
    """Digest of the plan."""
    operator: str
    resumed: bool = False
    waits: bool = True
    """Whether it waits for the next window itself; else whoever started it does so again (cron)."""


class Approved(Event, frozen=True, kw_only=True, tag="approved"):
    digest: str
    name: str
    """"plan", the name of a point of no return, or that it may run outside of its windows; or the
    id of a run, of which it accepts what speaks against it."""
    by: str
    why: str = ""
    """The reason, where one was asked for."""


class StepStarted(Event, frozen=True, kw_only=True, tag="step-started"):
    step: str
    attempt: int
    why: str = ""


class EffectIntended(Event, frozen=True, kw_only=True, tag="effect-intended"):
    """Journalled before the effect: after a crash it may or may not have happened."""

    step: str
    effect: str
    target: str


class EffectDone(Event, frozen=True, kw_only=True, tag="effect-done"):
    step: str
    effect: str
    target: str


class Waiting(Event, frozen=True, kw_only=True, tag="waiting"):
    step: str
    why: str
    trouble: bool = False
    """Whether the cluster is not well enough: then it counts for `policy.recovery_timeout`."""


class StepDone(Event, frozen=True, kw_only=True, tag="step-done"):
    step: str
    note: str = ""


class StepFailed(Event, frozen=True, kw_only=True, tag="step-failed"):
    step: str
    why: str


class Paused(Event, frozen=True, kw_only=True, tag="paused"):
    why: str
    by: str


class Resumed(Event, frozen=True, kw_only=True, tag="resumed"):
    by: str


class Aborted(Event, frozen=True, kw_only=True, tag="aborted"):
    why: str
    by: str


class RunEnded(Event, frozen=True, kw_only=True, tag="run-ended"):
    outcome: str
    """"done", "paused", "waiting" (for its next window), "aborted", "failed" or "interrupted"."""
    why: str = ""


class Quarantined(Event, frozen=True, kw_only=True, tag="quarantined"):
    """A node that cannot be drained stays as it is, closed, and the rest goes on."""

    step: str
    node: str
    why: str


class Evidence(Event, frozen=True, kw_only=True, tag="evidence"):
    """A named observation kept for the report (JSON text: before/after inventory, HashKV …)."""

    name: str
    data: str


class HostStatus(msgspec.Struct, frozen=True):
    """Evidence that a host became unreachable, became reachable again, or has a new boot ID."""

    EVIDENCE: ClassVar[str] = "host-status"

    host: str
    reachable: bool
    rebooted: bool = False


class Rollback(msgspec.Struct, frozen=True, kw_only=True):
    """Evidence that a step rolled a component back automatically.

    `started` is a Unix time. `error` is empty if the component became healthy on `version`.
    """

    EVIDENCE: ClassVar[str] = "automatic-rollback"

    step: str
    host: str
    component: str
    version: str
    started: float
    error: str = ""


class GatesWatched(Event, frozen=True, kw_only=True, tag="gates-watched"):
    """From here on measurements are judged. `blocking`: they may stop the run; `why` says why they
    may not."""

    blocking: bool
    why: str = ""


class GatesJudged(Event, frozen=True, kw_only=True, tag="gates-judged"):
    """One look. `failed` are the keys (gate/group) that fail, seen for the second time; `ends` is
    how many ends of steps the journal held when it began: what came later it has not seen."""

    verdict: str
    why: str
    ends: int = 0
    failed: tuple[str, ...] = ()


AnyEvent = (
    RunStarted
    | Approved
    | StepStarted
    | EffectIntended
    | EffectDone
    | Waiting
    | StepDone
    | StepFailed
    | Paused
    | Resumed
    | Aborted
    | RunEnded
    | Evidence
    | Quarantined
    | GatesWatched
    | GatesJudged
)


def kept(events: Iterable[Event], name: str, kind: type[T]) -> list[T]:
    """Return the evidence of that name as `kind`, without what cannot be read."""
    found = []
    for e in events:
        if isinstance(e, Evidence) and e.name == name:
            with contextlib.suppress(msgspec.DecodeError):
                found.append(msgspec.json.decode(e.data, type=kind))
    return found
