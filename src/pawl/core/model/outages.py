"""The journal records of application availability during a run."""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar

import msgspec

from pawl.core.model.events import Event, decode_evidence


class Outage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A period in which a workload had no Ready pod, a Service had no ready endpoint, or an
    APIService was unavailable.

    An outage is journaled when it starts, and again when it changes or ends. Objects that were
    already down before the run, were deleted or were scaled to zero have no outage.
    """

    EVIDENCE: ClassVar[str] = "outage"

    subject: str
    """A workload or a Service as "namespace/Kind/name", or "APIService/name"."""
    started: float
    """Unix time."""
    ended: float | None = None
    """Unix time, or None if pawl has not observed a recovery."""
    workloads: tuple[str, ...] = ()
    """The workloads behind a Service or an APIService, as "namespace/Kind/name"."""
    expected: str = ""
    """Why the outage is not an incident even if the plan announces no downtime for the subject,
    such as the workload's own rollout with the Recreate strategy. Empty otherwise."""


class Coverage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A journal record that pawl started or stopped observing application availability.

    Availability is unknown before the first record, after a record with an `error`, and from the
    end of a pawl process until the next record.
    """

    EVIDENCE: ClassVar[str] = "availability-coverage"

    since: float
    """Unix time."""
    error: str = ""
    """Why availability cannot be read, or "" if it is observed."""


class Regression(msgspec.Struct, frozen=True, kw_only=True):
    """An application that is less available than before the run. A pause journals a list of these.

    Attributes:
        subject: The name by which an acceptance refers to it.
        problem: A sentence for the operator.
        healthy: The number of healthy replicas. An acceptance does not cover a lower number.
        is_lasting: Whether it has had enough time to recover.
    """

    EVIDENCE: ClassVar[str] = "regressions"

    subject: str
    problem: str
    healthy: int = 0
    is_lasting: bool = True


def outages(events: Iterable[Event]) -> list[Outage]:
    """Return the latest record of each outage in a run's journal, ordered by start time."""
    latest = {(o.started, o.subject): o for o in decode_evidence(events, Outage.EVIDENCE, Outage)}
    return [latest[key] for key in sorted(latest)]
