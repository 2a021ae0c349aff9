"""Fencing of one pawl process: the Lease, the epochs on hosts, and how rejections are handled."""

import functools
from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import msgspec
import pytest

from pawl.core.engine import fence as guarding
from pawl.core.engine.effects import Effects, NoHook
from pawl.core.engine.election import (
    LEASE_SECONDS,
    MAX_LEASE_SECONDS,
    Election,
    LeaseHeld,
    has_live_holder,
)
from pawl.core.engine.fence import MAX_RENEWAL_AGE_SECONDS, RENEW_INTERVAL_SECONDS, Fence
from pawl.core.engine.lease_watch import LeaseWatch
from pawl.core.engine.run_journal import RunJournal, RunListener
from pawl.core.model.errors import Fenced, PawlError, Refused, StepFailed, Temporary, Unreachable
from pawl.core.model.facts import epochs
from pawl.core.ports.hosts import OutOfServiceRecord
from pawl.core.ports.lease import LeaseRecord
from pawl.core.ports.lock import LockRecord
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.virtual import VirtualClock, run_virtual


def virtual(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    @functools.wraps(test)
    def wrapper(*args: Any, **kwargs: Any) -> None:
        run_virtual(test(*args, **kwargs))  # type: ignore[arg-type]

    return wrapper


class FakeLeaseApi:
    """A fake Lease API. Each request takes `seconds`, and all requests fail while `down` is set."""

    def __init__(self) -> None:
        self.down, self.seconds = False, 0.1
        self.lease: LeaseRecord | None = None
        self.writes = self.in_flight = self.most = 0

    async def _request(self) -> None:
        self.in_flight += 1
        self.most = max(self.most, self.in_flight)
        await anyio.sleep(self.seconds)
        self.in_flight -= 1
        if self.down:
            raise Unreachable("the API does not answer.")

    async def read(self) -> LeaseRecord | None:
        await self._request()
        return self.lease

    async def write(self, wanted: LeaseRecord, over: LeaseRecord | None) -> LeaseRecord | None:
        await self._request()
        return self.put(wanted) if self.lease == over else None

    def put(self, wanted: LeaseRecord) -> LeaseRecord:
        self.writes += 1
        self.lease = msgspec.structs.replace(wanted, version=str(self.writes))
        return self.lease


def record(holder: str, epoch: int, duration: float = LEASE_SECONDS) -> LeaseRecord:
    return LeaseRecord(holder=holder, epoch=epoch, duration=duration)


@pytest.mark.parametrize(("holder", "renews"), [("a", True), ("a", False), ("", False)])
@virtual
async def test_holder_is_live_only_if_it_renews_the_lease(holder: str, renews: bool) -> None:
    api = FakeLeaseApi()
    api.put(record(holder, 1))

    async def renew() -> None:
        await anyio.sleep(LEASE_SECONDS - 2)
        api.put(record(holder, 1))

    async with anyio.create_task_group() as tasks:
        if renews:
            tasks.start_soon(renew)
        assert await has_live_holder(LeaseWatch(api)) is renews


class FakeHosts:
    """Fake hosts that each store the highest epoch. `broken` maps failing hosts to their errors."""

    def __init__(self, *names: str) -> None:
        self.epochs = dict.fromkeys(names, 0)
        self.broken: dict[str, PawlError] = {}
        self.in_flight = self.most = 0

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        self.in_flight += 1
        self.most = max(self.most, self.in_flight)
        await anyio.sleep(0.1)
        self.in_flight -= 1
        if host in self.broken:
            raise self.broken[host]
        if epoch < self.epochs[host]:
            seen = self.epochs[host]
            raise Fenced(f"{host} refuses: {epoch} is behind {seen}", host=host, epoch=seen)
        self.epochs[host] = epoch
        return ()


def make_fence(
    api: FakeLeaseApi, hosts: FakeHosts, holder: str = "me", clock: Any = None, drawn: int = 4711
) -> Fence:
    dead = {"a dead one"}
    times: Any = clock or VirtualClock()
    return Fence(LeaseWatch(api), hosts, times, holder, dead.__contains__, lambda _: drawn)  # type: ignore[arg-type]


async def acquire_fence(fence: Fence, hosts: FakeHosts, known: int = 0, previous: str = "") -> None:
    await fence.acquire(hosts.epochs, known, LockRecord(holder=previous))


def effects(fence: Fence) -> Effects:
    clock: Any = VirtualClock()
    return Effects(fence, RunJournal(MemoryJournal(), clock, fence, "r", RunListener()), NoHook())


@virtual
async def test_concurrent_effects_share_one_lease_renewal() -> None:
    """Separate renewals would conflict with each other and fail."""
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    await anyio.sleep(MAX_RENEWAL_AGE_SECONDS * 2)
    api.most = api.writes = 0
    async with anyio.create_task_group() as group:
        for _ in range(8):
            group.start_soon(functools.partial(fence.check, on_host=False))
        group.start_soon(fence._renew)
    assert api.most == 1
    assert api.writes <= 2


@pytest.mark.parametrize(("seconds", "writes"), [(1.0, 1), (3.0, 8)])
@virtual
async def test_slow_renewal_is_shared_unless_it_is_too_old(seconds: float, writes: int) -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    await anyio.sleep(MAX_RENEWAL_AGE_SECONDS * 2)
    api.writes, api.seconds = 0, seconds
    async with anyio.create_task_group() as group:
        for _ in range(8):
            group.start_soon(functools.partial(fence.check, on_host=False))
    assert api.writes == writes


@virtual
async def test_renewal_from_before_a_system_suspend_is_stale() -> None:
    """The monotonic clock does not advance during a suspend."""
    api, hosts, clock = FakeLeaseApi(), FakeHosts("a"), VirtualClock()
    fence = make_fence(api, hosts, clock=clock)
    await acquire_fence(fence, hosts)
    await fence.check(on_host=False)
    clock.offset = 600.0
    api.put(record("other", 9))
    with pytest.raises(Fenced, match=r"other has taken over this cluster .*epoch 9"):
        await fence.check(on_host=False)


@virtual
async def test_process_is_not_fenced_by_its_own_new_epoch() -> None:
    """The process starts without the Lease, whose epoch is higher than the one on the hosts.

    The epoch then rises during an effect and reaches the host before the effect does.
    """
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.down, api.lease = True, record("", 1 << 20)
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    runner = effects(fence)

    async def stop() -> None:
        async with runner.effect("step", "stop", "a") as epoch:
            api.down = False
            await fence._renew()
            await hosts.claim("a", epoch)

    with pytest.raises(Temporary, match="This process raised the epoch"):
        await stop()
    assert fence.lost is None
    await stop()
    assert hosts.epochs["a"] == api.lease.epoch == fence.epoch


@virtual
async def test_lease_adopts_the_epoch_that_the_hosts_store() -> None:
    """This way in-flight commands are not rejected and the lock file stays accurate."""
    api, hosts = FakeLeaseApi(), FakeHosts("a", "b")
    api.down, api.lease = True, record("", 3)
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts, 3)
    initial_epoch = fence.epoch
    api.down = False
    await fence.check(on_host=False)
    assert (fence.epoch, api.lease.epoch) == (initial_epoch, initial_epoch)
    assert set(hosts.epochs.values()) == {initial_epoch}


