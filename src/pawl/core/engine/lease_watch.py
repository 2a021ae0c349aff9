"""Measure on the monotonic clock how long the cluster's Lease has been unchanged.

A process that resumes another machine's run must wait for that machine's Lease to expire. To
shorten the wait, polling starts immediately, while the prober starts and the cluster is observed.
"""

import contextlib

import anyio

from pawl.core.model.errors import PawlError
from pawl.core.ports.lease import Lease, LeaseRecord

LEASE_POLL_SECONDS = 1.0
"""The interval between reads of the Lease."""
MAX_POLL_GAP_SECONDS = 5.0
"""The maximum seconds between two reads of the Lease. After a longer gap, pawl cannot assume that
the API was available during the gap."""


class LeaseWatch:
    """A wrapper around the client for the cluster's Lease that tracks how long the Lease has been
    unchanged.

    `since` is the time at which the current version was first read. The holder cannot renew the
    Lease while the API is unavailable, so `since` is moved forward by any period that included a
    failed read or a long gap between reads.
    """

    def __init__(self, lease: Lease) -> None:
        self.since = 0.0
        self._lease = lease
        self._version: str | None = None
        self._last_read_at = 0.0
        self._read_failed = self._written = False

    async def read(self) -> LeaseRecord | None:
        """Return the current Lease, or None if it does not exist."""
        has_gap = anyio.current_time() - self._last_read_at > MAX_POLL_GAP_SECONDS
        try:
            lease = await self._lease.read()
        except BaseException:
            self._read_failed = True
            raise
        now = anyio.current_time()
        if lease is None or lease.version != self._version:
            self._version, self.since = lease.version if lease else None, now
        elif self._read_failed or has_gap:
            self.since += now - self._last_read_at
        self._read_failed, self._last_read_at = False, now
        return lease

    async def write(self, wanted: LeaseRecord, over: LeaseRecord | None) -> LeaseRecord | None:
        """Write `wanted` to the Lease, replacing the previously read record `over`. See
        `Lease.write`."""
        written = await self._lease.write(wanted, over)
        self._written = self._written or written is not None
        return written

    async def watch(self) -> None:
        """Poll the Lease until this process has written it or the task is canceled."""
        while not self._written:
            with contextlib.suppress(PawlError):
                await self.read()
            await anyio.sleep(LEASE_POLL_SECONDS)
