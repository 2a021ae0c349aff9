"""The port that distributes work among the worker processes of a fleet."""

from __future__ import annotations

from typing import Protocol


class Turns(Protocol):
    """Named claims, each held until it is released or its process exits or stops responding.

    Claims only prevent duplicate work. Safety comes from each cluster's fence.
    """

    def take(self, what: str) -> bool:
        """Claim `what`, or return False if another process holds it. Claims are reentrant."""
        ...

    def give_back(self, what: str) -> None: ...

    def taken(self, what: str) -> bool:
        """Return whether any process held this claim at the last refresh."""
        ...

    def look(self) -> None:
        """Read the current claims and the latest journal changes."""
        ...

    def lost(self) -> int:
        """Return how many times this process is known to have lost its claims."""
        ...

    def settled(self) -> bool:
        """Return whether other workers have had time to reclaim their work after an outage."""
        ...

    def clock_off(self) -> str:
        """Return why this machine's clock cannot be compared with the others', or "" if it can."""
        ...