@virtual
async def test_only_one_of_two_processes_without_a_lease_is_admitted() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.down = True
    before = dict(hosts.epochs)
    first = make_fence(api, hosts, "first", drawn=4711)
    second = make_fence(api, hosts, "second", drawn=815)
    await acquire_fence(first, hosts, 3)
    with pytest.raises(Fenced):
        await second.acquire(before, 3, LockRecord())


@virtual
@pytest.mark.parametrize("lease", ["taken", "silent", "never had"])
async def test_newer_epoch_on_a_host_stops_all_effects(lease: str) -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.down = lease == "never had"
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    if lease == "taken":
        api.put(record("other", 99))
    api.down = lease != "taken"
    runner = effects(fence)
    hosts.epochs["a"] += 98
    with pytest.raises(Fenced):
        async with runner.effect("one", "stop", "a") as epoch:
            await hosts.claim("a", epoch)
    with pytest.raises(Fenced):
        async with runner.effect("two", "evict", "shop/web", on_host=False):
            raise AssertionError("nothing more is done")


@virtual
async def test_lease_holder_raises_its_epoch_above_that_of_a_host() -> None:
    """The host's epoch was edited manually or written by a process that cannot reach the API."""
    api, hosts = FakeLeaseApi(), FakeHosts("a", "b")
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    hosts.epochs["a"] = 70_000
    with pytest.raises(Temporary, match="This process raised the epoch"):
        async with effects(fence).effect("one", "stop", "a") as epoch:
            await hosts.claim("a", epoch)
    assert api.lease is not None
    assert set(hosts.epochs.values()) == {70_001, fence.epoch, api.lease.epoch}


