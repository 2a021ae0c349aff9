"""The interface to the append-only event history of `pawl check watch`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from pawl.check.watch.events import AnyEvent


class History(Protocol):
    def append(self, events: Iterable[AnyEvent]) -> None:
        """Append the events atomically, and persist them to disk before returning."""
        ...

    def events(self) -> tuple[AnyEvent, ...]: ...
