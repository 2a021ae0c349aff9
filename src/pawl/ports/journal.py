"""The append-only journal of plans, approvals and events."""

from __future__ import annotations

from typing import Protocol

from pawl.model.events import AnyEvent, Evidence
from pawl.model.plan import Plan


class OwnPlans(Protocol):
    """A set of keys that identify the plans made on this machine. It is never shared."""

    def __contains__(self, key: str, /) -> bool: ...

    def add(self, key: str, /) -> None: ...

    def discard(self, key: str, /) -> None: ...


class Journal(Protocol):
    """Synchronous on purpose: `append` returns when the event is on disk."""

    def append(self, event: AnyEvent) -> None: ...

    def events(self, run: str) -> tuple[AnyEvent, ...]: ...

    def since(self, mark: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        """Return what was written for these runs after `mark`, and the new mark.

        A run of a day writes a hundred thousand events, and asks several times a second.
        """
        ...

    def written(self) -> int:
        """Return a number that is another one after each event and each new plan. It may be half a
        second old: it is for who follows many journals."""
        ...

    def ends(self, run: str, last: int) -> tuple[AnyEvent, ...]:
        """Return the first event of a run and its newest `last` ones, oldest first: how it
        began and ended, without what it did for hours."""
        ...

    def runs(self) -> tuple[str, ...]:
        """Return the ids of all runs, newest first."""
        ...

    def evidence(self, name: str) -> tuple[Evidence, ...]:
        """Return the evidence of this name from every run, oldest first."""
        ...

    def save_plan(self, plan: Plan) -> None: ...

    def plan(self, digest: str, *, past: bool = False) -> Plan:
        """Return a plan by its digest or a unique prefix of 6 digits; KeyError if there is none.
        `past`: to tell what was run, so also one that another pawl has made and this cannot run."""
        ...

    def plans(self) -> tuple[str, ...]:
        """Return the digests of all plans, newest first."""
        ...