@virtual
async def test_host_with_an_implausible_epoch_is_excluded() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a", "b", "c")
    hosts.epochs["b"] = 3_000_000_000
    fence = make_fence(api, hosts)
    (reported,) = await fence.acquire(hosts.epochs, 4, LockRecord())
    assert "b rejects commands because it stores the epoch 3000000000" in str(reported)
    assert fence.epoch == hosts.epochs["a"] == 5
    with pytest.raises(Temporary, match="until you run"):
        async with effects(fence).effect("one", "stop", "b") as epoch:
            await hosts.claim("b", epoch)
    await fence.check(on_host=False)


@virtual
async def test_host_that_cannot_store_an_epoch_does_not_block_the_run() -> None:
    """Otherwise one full disk among a thousand hosts would also block an abort."""
    api, hosts = FakeLeaseApi(), FakeHosts("a", "b")
    hosts.broken["b"] = StepFailed("b could not claim: No space left on device")
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    assert hosts.epochs["a"] == fence.epoch
    hosts.broken["a"] = StepFailed("a could not claim: sudo: a password is required")
    with pytest.raises(Refused, match="password is required"):
        await acquire_fence(make_fence(FakeLeaseApi(), hosts), hosts)


@virtual
async def test_many_hosts_are_claimed_within_the_lease() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts(*(f"n-{i}" for i in range(1000)))
    fence = make_fence(api, hosts)
    started = anyio.current_time()
    await acquire_fence(fence, hosts)
    assert set(hosts.epochs.values()) == {fence.epoch}
    assert anyio.current_time() - started < LEASE_SECONDS - RENEW_INTERVAL_SECONDS
    assert hosts.most == guarding.MAX_CONCURRENT_CLAIMS


@virtual
async def test_release_waits_no_longer_than_the_lease_duration() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)

    async def hangs(expected: LeaseRecord, over: LeaseRecord | None) -> None:
        await anyio.sleep(3600.0)

    api.write = hangs  # type: ignore[method-assign,assignment]
    started = anyio.current_time()
    await fence.release()
    assert anyio.current_time() - started <= LEASE_SECONDS


# -- Lease ownership --


@virtual
async def test_lease_is_taken_over_after_its_full_duration_without_renewal() -> None:
    """The decision does not depend on any wall clock."""
    for duration, timeout in ((1.0, LEASE_SECONDS), (30.0, 30.0), (1e9, MAX_LEASE_SECONDS)):
        api, hosts, clock = FakeLeaseApi(), FakeHosts("a"), VirtualClock(offset=-1e9)
        api.put(record("other", 7, duration))
        started = anyio.current_time()
        fence, reported = make_fence(api, hosts, clock=clock), list[str]()
        await fence.acquire(hosts.epochs, 0, LockRecord(), reported.append)
        assert timeout <= anyio.current_time() - started < timeout + 3.0
        assert len(reported) == 1
        assert f"takes over unless the Lease is renewed within {timeout:.0f} s" in reported[0]
        assert fence.epoch == 8


@virtual
async def test_earlier_observation_time_counts_toward_lease_expiry() -> None:
    """pawl watches the Lease while it starts the prober and observes the cluster."""
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.put(record("other", 7))
    started, fence = anyio.current_time(), make_fence(api, hosts)
    async with anyio.create_task_group() as group:
        group.start_soon(fence._election._lease.watch)
        await anyio.sleep(LEASE_SECONDS - 2.0)
        await acquire_fence(fence, hosts)
    assert LEASE_SECONDS <= anyio.current_time() - started < LEASE_SECONDS + 2.0
    assert api.writes == 2, "the watch has stopped"


@virtual
async def test_unobserved_time_does_not_count_toward_lease_expiry() -> None:
    """Regression test: a retry after an API outage took the cluster from a live pawl process."""
    api = FakeLeaseApi()
    api.put(record("other", 7))
    watch = LeaseWatch(api)
    await watch.read()
    await anyio.sleep(3 * LEASE_SECONDS)
    with pytest.raises(LeaseHeld):
        await Election(watch, "me").acquire(lambda lease: lease)


@virtual
async def test_renewing_holder_keeps_its_lease() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")

    async def keep_renewing() -> None:
        while True:
            api.put(record("other", 7))
            await anyio.sleep(LEASE_SECONDS - 0.5)

    async with anyio.create_task_group() as group:
        group.start_soon(keep_renewing)
        await anyio.sleep(0.1)
        with pytest.raises(LeaseHeld, match="other is working on this cluster"):
            await acquire_fence(make_fence(api, hosts), hosts)
        group.cancel_scope.cancel()


