"""The interface that distributes clusters among the worker processes of a fleet."""

from __future__ import annotations

from typing import Protocol


class WorkClaims(Protocol):
    """Named locks (claims) with which fleet workers reserve work. A claim is held until it is
    released, or until its process exits or stops responding.

    Claims only prevent duplicate work. Safety comes from each cluster's fence.
    """

    def claim(self, name: str) -> bool:
        """Acquire the lock `name`, or return False if another process holds it. A process can
        acquire a lock that it already holds."""
        ...

    def release(self, name: str) -> None: ...

    def is_claimed(self, name: str) -> bool:
        """Return whether any worker process held this lock when the lock status was last
        refreshed."""
        ...

    def refresh(self) -> None:
        """Refresh the cached status of the workers' locks and of the latest changes to the
        clusters' journals."""
        ...

    def lost_count(self) -> int:
        """Return how many times this process is known to have lost the locks with which it reserves
        work."""
        ...

    def is_settled(self) -> bool:
        """Return whether other workers have had time to reclaim their work after an outage."""
        ...

    def clock_skew_error(self) -> str | None:
        """Return an error message if this machine's clock differs too much from those of the other
        fleet workers, or None otherwise."""
        ...
