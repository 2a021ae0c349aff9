"""Fencing: continuously prove that this process still has exclusive control of the cluster.

Three mechanisms cover each other's failures:

- The Lease has one holder in the cluster. Its epoch increases with each new holder.
- Each host stores the highest epoch that it has seen, and rejects commands with a lower one
  atomically with the change. A process that was suspended past its Lease can change nothing there.
- A lock file admits one process per workstation. If the lock is free, its last holder is dead.

The Lease can be unreadable, for example while the only API server restarts or etcd has no quorum.
Work on hosts then continues, because the hosts check the epoch. All other changes wait. Machines
without SSH store no epoch, so every change to them requires the Lease. The only exception is the
repair that brings the API back (`pawl.core.steps.groups.outage_repair`).
"""

import secrets
from collections.abc import Callable, Collection, Mapping

import anyio

from pawl.core.engine.election import LEASE_SECONDS, Election, LeaseHeld
from pawl.core.engine.election import NAME as LEASE
from pawl.core.engine.lease_watch import LEASE_POLL_SECONDS, LeaseWatch
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Fenced, PawlError, Refused, StepFailed, Temporary, Unreachable
from pawl.core.model.facts import epochs
from pawl.core.model.facts.groups import GroupProgress
from pawl.core.ports.clock import Clock
from pawl.core.ports.hosts import RECOVER_AFTER_SECONDS, Hosts, OutOfServiceRecord
from pawl.core.ports.lock import LockRecord

RENEW_INTERVAL_SECONDS = 3.0
MAX_RENEWAL_AGE_SECONDS = 0.5
"""The seconds after a Lease renewal during which pawl may make changes that no host checks against
a fencing token, such as evictions. This lets concurrent evictions share one renewal."""
MAX_SHARED_WAIT_SECONDS = 2.0
"""How much of a caller's wait for another renewal is added to the permitted age. Otherwise, no
renewal by a slow API server could be shared, and all changes would be made one at a time."""
HOST_RENEWAL_TIMEOUT_SECONDS = 2.0
"""The maximum seconds that a change on a host waits for the Lease to be renewed. Without etcd
quorum every API request hangs, and the change may be the member start that restores quorum."""
POSTPONE_INTERVAL_SECONDS = RECOVER_AFTER_SECONDS / 6
MAX_CONCURRENT_CLAIMS = 64
"""The number of hosts on which pawl stores its fencing token (epoch) concurrently when it takes
control of a cluster."""
MAX_EPOCH_INCREASES = 3
"""The maximum number of times that pawl increases its fencing token (epoch) above the one stored on
a host. If a host still rejects the token, pawl concludes that another process is active."""

TRANSIENT_ERRORS = (Unreachable, Refused, StepFailed)
"""The errors from renewing the Lease that are retried, because they do not mean that another
process controls the cluster."""