@virtual
async def test_dead_local_holder_is_not_waited_for() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.put(record("a dead one", 7))
    started = anyio.current_time()
    await acquire_fence(make_fence(api, hosts), hosts, previous="a dead one")
    assert anyio.current_time() - started < 1.0
    api.down = True
    await acquire_fence(make_fence(api, hosts), hosts, previous="a dead one")
    assert anyio.current_time() - started < 2.0


@virtual
async def test_api_outage_does_not_count_toward_lease_expiry() -> None:
    """The holder cannot renew the Lease during the outage either."""
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.put(record("other", 7))

    async def outage() -> None:
        await anyio.sleep(2.0)
        api.down = True
        await anyio.sleep(LEASE_SECONDS - 3.0)
        api.down = False
        await anyio.sleep(5.0)
        api.put(record("other", 7))

    async with anyio.create_task_group() as group:
        group.start_soon(outage)
        with pytest.raises(LeaseHeld):
            await acquire_fence(make_fence(api, hosts), hosts)


@virtual
async def test_api_outage_does_not_restart_the_wait() -> None:
    """Otherwise, if a killed run left the only API server busy, the next run would wait twice."""
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.put(record("other", 7))
    started = anyio.current_time()

    async def outage() -> None:
        await anyio.sleep(10.0)
        api.down = True
        await anyio.sleep(5.0)
        api.down = False

    async with anyio.create_task_group() as group:
        group.start_soon(outage)
        await acquire_fence(make_fence(api, hosts), hosts)
    assert LEASE_SECONDS + 5.0 <= anyio.current_time() - started < LEASE_SECONDS + 5.0 + 4.0


@virtual
async def test_process_started_without_the_api_yields_to_the_lease_holder() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.put(record("other", 7))
    api.down = True
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    api.down = False
    async with anyio.create_task_group() as group:
        group.start_soon(fence.keep)
        for _ in range(4):
            api.put(record("other", 7))
            await anyio.sleep(RENEW_INTERVAL_SECONDS)
    assert fence.lost is not None
    assert "other holds the Lease of this cluster" in str(fence.lost)


@pytest.mark.parametrize("how", ["deleted", "emptied"])
def test_deleted_or_released_lease_is_reacquired(how: str) -> None:
    @virtual
    async def scenario() -> None:
        api, hosts = FakeLeaseApi(), FakeHosts("a")
        fence = make_fence(api, hosts)
        await acquire_fence(fence, hosts, 6)
        api.lease = None
        if how == "emptied":
            api.put(record("", fence.epoch))
        await anyio.sleep(1.0)
        await fence.check(on_host=False)
        assert api.lease is not None
        assert (api.lease.holder, api.lease.epoch, fence.epoch) == ("me", 7, 7)

    scenario()


@virtual
async def test_lease_held_by_another_process_in_between_is_lost() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    fence = make_fence(api, hosts)
    await acquire_fence(fence, hosts)
    api.put(record("", fence.epoch + 1))
    await anyio.sleep(1.0)
    with pytest.raises(Fenced, match="another pawl process has taken over this cluster"):
        await fence.check(on_host=False)


@virtual
async def test_exhausted_epochs_report_how_to_reset() -> None:
    api, hosts = FakeLeaseApi(), FakeHosts("a")
    api.put(record("", epochs.MAX_EPOCH))
    with pytest.raises(Refused, match="kubectl -n kube-system delete lease pawl"):
        await acquire_fence(make_fence(api, hosts), hosts)


@virtual
async def test_without_ssh_every_change_requires_the_lease() -> None:
    api = FakeLeaseApi()
    fence = make_fence(api, FakeHosts())
    await fence.acquire({}, 0, LockRecord(holder=""), lease_only=True)
    await fence.check(on_host=True)
    api.down = True
    await anyio.sleep(MAX_RENEWAL_AGE_SECONDS * 2)
    with pytest.raises(Temporary):
        await fence.check(on_host=True)


@pytest.mark.parametrize("previous", ["", "a dead one"])
@virtual
async def test_without_ssh_a_run_does_not_start_while_the_lease_is_unreadable(
    previous: str,
) -> None:
    api = FakeLeaseApi()
    api.down = True
    fence = make_fence(api, FakeHosts())
    with pytest.raises(Refused, match="cannot read the Lease"):
        await fence.acquire({}, 0, LockRecord(holder=previous), lease_only=True)
