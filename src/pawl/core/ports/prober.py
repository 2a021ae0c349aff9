"""The interface for controlling the prober, a separate process that sends client traffic to the
cluster during an upgrade and records the results."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Protocol

from pawl.core.model.probe_records import AnyRecord


class Load(StrEnum):
    """How much traffic the prober sends to the Kubernetes API and to etcd."""

    FULL = "full"
    IDLE = "idle"
    """Each probe is limited to `probes.idle_per_second`."""
    PAUSED = "paused"
    """Like `IDLE`, but without writes."""


class Prober(Protocol):
    async def start(self) -> None:
        """Start the prober, the process that measures cluster availability, or attach to one that
        is already running. Return once it is measuring.

        Raises `PawlError` with the prober's error message if it fails to start.
        """
        ...

    async def stop(self) -> None:
        """Stop the process that measures cluster availability, and wait until it has verified its
        test writes to etcd."""
        ...

    def set_load(self, load: Load) -> None:
        """Change the running prober's load. Never raises.

        After the first call, the prober changes to `Load.PAUSED` if a minute passes without one.
        """
        ...

    async def keep(self) -> None:
        """Keep copying the availability measurements of the prober process to the shared database
        until that process exits.

        Returns immediately if there is no shared database. Never raises.
        """
        ...

    def runs(self) -> bool:
        """Return whether an availability prober is running, regardless of which pawl process
        started it."""
        ...

    def newest(self) -> tuple[str, int] | None:
        """Return the name and size in bytes of the most recent availability prober's output, or
        None if there is none."""
        ...

    def read(self, name: str, offset: int, limit: int) -> bytes:
        """Return about `limit` bytes of an availability prober's output, starting at byte
        `offset`."""
        ...

    def records(self, start: float, end: float) -> Iterable[AnyRecord]:
        """Stream the measurements of all availability probers that ran between `start` and `end`
        (Unix time)."""
        ...
