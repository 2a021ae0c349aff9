"""The interface for managing Alertmanager silences. Each silence expires unless pawl renews it."""

from typing import Protocol

import msgspec


class Matcher(msgspec.Struct, frozen=True, kw_only=True):
    """A label matcher. As in Alertmanager, a regular expression is anchored at both ends."""

    name: str
    value: str
    regex: bool = False


class Silence(msgspec.Struct, frozen=True, kw_only=True):
    """An Alertmanager silence, which mutes the alerts that match all of its label matchers. Start
    and end times are Unix timestamps in seconds."""

    id: str
    matchers: tuple[Matcher, ...]
    starts: float
    ends: float
    by: str
    comment: str = ""


class Silences(Protocol):
    async def active(self, by: str) -> tuple[Silence, ...]:
        """Return the unexpired Alertmanager silences that were created by the author `by`. Raises
        `Unreachable`."""
        ...

    async def upsert(self, silence: Silence) -> Silence:
        """Create an Alertmanager silence, or extend the existing silence with the same ID.

        The returned silence may have a different ID. Raises `Unreachable`.
        """
        ...
