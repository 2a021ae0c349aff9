"""The port that distributes work among the worker processes of a fleet."""

from __future__ import annotations

from typing import Protocol


class WorkClaims(Protocol):
    """Named claims, each held until it is released or its process exits or stops responding.

    Claims only prevent duplicate work. Safety comes from each cluster's fence.
    """

    def claim(self, name: str) -> bool:
        """Claim `name`, or return False if another process holds it. Claims are reentrant."""
        ...

    def release(self, name: str) -> None: ...

    def is_claimed(self, name: str) -> bool:
        """Return whether any process held this claim at the last refresh."""
        ...

    def refresh(self) -> None:
        """Read the current claims and the latest journal changes."""
        ...

    def lost_count(self) -> int:
        """Return how many times this process is known to have lost its claims."""
        ...

    def is_settled(self) -> bool:
        """Return whether other workers have had time to reclaim their work after an outage."""
        ...

    def clock_skew_error(self) -> str | None:
        """Return why this machine's clock cannot be compared with the others', or None if it
        can."""
        ...
