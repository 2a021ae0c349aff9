"""The port for Alertmanager silences. Each silence expires unless pawl renews it."""

from __future__ import annotations

from typing import Protocol

import msgspec


class Matcher(msgspec.Struct, frozen=True, kw_only=True):
    """A label matcher. As in Alertmanager, a regular expression is anchored at both ends."""

    name: str
    value: str
    regex: bool = False


class Silence(msgspec.Struct, frozen=True, kw_only=True):
    """All matchers must match. Times are seconds since the epoch."""

    id: str
    matchers: tuple[Matcher, ...]
    starts: float
    ends: float
    by: str
    comment: str = ""


class Silences(Protocol):
    async def active(self, by: str) -> tuple[Silence, ...]:
        """Return the unexpired silences that `by` created. Raises `Unreachable`."""
        ...

    async def upsert(self, silence: Silence) -> Silence:
        """Create the silence, or extend the existing one with this ID.

        The returned silence may have a different ID. Raises `Unreachable`.
        """
        ...
