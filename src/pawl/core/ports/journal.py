"""The append-only journal of plans, approvals and events."""

from typing import Protocol, TypedDict

from pawl.core.model.events import AnyEvent, Event
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState

PREPARATION = "prepare"
"""The name under which the journal stores the events of `pawl run --prepare`. It is not a run, so
`Journal.runs` omits it."""


class OwnPlans(Protocol):
    """The set of upgrade plans that were created on this machine, each identified by a key. It is
    never shared with other machines."""

    def __contains__(self, key: str, /) -> bool: ...

    def add(self, key: str, /) -> None: ...

    def discard(self, key: str, /) -> None: ...


class Journal(Protocol):
    """The interface to the journal, the append-only log of plans, approvals and events. It is
    synchronous, so that `append` returns only once the event is on disk."""

    def append(self, event: AnyEvent) -> AnyEvent:
        """Store an event with its messages redacted, and return the stored event."""
        ...

    def events(self, run: str) -> tuple[AnyEvent, ...]: ...

    def since(self, cursor: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        """Return the events that the given upgrade runs wrote after the journal position `cursor`,
        and the position for the next call.

        Reads are incremental, because a run that lasts a day writes about 100,000 events and polls
        the journal several times per second.
        """
        ...

    def change_token(self) -> int:
        """Return a number that changes whenever an event or plan is added to the journal.

        It may be up to half a second out of date, and is meant for polling many journals cheaply.
        """
        ...

    def first_and_last(self, run: str, last: int) -> tuple[AnyEvent, ...]:
        """Return the first event of a run and its `last` most recent events, oldest first."""
        ...

    def runs(self) -> tuple[str, ...]:
        """Return the IDs of all runs, newest first."""
        ...

    def find[E: Event](self, kind: type[E]) -> list[E]:
        """Return the events of one type from all runs, oldest first."""
        ...

    def save_plan(self, plan: Plan) -> None: ...

    def plan(self, digest: str, *, past: bool = False) -> Plan:
        """Return the stored upgrade plan with this SHA-256 digest, or with this unique digest
        prefix of at least 6 digits.

        Args:
            past: Also accept a `ForeignPlan`, which can be displayed but not run.

        Raises:
            KeyError: There is no such plan.
        """
        ...

    def plans(self) -> tuple[str, ...]:
        """Return the digests of all plans, newest first."""
        ...


class Stamp(TypedDict):
    """The fields that every journal event of an upgrade run has: the time, the run ID and the
    fencing epoch."""

    at: float
    run: str
    epoch: int


class RunLog(Protocol):
    """The interface through which background monitors read the state of one upgrade run and append
    events to its journal."""

    def stamp(self) -> Stamp: ...

    def append(self, event: AnyEvent) -> None: ...

    def view(self) -> RunState: ...
