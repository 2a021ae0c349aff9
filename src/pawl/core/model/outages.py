"""The journal records of application availability during a run."""

from typing import Literal

import msgspec

API = "Kubernetes API"
EarlierHealth = Literal["healthy", "down", "unknown"]
RELAPSE_SECONDS = 120.0
"""A failure that follows the previous one within this many seconds continues the same regression.
A pod without a readiness probe is Ready between its crashes."""


class Outage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A period in which a workload had no Ready pod, a Service had no ready endpoint, or an
    APIService was unavailable.

    An outage is journaled when it starts, and again when it changes or ends. Objects that were
    already down before the run, were deleted or were scaled to zero have no outage.
    """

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
    has_failed: bool = False
    """Whether a pod crashed or stopped working, as opposed to being moved or replaced."""


class Recovery(msgspec.Struct, frozen=True, kw_only=True):
    """An application or a component that was down when a rollback started.

    Attributes:
        subject: The subject of an `Outage`, a probed service, `API`, or "COMPONENT on HOST".
        before_upgrade: Its health before the upgrade that is rolled back.
        status: Its latest status. "removed" includes a replaced machine and a scale-down to zero.
        at: The Unix time at which it recovered or was removed, or None.
    """

    subject: str
    before_upgrade: EarlierHealth
    status: Literal["down", "recovered", "removed"] = "down"
    at: float | None = None

    @property
    def is_component(self) -> bool:
        """Return whether the subject is the API, a control plane component or a kubelet."""
        return "/" not in self.subject and not self.subject.startswith("service ")

    @property
    def is_unresolved(self) -> bool:
        """Return whether the subject is still down, and the upgrade may be the cause."""
        return self.status == "down" and self.before_upgrade != "down"


class Coverage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A journal record that pawl started or stopped observing application availability.

    Availability is unknown before the first record, after a record with an `error`, and from the
    end of a pawl process until the next record.
    """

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
        began: The Unix time of its first failure, or None if a test has just found it.
        workloads: The workloads behind a Service or an APIService.
    """

    subject: str
    problem: str
    healthy: int = 0
    is_lasting: bool = True
    began: float | None = None
    workloads: tuple[str, ...] = ()


class Baseline(msgspec.Struct, frozen=True, array_like=True):
    """The healthy and desired replicas that a subject had. See `Availability` for the fields."""

    healthy: int = 0
    desired: int = 0
    workloads: tuple[str, ...] = ()
    vacated: tuple[str, ...] = ()

    def required(self, desired: int) -> int:
        """Return how many of `desired` replicas must be healthy. A scale-up adds no requirement,
        and a scale-down may have removed healthy replicas instead of broken ones."""
        remaining = self.healthy - max(0, self.desired - desired)
        return min(desired, self.healthy, max(1, remaining))
