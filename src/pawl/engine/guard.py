"""Fencing: continuously prove that this process still has exclusive control of the cluster.

Three mechanisms cover each other's failures:

- The Lease has one holder in the cluster. Its epoch increases with each new holder.
- Each host stores the highest epoch that it has seen, and rejects commands with a lower one
  atomically with the change. A process that was suspended past its Lease can change nothing there.
- A lock file admits one process per workstation. If the lock is free, its last holder is dead.

The Lease can be unreadable, for example while the only API server restarts or etcd has no quorum.
Work on hosts then continues, because the hosts check the epoch. All other changes wait.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Collection, Mapping

import anyio

from pawl.engine.election import DURATION, Election, Held
from pawl.engine.election import NAME as LEASE
from pawl.engine.lease_watch import LOOK, LeaseWatch
from pawl.model.errors import Fenced, PawlError, Refused, StepFailed, Temporary, Unreachable
from pawl.model.facts import epochs
from pawl.ports.clock import Clock
from pawl.ports.hosts import Hosts, Left
from pawl.ports.lock import LockNote

RENEW_EVERY = 3.0
JUST_NOW = 0.5
"""How long a renewal is valid for changes that no host checks, so that concurrent evictions can
share one renewal."""
HOST_WAITS = 2.0
"""How long a change on a host waits for a renewal. Without etcd quorum every API request hangs, and
the change may be the member start that restores quorum."""
HOSTS_AT_ONCE = 64
"""The number of hosts that are claimed concurrently."""
RISES = 3
"""How often the epoch is raised above a host's epoch before pawl concludes that another process is
active."""

NOT_NOW = (Unreachable, Refused, StepFailed)
"""Renewal errors that do not mean that another process holds the cluster, and are retried."""


class Guard:
    """Exclusive control of the cluster, held from `take` until `give_back`.

    Attributes:
        epoch: The fencing token that every command to a host must carry.
        lost: The error that ended this process's control, if any.
        left: The components that pawl processes have taken out of service, by host.
    """

    def __init__(
        self,
        lease: LeaseWatch,
        hosts: Hosts,
        clock: Clock,
        holder: str,
        known_dead: Callable[[str], bool],
        draw: Callable[[int], int] = secrets.randbelow,
    ) -> None:
        """Create a fence that holds nothing yet. `draw` returns a random integer below a limit."""
        self.holder = holder
        self.epoch = 0
        self.lost: Fenced | None = None
        self.left: dict[str, tuple[Left, ...]] = {}
        self._election = Election(lease, holder)
        self._hosts = hosts
        self._clock = clock
        self._known_dead = known_dead
        self._draw = draw
        self._epochs: set[int] = set()
        self._claimed: set[str] = set()
        self._renewing = anyio.Lock()
        self._renewed = (float("-inf"), float("-inf"))

    def _times(self) -> tuple[float, float]:
        """Return the monotonic time and the wall-clock time. Only the latter advances while the
        machine is suspended."""
        return anyio.current_time(), self._clock.now()

    def _age(self) -> float:
        """Return the seconds since the last renewal, according to the clock that advanced more."""
        return max(now - then for now, then in zip(self._times(), self._renewed, strict=True))

    async def take(
        self,
        hosts: Mapping[str, int],
        known: int,
        previous: LockNote,
        tell: Callable[[str], None] = lambda cause: None,
    ) -> list[PawlError]:
        """Acquire the Lease and claim the hosts.

        Args:
            hosts: The epoch that each host reports.
            known: The last epoch in the journal.
            previous: The previous holder of the local lock.
            tell: Receives the reason for each wait.

        Returns:
            An error for each host that could not be claimed.

        Raises:
            Refused: A live process holds the Lease, or no host could be claimed.
        """
        dead_holder = previous.holder if self._known_dead(previous.holder) else ""
        known = max(known, previous.epoch)

        def epoch_floor(lease: int) -> int:
            return epochs.highest(max(known, lease), hosts.values())

        self.epoch = await self._elected(epoch_floor, dead_holder, tell)
        errors = await self.claim(hosts)
        if not self._claimed:
            cause = f" ({errors[0]})" if errors else ""
            raise Refused(
                [
                    f"no host is reachable over SSH{cause}, so pawl cannot lock out a second pawl "
                    "process. Check `pawl status` and the network."
                ]
            )
        return errors

    async def _elected(
        self, above: Callable[[int], int], dead: str, tell: Callable[[str], None]
    ) -> int:
        """Acquire the Lease once no live pawl process holds it, and return its epoch.

        The API may be unreachable for a whole Lease duration, for example because a killed pawl
        process left an etcd member stopped. In that case, a random higher epoch is used. The hosts
        still admit only one process, and the Lease is acquired when the API returns. There is no
        wait for a holder that has exited on this machine.
        """
        unreachable_since: float | None = None
        last_reason = ""
        while True:
            requested_at = self._times()
            try:
                epoch = await self._election.take(above, dead)
                self._renewed = requested_at
                return epoch
            except Held as held:
                if held.alive:
                    raise
                unreachable_since = None
                reason = (
                    f"{held.holder} holds the Lease of this cluster. pawl takes over unless the "
                    f"Lease is renewed within {held.lasts:.0f} s."
                )
            except Unreachable as error:
                unreachable_since = (
                    requested_at[0] if unreachable_since is None else unreachable_since
                )
                remaining = unreachable_since + DURATION - anyio.current_time()
                if dead or remaining <= 0:
                    return above(0) + 1 + self._draw(epochs.DRAWN)
                reason = (
                    f"Cannot read the Lease {LEASE} to check for another pawl process. pawl "
                    f"continues without the Lease after {DURATION:.0f} s. {error}"
                )
            if reason != last_reason:
                tell(reason)
                last_reason = reason
            await self._clock.sleep(LOOK)

    async def claim(self, hosts: Collection[str]) -> list[PawlError]:
        """Store this process's epoch on the hosts, and update `left` from their responses.

        Returns:
            An error for each host that is unreachable or cannot store the epoch. These errors are
                not fatal, because a full disk must not prevent an abort. Such a host is claimed by
                the first command that it receives.
        """
        errors, newer = await self._claim(hosts)
        for _ in range(RISES):
            if newer is None:
                break
            await self._rise(newer)
            errors, newer = await self._claim(hosts)
        if newer is not None:
            raise newer
        return errors

    def own(self, left: Left) -> bool:
        """Return whether this process took the component out of service."""
        return left.epoch in self._epochs

    async def _claim(self, hosts: Collection[str]) -> tuple[list[PawlError], Fenced | None]:
        """Claim the hosts. Returns the errors, and the rejection with the highest epoch, if any."""
        epoch, limit = self.epoch, anyio.CapacityLimiter(HOSTS_AT_ONCE)
        self._epochs.add(epoch)
        newer: list[Fenced] = []
        errors: list[PawlError] = []

        async def claim_host(host: str) -> None:
            async with limit:
                try:
                    self.left[host] = await self._hosts.claim(host, epoch)
                    self._claimed.add(host)
                except Fenced as error:
                    if epochs.beyond(error.epoch, epoch):
                        errors.append(_impossible(error))
                    else:
                        newer.append(error)
                except (Unreachable, StepFailed) as error:
                    errors.append(error)

        async with anyio.create_task_group() as group:
            for host in hosts:
                group.start_soon(claim_host, host)
        return errors, max(newer, key=lambda e: e.epoch, default=None)

    async def _rise(self, newer: Fenced) -> None:
        """Raise this process's epoch above a host's, provided that this process still holds the
        Lease.

        The host's epoch then came from a process that has exited or cannot reach the API. If the
        Lease is not held or cannot be renewed, `newer` is raised.
        """
        if self._election.held is None:
            raise newer
        requested_at = self._times()
        try:
            self.epoch = await self._election.renew(above=newer.epoch)
        except NOT_NOW as error:
            raise newer from error
        self._renewed = requested_at

    async def check(self, *, on_host: bool) -> None:
        """Raise `Fenced` if this process has lost the cluster. Called before every side effect.

        Args:
            on_host: Whether the change is made on a host, which checks the epoch itself. Changes to
                Kubernetes objects and machines require a freshly renewed Lease instead.
        """
        max_age = RENEW_EVERY + 1.0 if on_host else JUST_NOW
        try:
            with anyio.fail_after(HOST_WAITS if on_host else None):
                await self._renew(max_age)
        except TimeoutError:
            return  # The host checks the epoch itself.
        except NOT_NOW as error:
            if not on_host:
                raise Temporary(
                    f"cannot renew the Lease ({error}). Without it, pawl can only make changes "
                    "on hosts.",
                    RENEW_EVERY,
                ) from error

    async def refused(self, epoch: int, why: Fenced) -> PawlError:
        """Return the error to raise after a host rejected `epoch`.

        The error is temporary if this process's epoch has increased since, or could be increased
        now, or if the host stores an invalid epoch. Otherwise, another process has taken over, and
        all side effects must stop.
        """
        if self.lost is None and epochs.beyond(why.epoch, self.epoch):
            return _impossible(why)
        try:
            async with self._renewing:
                if self.lost is None and epoch == self.epoch:
                    await self._rise(why)
                    await self.claim(self._claimed)
        except Fenced as error:
            self.lost = self.lost or error
        return self.lost or Temporary(f"{why} This process raised the epoch itself; retrying.", 0.0)

    async def _renew(self, serves: float = 0.0) -> None:
        """Renew the Lease, unless the last renewal is less than `serves` seconds old.

        This lets concurrent side effects share one renewal.
        """
        async with self._renewing:
            if self.lost is not None:
                raise self.lost
            if self._election.held is not None and self._age() < serves:
                return
            requested_at, previous_epoch = self._times(), self.epoch
            try:
                if self._election.held is None:
                    # Keep the epoch that the hosts know, unless another process held the Lease.
                    self.epoch = await self._election.take(lambda lease: previous_epoch - 1)
                else:
                    self.epoch = await self._election.renew()
                if self.epoch > previous_epoch:
                    await self.claim(self._claimed)
            except Fenced as error:
                self.lost = error
                raise
            except Held as held:
                if held.alive:  # That process could reach the API while this one could not.
                    self.lost = Fenced(
                        f"{held.holder} holds the Lease of this cluster; this process must stop"
                    )
                raise
            self._renewed = requested_at

    async def keep(self) -> None:
        """Renew the Lease periodically until this task is canceled or the process is fenced."""
        while self.lost is None:
            await self._clock.sleep(RENEW_EVERY)
            try:
                await self._renew()
            except NOT_NOW:
                continue
            except Fenced:
                return

    async def give_back(self) -> None:
        """Release the Lease, so that another process can acquire it immediately."""
        if self.lost is not None:
            return
        with anyio.move_on_after(DURATION):  # The Lease expires after this time anyway.
            try:
                await self._election.release()
            except NOT_NOW:
                return


def _impossible(why: Fenced) -> Temporary:
    """Return the error for a host that stores an epoch that no pawl process can have used."""
    return Temporary(
        f"{why.host} rejects commands because it stores the epoch {why.epoch}, which no pawl "
        "process of this cluster has used. pawl cannot change this host until you run "
        f"`rm {why.file}` on {why.host}.",
        5.0,
    )
