"""The port for the prober, a separate process that sends client traffic and records the results."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from pawl.core.report.evidence import AnyRecord


class Prober(Protocol):
    async def start(self) -> None:
        """Start the prober or attach to a running one, and return once it is measuring.

        Raises `PawlError` with the prober's error message if it fails to start.
        """
        ...

    async def stop(self) -> None:
        """Stop the prober, and wait until it has verified its etcd writes."""
        ...

    async def keep(self) -> None:
        """Copy the prober's records to the shared database until the prober exits.

        Returns immediately if there is no shared database. Never raises.
        """
        ...

    def runs(self) -> bool:
        """Return whether a prober is running, regardless of which process started it."""
        ...

    def newest(self) -> tuple[str, int] | None:
        """Return the name and size in bytes of the latest prober's output, or None if there is
        none."""
        ...

    def read(self, name: str, offset: int, limit: int) -> bytes:
        """Return about `limit` bytes of a prober's output, starting at byte `offset`."""
        ...

    def records(self, start: float, end: float) -> Iterable[AnyRecord]:
        """Stream the records of all probers that ran between `start` and `end` (Unix time)."""
        ...
