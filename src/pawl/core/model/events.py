"""The event types of the journal, an append-only log of everything that happens in a run.

The journal records who did what and when. It is never the source of truth for the cluster's state,
so losing it affects reports but not the safety of the cluster.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import ClassVar, TypeVar

import msgspec

T = TypeVar("T")


class Event(msgspec.Struct, frozen=True, kw_only=True, tag_field="event"):
    """The base class of journal events. `at` is Unix time, `run` is the run ID, and `epoch` is the
    fencing epoch of the process that wrote the event."""

    at: float
    run: str
    epoch: int = 0


class RunStarted(Event, frozen=True, kw_only=True, tag="run-started"):
    plan: str
    """The digest of the plan."""
    operator: str
    resumed: bool = False
    is_rollback: bool = False
    waits: bool = True
    """Whether the runner process keeps running while it waits for the next maintenance window. If
    not, it exits, and its caller (such as cron) starts it again."""


class Approved(Event, frozen=True, kw_only=True, tag="approved"):
    digest: str
    name: str
    """The name of what was approved. It is "plan" for the plan itself, the name of a point of no
    return, the name of the permission to run outside the maintenance windows, or the ID of a run
    whose problems the operator accepts."""
    by: str
    why: str = ""
    """The operator's reason for the approval, for approvals that require one."""
    commit: str = ""
    """The ID of the Git merge commit that granted the approval, if any."""


class StepStarted(Event, frozen=True, kw_only=True, tag="step-started"):
    step: str
    attempt: int
    why: str = ""


class EffectIntended(Event, frozen=True, kw_only=True, tag="effect-intended"):
    """A journal event that pawl writes just before it makes a change. If the process crashes after
    this event, the change may or may not have been made."""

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
    unhealthy: bool = False
    """Whether the wait is caused by an unhealthy cluster and counts toward
    `policy.recovery_timeout`."""
    approval: str = ""
    """The name of the approval that the step is waiting for, if any."""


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
    """How the run ended: "done", "paused", "waiting" (for a maintenance window), "aborted",
    "failed" or "interrupted"."""
    why: str = ""


class Quarantined(Event, frozen=True, kw_only=True, tag="quarantined"):
    """The run continues without a node, which keeps its version.

    If `host` is empty, the node could not be drained and stays cordoned. Otherwise the node was
    deleted or is unavailable, and the run also skips the steps on that host.
    """

    step: str
    node: str
    why: str
    host: str = ""


class Evidence(Event, frozen=True, kw_only=True, tag="evidence"):
    """A journal event that stores a named JSON value for the run's report, such as an inventory or
    the results of etcd's HashKV call."""

    name: str
    data: str


class HostStatus(msgspec.Struct, frozen=True):
    """A journal record that a host became unreachable, became reachable again, or rebooted (its
    boot ID changed)."""

    EVIDENCE: ClassVar[str] = "host-status"

    host: str
    reachable: bool
    rebooted: bool = False


class Rollback(msgspec.Struct, frozen=True, kw_only=True):
    """A journal record that a step rolled a component back automatically.

    `started` is a Unix time. `error` is empty if the component became healthy on `version`.
    """

    EVIDENCE: ClassVar[str] = "automatic-rollback"

    step: str
    host: str
    component: str
    version: str
    started: float
    error: str = ""


class Milestone(msgspec.Struct, frozen=True, kw_only=True):
    """A journal record of progress within a step that the cluster state cannot show, such as a hook
    that has succeeded."""

    EVIDENCE: ClassVar[str] = "milestone"

    step: str
    name: str
    value: str = ""


class HealthChecksStarted(Event, frozen=True, kw_only=True, tag="metric-checks-started"):
    """The journal event that records that a run's metric checks have started.

    `blocking` is true if they can stop the run. Otherwise, `why` gives the reason.
    """

    blocking: bool
    why: str = ""


class HealthChecksEvaluated(Event, frozen=True, kw_only=True, tag="metric-checks-evaluated"):
    """The result of one evaluation of the metric health checks.

    `failed` has the keys ("check/group") that failed in two consecutive evaluations. `ends` is the
    number of steps that had ended when the evaluation started; it does not cover later steps.
    """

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
    | HealthChecksStarted
    | HealthChecksEvaluated
)


def decode_evidence(events: Iterable[Event], name: str, kind: type[T]) -> list[T]:
    """Return the values that the journal's `Evidence` events store under `name`, decoded as the
    type `kind`. Malformed values are skipped."""
    values = []
    for event in events:
        if isinstance(event, Evidence) and event.name == name:
            with contextlib.suppress(msgspec.DecodeError):
                values.append(msgspec.json.decode(event.data, type=kind))
    return values
