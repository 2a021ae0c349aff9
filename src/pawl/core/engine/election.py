"""Acquire, renew and release the cluster's Lease, using client-go's leader election algorithm.

The clocks of two machines are never compared, so clock skew cannot steal the Lease or lock a
process out. Each pawl process records on its monotonic clock when it last saw the Lease change. It
takes the Lease from another holder only after the Lease has been unchanged for its full duration.

Every write includes the resource version that it replaces, so one of two concurrent writers fails
and reads again. The epoch (leaseTransitions) never decreases, and increases with each new holder.
"""

from collections.abc import Callable

import anyio

from pawl.core.engine.lease_watch import LEASE_POLL_SECONDS, LeaseWatch
from pawl.core.model.errors import Busy, Fenced, Refused, Temporary
from pawl.core.model.facts import epochs
from pawl.core.model.facts.groups import GroupProgress
from pawl.core.ports.lease import LeaseRecord

LEASE_SECONDS = 12.0
"""The Lease duration. It is short, so that another machine can take over soon after a crash, but
well above the 3 seconds for which an API server restart can stall requests."""
MAX_LEASE_SECONDS = 60.0
"""The longest time that pawl waits for a Lease to expire, regardless of its stated duration."""
ATTEMPTS = 5
NAME = "kube-system/pawl"
Progress = tuple[GroupProgress, ...]


class LeaseHeld(Busy):
    """Another pawl process holds the Lease.

    `alive` is true if the holder has renewed the Lease since this process first read it. Otherwise,
    the Lease can be taken once it has been unchanged for `duration` seconds.
    """

    def __init__(self, holder: str, alive: bool, duration: float) -> None:
        self.holder, self.alive, self.duration = holder, alive, duration
        super().__init__(
            f"{holder} is working on this cluster. Wait for it to finish, or run `pawl runs pause`."
        )


class Election:
    """The leader election state of one process. `held` is the Lease while this process holds it."""

    def __init__(self, lease: LeaseWatch, holder: str) -> None:
        self.held: LeaseRecord | None = None
        self._lease = lease
        self._holder = holder
        self._seen: LeaseRecord | None = None

    async def acquire(self, epoch_floor: Callable[[int], int], dead_holder: str = "") -> int:
        """Acquire the Lease if it is free, expired, or held by this process or by a dead one.

        Args:
            epoch_floor: Maps the Lease's epoch to the value that the new epoch must exceed.
            dead_holder: A holder that is known to have exited.

        Returns:
            The new epoch.

        Raises:
            LeaseHeld: Another process holds the Lease.
        """
        for _ in range(ATTEMPTS):
            requested_at = anyio.current_time()
            lease = await self._lease.read()
            if lease is not None and lease.holder not in ("", self._holder, dead_holder):
                self._require_expired(lease, requested_at)
            current = lease.epoch if lease else 0
            floor = epoch_floor(current)
            can_keep_epoch = lease is not None and lease.holder == self._holder and current > floor
            epoch = current if can_keep_epoch else _next_epoch(max(current, floor))
            if await self._write(epoch, lease, lease.progress if lease else ()):
                return epoch
        raise _contended()

    def _require_expired(self, lease: LeaseRecord, requested_at: float) -> None:
        """Raise `LeaseHeld` unless the Lease has expired.

        Its age is measured from the end of the first read that returned this version to the start
        of the latest read.
        """
        previous, self._seen = self._seen, lease
        alive = (
            previous is not None
            and previous.version != lease.version
            and previous.holder == lease.holder
        )
        if requested_at - self._lease.since < _effective_duration(lease):
            raise LeaseHeld(lease.holder, alive, _effective_duration(lease))

    async def renew(self, above: int = 0, progress: Progress | None = None) -> int:
        """Renew the Lease and return its fencing token (epoch), first increasing the token if
        necessary so that it exceeds `above`.

        A Lease that was deleted or cleared is written again, because no other process holds it.
        `progress` replaces the stored progress of the machine groups.

        Raises:
            Fenced: Another process holds the Lease, or has held it since the last renewal.
        """
        assert self.held is not None
        ours = self.held
        progress = ours.progress if progress is None else progress
        current: LeaseRecord | None = ours
        for _ in range(ATTEMPTS):
            epoch = ours.epoch if ours.epoch > above else _next_epoch(above)
            if await self._write(epoch, current, progress):
                return epoch
            current = await self._lease.read()
            if current is None or current.holder == self._holder:
                ours = current or ours
            elif current.holder or current.epoch != ours.epoch:
                raise Fenced(
                    f"{current.holder or 'another pawl process'} has taken over this cluster "
                    f"(Lease {NAME}, epoch {current.epoch}; this process had epoch {ours.epoch}) "
                    "and will restart any stopped components. This process must stop. "
                    "Run `pawl status`."
                )
        raise _contended()

    async def _write(self, epoch: int, current: LeaseRecord | None, progress: Progress) -> bool:
        record = LeaseRecord(
            holder=self._holder, epoch=epoch, duration=LEASE_SECONDS, progress=progress
        )
        written = await self._lease.write(record, current)
        if written is not None:
            self.held = written
        return written is not None

    async def release(self) -> None:
        """Release the Lease: clear its holder and keep `leaseTransitions`."""
        current, self.held = self.held, None
        for _ in range(ATTEMPTS):
            if current is None or current.holder != self._holder:
                return
            free = LeaseRecord(
                holder="", epoch=current.epoch, duration=1.0, progress=current.progress
            )
            if await self._lease.write(free, current):
                return
            current = await self._lease.read()


async def has_live_holder(lease: LeaseWatch) -> bool:
    """Return whether a process renews the Lease. For a dead holder, this takes its duration."""
    first = await lease.read()
    if first is None or not first.holder:
        return False
    while anyio.current_time() - lease.since < _effective_duration(first):
        await anyio.sleep(LEASE_POLL_SECONDS)
        if (current := await lease.read()) != first:
            return bool(current and current.holder)
    return False


def _effective_duration(lease: LeaseRecord) -> float:
    return min(max(lease.duration, LEASE_SECONDS), MAX_LEASE_SECONDS)


def _next_epoch(epoch: int) -> int:
    if epoch >= epochs.MAX_EPOCH:
        raise Refused(
            [
                f"the fencing epoch has reached its maximum ({epoch}), so it was probably set "
                "manually. While no pawl process is running, delete the Lease (kubectl -n "
                "kube-system delete lease pawl) and, on every host, the file configured as "
                "`layout.epoch_file`."
            ]
        )
    return epoch + 1


def _contended() -> Temporary:
    return Temporary(f"other processes keep updating the Lease {NAME}", delay=1.0)