class Fence:
    """Exclusive control of the cluster, held from `acquire` until `release`.

    Attributes:
        epoch: The fencing token that every command to a host must carry.
        lost: The error that ended this process's control, if any.
        out_of_service: The components that pawl processes have taken out of service, by host.
    """

    def __init__(
        self,
        lease: LeaseWatch,
        hosts: Hosts,
        clock: Clock,
        holder: str,
        known_dead: Callable[[str], bool],
        random_below: Callable[[int], int] = secrets.randbelow,
    ) -> None:
        """Initialize the fencing state, without taking control of the cluster yet. `random_below`
        returns a random integer below a limit."""
        self.holder = holder
        self.epoch = 0
        self.lost: Fenced | None = None
        self.out_of_service: dict[str, tuple[OutOfServiceRecord, ...]] = {}
        self._election = Election(lease, holder)
        self._hosts = hosts
        self._clock = clock
        self._known_dead = known_dead
        self._random_below = random_below
        self._epochs: set[int] = set()
        self._claimed: set[str] = set()
        self._lease_only = self._restores_api = False
        self._renewing = anyio.Lock()
        self._renewed = (float("-inf"), float("-inf"))

    @property
    def holds_lease(self) -> bool:
        """Return whether this process has acquired the Lease, and has not released it."""
        return self._election.held is not None

    def _times(self) -> tuple[float, float]:
        """Return the monotonic time and the wall-clock time. Only the latter advances while the
        machine is suspended."""
        return anyio.current_time(), self._clock.now()

    def _age(self) -> float:
        """Return the seconds since the last Lease renewal, on the monotonic or the wall clock,
        whichever has advanced more."""
        return max(now - then for now, then in zip(self._times(), self._renewed, strict=True))

    async def acquire(
        self,
        hosts: Mapping[str, int],
        journal_epoch: int,
        previous: LockRecord,
        on_wait: Callable[[str], None] = lambda cause: None,
        *,
        lease_only: bool = False,
        restores_api: bool = False,
        is_api_down: bool = False,
    ) -> list[PawlError]:
        """Take exclusive control of the cluster: acquire the Lease, and store this process's
        fencing token (epoch) on the hosts.

        Args:
            hosts: The epoch that each host reports.
            journal_epoch: The last epoch in the journal.
            previous: The previous holder of the local lock.
            on_wait: Receives the reason for each wait.
            lease_only: Whether the cluster has no host with SSH access.
            restores_api: Whether changes may proceed until the Lease first becomes readable.
            is_api_down: Whether no process can reach the Lease, so that a wait reveals nothing.

        Returns:
            An error for each host that could not be claimed.

        Raises:
            Refused: A live process holds the Lease, or no host could be claimed. With
                `lease_only`, the Lease is unreadable.
        """
        self._lease_only, self._restores_api = lease_only, restores_api
        dead_holder = previous.holder if self._known_dead(previous.holder) else ""
        journal_epoch = max(journal_epoch, previous.epoch)

        def epoch_floor(lease: int) -> int:
            return epochs.highest(max(journal_epoch, lease), hosts.values())

        self.epoch = await self._acquire_lease(epoch_floor, dead_holder, on_wait, is_api_down)
        errors = await self.claim(hosts)
        if not self._claimed and not lease_only:
            cause = f" ({errors[0]})" if errors else ""
            raise Refused(
                [
                    f"no host is reachable over SSH{cause}, so pawl cannot lock out a second pawl "
                    "process. Check `pawl status` and the network."
                ]
            )
        return errors

    async def _acquire_lease(
        self,
        epoch_floor: Callable[[int], int],
        dead_holder: str,
        on_wait: Callable[[str], None],
        is_api_down: bool,
    ) -> int:
        """Acquire the Lease once no live pawl process holds it, and return the new fencing token
        (epoch).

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
                epoch = await self._election.acquire(epoch_floor, dead_holder)
                self._renewed = requested_at
                return epoch
            except LeaseHeld as held:
                if held.alive:
                    raise
                unreachable_since = None
                reason = (
                    f"{held.holder} holds the Lease of this cluster. pawl takes over unless the "
                    f"Lease is renewed within {held.duration:.0f} s."
                )
            except Unreachable as error:
                unreachable_since = (
                    requested_at[0] if unreachable_since is None else unreachable_since
                )
                remaining = unreachable_since + LEASE_SECONDS - anyio.current_time()
                needs_lease = self._lease_only and not self._restores_api
                if needs_lease and remaining <= 0:
                    reason = (
                        f"pawl cannot read the Lease {LEASE} ({error}). Without SSH, only the "
                        "Lease locks out a second pawl process. Restore the API, then retry."
                    )
                    raise Refused([reason]) from error
                if ((dead_holder or is_api_down) and not needs_lease) or remaining <= 0:
                    return epoch_floor(0) + 1 + self._random_below(epochs.RANDOM_RANGE)
                outcome = "stops" if needs_lease else "continues without the Lease"
                reason = (
                    f"Cannot read the Lease {LEASE} to check for another pawl process. pawl "
                    f"{outcome} after {LEASE_SECONDS:.0f} s. {error}"
                )
            if reason != last_reason:
                on_wait(reason)
                last_reason = reason
            await self._clock.sleep(LEASE_POLL_SECONDS)

    async def claim(self, hosts: Collection[str]) -> list[PawlError]:
        """Store this process's fencing token (epoch) on the hosts, and update `out_of_service` with
        the components that they report as stopped or drained by pawl.

        Returns:
            An error for each host that is unreachable or cannot store the epoch. These errors are
                not fatal, because a full disk must not prevent an abort. Such a host is claimed by
                the first command that it receives.
        """
        errors, newer = await self._claim(hosts)
        for _ in range(MAX_EPOCH_INCREASES):
            if newer is None:
                break
            await self._raise_epoch(newer)
            errors, newer = await self._claim(hosts)
        if newer is not None:
            raise newer
        return errors

    def is_own(self, record: OutOfServiceRecord) -> bool:
        """Return whether this process took the component out of service."""
        return record.epoch in self._epochs

    async def _claim(self, hosts: Collection[str]) -> tuple[list[PawlError], Fenced | None]:
        """Store this process's fencing token (epoch) on the hosts. Returns the errors and, if any
        hosts rejected the token, the rejection from the host with the highest one."""
        epoch, limit = self.epoch, anyio.CapacityLimiter(MAX_CONCURRENT_CLAIMS)
        self._epochs.add(epoch)
        newer: list[Fenced] = []
        errors: list[PawlError] = []

        async def claim_host(host: str) -> None:
            async with limit:
                try:
                    self.out_of_service[host] = await self._hosts.claim(host, epoch)
                    self._claimed.add(host)
                except Fenced as error:
                    if epochs.is_implausible(error.epoch, epoch):
                        errors.append(_invalid_epoch_error(error))
                    else:
                        newer.append(error)
                except (Unreachable, StepFailed) as error:
                    errors.append(error)

        async with anyio.create_task_group() as group:
            for host in hosts:
                group.start_soon(claim_host, host)
        return errors, max(newer, key=lambda e: e.epoch, default=None)

    async def _raise_epoch(self, newer: Fenced) -> None:
        """Increase this process's fencing token (epoch) above the one that a host stores, provided
        that this process still holds the Lease.

        The host's epoch then came from a process that has exited or cannot reach the API. If the
        Lease is not held or cannot be renewed, `newer` is raised.
        """
        if self._election.held is None:
            raise newer
        requested_at = self._times()
        try:
            self.epoch = await self._election.renew(above=newer.epoch)
        except TRANSIENT_ERRORS as error:
            raise newer from error
        self._renewed = requested_at

    async def check(self, *, on_host: bool) -> None:
        """Raise `Fenced` if this process has lost exclusive control of the cluster. Called before
        every change.

        Args:
            on_host: Whether the change is made on a host, which checks the epoch itself. Changes to
                Kubernetes objects and machines require a freshly renewed Lease instead.
        """
        on_host = on_host and not self._lease_only
        max_age = RENEW_INTERVAL_SECONDS + 1.0 if on_host else MAX_RENEWAL_AGE_SECONDS
        try:
            with anyio.fail_after(HOST_RENEWAL_TIMEOUT_SECONDS if on_host else None):
                await self._renew(max_age)
        except TimeoutError:
            return  # The host checks the epoch itself.
        except TRANSIENT_ERRORS as error:
            is_still_down = isinstance(error, Unreachable) and not self.holds_lease
            if not (on_host or (self._restores_api and is_still_down)):
                raise Temporary(
                    f"cannot renew the Lease ({error}). Without it, pawl can only make changes "
                    "on hosts with SSH.",
                    RENEW_INTERVAL_SECONDS,
                ) from error

    def progress_of(self, group: str) -> GroupProgress:
        """Return the unfinished changes to a machine group. There are none without the Lease."""
        stored = self._election.held.progress if self._election.held else ()
        return next((p for p in stored if p.group == group), GroupProgress(group=group))

    async def store_progress(
        self, group: str, change: Callable[[GroupProgress], GroupProgress]
    ) -> None:
        """Update a group's progress in the Lease. Raises `Fenced` after a takeover."""
        await self.check(on_host=False)
        async with self._renewing:
            held, new = self._election.held, change(self.progress_of(group))
            assert held is not None
            others = tuple(p for p in held.progress if p.group != group)
            try:
                is_empty = new == GroupProgress(group=group)
                await self._election.renew(progress=others if is_empty else (*others, new))
            except Fenced as error:
                self.lost = error
                raise

    async def handle_rejection(self, epoch: int, rejection: Fenced) -> PawlError:
        """Return the error to raise after a host rejected a command because of its fencing token,
        `epoch`.

        The error is temporary if this process's epoch has increased since, or could be increased
        now, or if the host stores an invalid epoch. Otherwise, another process has taken over, and
        all side effects must stop.
        """
        if self.lost is None and epochs.is_implausible(rejection.epoch, self.epoch):
            return _invalid_epoch_error(rejection)
        try:
            async with self._renewing:
                if self.lost is None and epoch == self.epoch:
                    await self._raise_epoch(rejection)
                    await self.claim(self._claimed)
        except Fenced as error:
            self.lost = self.lost or error
        return self.lost or Temporary(
            f"{rejection} This process raised the epoch itself; retrying.", 0.0
        )

    async def _renew(self, max_age: float = 0.0) -> None:
        """Renew the Lease, unless the last renewal is less than `max_age` seconds old.

        This lets concurrent side effects share one renewal.
        """
        called_at = anyio.current_time()
        async with self._renewing:
            if self.lost is not None:
                raise self.lost
            max_age += min(anyio.current_time() - called_at, MAX_SHARED_WAIT_SECONDS)
            if self._election.held is not None and self._age() < max_age:
                return
            requested_at, previous_epoch = self._times(), self.epoch
            try:
                if self._election.held is None:
                    # Keep the epoch that the hosts know, unless another process held the Lease.
                    self.epoch = await self._election.acquire(lambda lease: previous_epoch - 1)
                else:
                    self.epoch = await self._election.renew()
                if self.epoch > previous_epoch:
                    await self.claim(self._claimed)
            except Fenced as error:
                self.lost = error
                raise
            except LeaseHeld as held:
                if held.alive:  # That process could reach the API while this one could not.
                    self.lost = Fenced(
                        f"{held.holder} holds the Lease of this cluster; this process must stop"
                    )
                raise
            self._renewed = requested_at

    async def keep(self) -> None:
        """Renew the Lease periodically until this task is canceled or the process is fenced."""
        while self.lost is None:
            await self._clock.sleep(RENEW_INTERVAL_SECONDS)
            try:
                await self._renew()
            except TRANSIENT_ERRORS:
                continue
            except Fenced:
                return

    async def postpone_recovery(self) -> None:
        """Keep the hosts' watchdogs from restarting stopped components, until this task is canceled
        or the process is fenced. Unlike `keep`, this never waits for the Kubernetes API."""
        while self.lost is None:
            await self._hosts.postpone_recovery(self.epoch)
            await self._clock.sleep(POSTPONE_INTERVAL_SECONDS)

    async def release(self) -> None:
        """Release the Lease, so that another process can acquire it immediately."""
        if self.lost is not None:
            return
        with anyio.move_on_after(LEASE_SECONDS):  # The Lease expires after this time anyway.
            try:
                await self._election.release()
            except TRANSIENT_ERRORS:
                return


def _invalid_epoch_error(rejection: Fenced) -> Temporary:
    """Return the error for a host that stores a fencing token (epoch) that no pawl process can have
    used."""
    return Temporary(
        suggestion(
            t"{rejection.host} rejects commands because it stores the epoch {rejection.epoch}, "
            t"which no pawl process of this cluster has used. pawl cannot change this host until "
            t"you run `rm {rejection.file}` on {rejection.host}."
        ),
        5.0,
    )
