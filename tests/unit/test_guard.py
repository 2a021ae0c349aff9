"""The fence of one operator: its Lease, its hosts, and what it means when one of them says no."""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import msgspec
import pytest

from pawl.core.engine import fence as guarding
from pawl.core.engine.effects import Effects, NoHook
from pawl.core.engine.election import LEASE_SECONDS, MAX_LEASE_SECONDS, Election, LeaseHeld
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


class Api:
    """The cluster's Lease. Each question takes a tenth of a second; `down` answers none."""

    def __init__(self) -> None:
        self.down = False
        self.lease: LeaseRecord | None = None
        self.writes = self.asking = self.most = 0

    async def _ask(self) -> None:
        self.asking += 1
        self.most = max(self.most, self.asking)
        await anyio.sleep(0.1)
        self.asking -= 1
        if self.down:
            raise Unreachable("the API does not answer.")

    async def read(self) -> LeaseRecord | None:
        await self._ask()
        return self.lease

    async def write(self, wanted: LeaseRecord, over: LeaseRecord | None) -> LeaseRecord | None:
        await self._ask()
        return self.put(wanted) if self.lease == over else None

    def put(self, wanted: LeaseRecord) -> LeaseRecord:
        self.writes += 1
        self.lease = msgspec.structs.replace(wanted, version=str(self.writes))
        return self.lease


def record(holder: str, epoch: int, duration: float = LEASE_SECONDS) -> LeaseRecord:
    return LeaseRecord(holder=holder, epoch=epoch, duration=duration)


class Hosts:
    """Each keeps the highest epoch. `broken`: hosts that cannot, and why."""

    def __init__(self, *names: str) -> None:
        self.epochs = dict.fromkeys(names, 0)
        self.broken: dict[str, PawlError] = {}
        self.asking = self.most = 0

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        self.asking += 1
        self.most = max(self.most, self.asking)
        await anyio.sleep(0.1)
        self.asking -= 1
        if host in self.broken:
            raise self.broken[host]
        if epoch < self.epochs[host]:
            seen = self.epochs[host]
            raise Fenced(f"{host} refuses: {epoch} is behind {seen}", host=host, epoch=seen)
        self.epochs[host] = epoch
        return ()


def make(api: Api, hosts: Hosts, holder: str = "me", clock: Any = None, drawn: int = 4711) -> Fence:
    dead = {"a dead one"}
    times: Any = clock or VirtualClock()
    return Fence(LeaseWatch(api), hosts, times, holder, dead.__contains__, lambda _: drawn)  # type: ignore[arg-type]


async def take(guard: Fence, hosts: Hosts, known: int = 0, previous: str = "") -> None:
    await guard.acquire(hosts.epochs, known, LockRecord(holder=previous))


def effects(guard: Fence) -> Effects:
    clock: Any = VirtualClock()
    return Effects(guard, RunJournal(MemoryJournal(), clock, guard, "r", RunListener()), NoHook())


@virtual
async def test_many_effects_at_once_ask_for_one_renewal() -> None:
    """Each of them by itself would have met the writes of the others, and lost."""
    api, hosts = Api(), Hosts("a")
    guard = make(api, hosts)
    await take(guard, hosts)
    await anyio.sleep(MAX_RENEWAL_AGE_SECONDS * 2)
    api.most = api.writes = 0
    async with anyio.create_task_group() as group:
        for _ in range(8):
            group.start_soon(functools.partial(guard.check, on_host=False))
        group.start_soon(guard._renew)
    assert api.most == 1
    assert api.writes <= 2


@virtual
async def test_a_renewal_of_before_the_machine_slept_does_not_count() -> None:
    """The clock that nobody can set stands still meanwhile."""
    api, hosts, clock = Api(), Hosts("a"), VirtualClock()
    guard = make(api, hosts, clock=clock)
    await take(guard, hosts)
    await guard.check(on_host=False)
    clock.offset = 600.0
    api.put(record("other", 9))
    with pytest.raises(Fenced, match=r"other has taken over this cluster .*epoch 9"):
        await guard.check(on_host=False)


@virtual
async def test_its_own_new_epoch_fences_no_operator() -> None:
    """Begun without a Lease, which others have had more often than the hosts know of: the epoch
    rises in the middle of an effect, and is on the host before the effect comes to it."""
    api, hosts = Api(), Hosts("a")
    api.down, api.lease = True, record("", 1 << 20)
    guard = make(api, hosts)
    await take(guard, hosts)
    made = effects(guard)

    async def stop() -> None:
        async with made.effect("step", "stop", "a") as epoch:
            api.down = False
            await guard._renew()
            await hosts.claim("a", epoch)

    with pytest.raises(Temporary, match="This process raised the epoch"):
        await stop()
    assert guard.lost is None
    await stop()
    assert hosts.epochs["a"] == api.lease.epoch == guard.epoch


@virtual
async def test_the_epoch_that_the_hosts_know_becomes_the_leases() -> None:
    """So that nothing in flight is refused, and the note in the lock file stays true."""
    api, hosts = Api(), Hosts("a", "b")
    api.down, api.lease = True, record("", 3)
    guard = make(api, hosts)
    await take(guard, hosts, 3)
    begun = guard.epoch
    api.down = False
    await guard.check(on_host=False)
    assert (guard.epoch, api.lease.epoch) == (begun, begun)
    assert set(hosts.epochs.values()) == {begun}


@virtual
async def test_of_two_without_a_lease_one_is_admitted() -> None:
    api, hosts = Api(), Hosts("a")
    api.down = True
    before = dict(hosts.epochs)
    first = make(api, hosts, "first", drawn=4711)
    second = make(api, hosts, "second", drawn=815)
    await take(first, hosts, 3)
    with pytest.raises(Fenced):
        await second.acquire(before, 3, LockRecord())


@virtual
@pytest.mark.parametrize("lease", ["taken", "silent", "never had"])
async def test_a_host_that_has_seen_a_newer_operator_stops_all_effects(lease: str) -> None:
    api, hosts = Api(), Hosts("a")
    api.down = lease == "never had"
    guard = make(api, hosts)
    await take(guard, hosts)
    if lease == "taken":
        api.put(record("other", 99))
    api.down = lease != "taken"
    made = effects(guard)
    hosts.epochs["a"] += 98
    with pytest.raises(Fenced):
        async with made.effect("one", "stop", "a") as epoch:
            await hosts.claim("a", epoch)
    with pytest.raises(Fenced):
        async with made.effect("two", "evict", "shop/web", on_host=False):
            raise AssertionError("nothing more is done")


@virtual
async def test_who_has_the_lease_goes_above_what_a_host_has_seen() -> None:
    """Its file was written by hand, or an operator that finds no API works there."""
    api, hosts = Api(), Hosts("a", "b")
    guard = make(api, hosts)
    await take(guard, hosts)
    hosts.epochs["a"] = 70_000
    with pytest.raises(Temporary, match="This process raised the epoch"):
        async with effects(guard).effect("one", "stop", "a") as epoch:
            await hosts.claim("a", epoch)
    assert api.lease is not None
    assert set(hosts.epochs.values()) == {70_001, guard.epoch, api.lease.epoch}


@virtual
async def test_a_host_with_an_epoch_that_nobody_has_had_is_left_out() -> None:
    api, hosts = Api(), Hosts("a", "b", "c")
    hosts.epochs["b"] = 3_000_000_000
    guard = make(api, hosts)
    (told,) = await guard.acquire(hosts.epochs, 4, LockRecord())
    assert "b rejects commands because it stores the epoch 3000000000" in str(told)
    assert guard.epoch == hosts.epochs["a"] == 5
    with pytest.raises(Temporary, match="until you run"):
        async with effects(guard).effect("one", "stop", "b") as epoch:
            await hosts.claim("b", epoch)
    await guard.check(on_host=False)


@virtual
async def test_a_host_that_cannot_keep_an_epoch_forbids_no_run() -> None:
    """One full disk among a thousand would forbid the abort as well."""
    api, hosts = Api(), Hosts("a", "b")
    hosts.broken["b"] = StepFailed("b could not claim: No space left on device")
    guard = make(api, hosts)
    await take(guard, hosts)
    assert hosts.epochs["a"] == guard.epoch
    hosts.broken["a"] = StepFailed("a could not claim: sudo: a password is required")
    with pytest.raises(Refused, match="password is required"):
        await take(make(Api(), hosts), hosts)


@virtual
async def test_many_hosts_are_claimed_within_the_lease() -> None:
    api, hosts = Api(), Hosts(*(f"n-{i}" for i in range(1000)))
    guard = make(api, hosts)
    began = anyio.current_time()
    await take(guard, hosts)
    assert set(hosts.epochs.values()) == {guard.epoch}
    assert anyio.current_time() - began < LEASE_SECONDS - RENEW_INTERVAL_SECONDS
    assert hosts.most == guarding.MAX_CONCURRENT_CLAIMS


@virtual
async def test_giving_back_waits_no_longer_than_the_lease_lasts() -> None:
    api, hosts = Api(), Hosts("a")
    guard = make(api, hosts)
    await take(guard, hosts)

    async def hangs(wanted: LeaseRecord, over: LeaseRecord | None) -> None:
        await anyio.sleep(3600.0)

    api.write = hangs  # type: ignore[method-assign,assignment]
    began = anyio.current_time()
    await guard.release()
    assert anyio.current_time() - began <= LEASE_SECONDS


# -- whose Lease it is -------------------------------------------------------------------------


@virtual
async def test_a_lease_is_taken_when_it_has_not_changed_for_its_whole_duration() -> None:
    """Whatever the clocks say: nobody's is asked."""
    for duration, lasts in ((1.0, LEASE_SECONDS), (30.0, 30.0), (1e9, MAX_LEASE_SECONDS)):
        api, hosts, clock = Api(), Hosts("a"), VirtualClock(offset=-1e9)
        api.put(record("other", 7, duration))
        began = anyio.current_time()
        guard, told = make(api, hosts, clock=clock), list[str]()
        await guard.acquire(hosts.epochs, 0, LockRecord(), told.append)
        assert lasts <= anyio.current_time() - began < lasts + 3.0
        assert len(told) == 1
        assert f"takes over unless the Lease is renewed within {lasts:.0f} s" in told[0]
        assert guard.epoch == 8


@virtual
async def test_the_time_counts_in_which_the_lease_was_looked_at_before() -> None:
    """The prober starts meanwhile, and the cluster is read."""
    api, hosts = Api(), Hosts("a")
    api.put(record("other", 7))
    began, guard = anyio.current_time(), make(api, hosts)
    async with anyio.create_task_group() as group:
        group.start_soon(guard._election._lease.watch)
        await anyio.sleep(LEASE_SECONDS - 2.0)
        await take(guard, hosts)
    assert LEASE_SECONDS <= anyio.current_time() - began < LEASE_SECONDS + 2.0
    assert api.writes == 2, "it is looked at no more"


@virtual
async def test_time_in_which_nobody_looked_is_no_sign_that_the_holder_is_gone() -> None:
    """Who asks a second time, after the API was away, had taken the cluster from a living pawl."""
    api = Api()
    api.put(record("other", 7))
    watch = LeaseWatch(api)
    await watch.read()
    await anyio.sleep(3 * LEASE_SECONDS)
    with pytest.raises(LeaseHeld):
        await Election(watch, "me").acquire(lambda lease: lease)


@virtual
async def test_a_holder_that_writes_keeps_its_lease() -> None:
    api, hosts = Api(), Hosts("a")

    async def lives() -> None:
        while True:
            api.put(record("other", 7))
            await anyio.sleep(LEASE_SECONDS - 0.5)

    async with anyio.create_task_group() as group:
        group.start_soon(lives)
        await anyio.sleep(0.1)
        with pytest.raises(LeaseHeld, match="other is working on this cluster"):
            await take(make(api, hosts), hosts)
        group.cancel_scope.cancel()


@virtual
async def test_a_holder_that_has_ended_here_is_not_waited_for() -> None:
    api, hosts = Api(), Hosts("a")
    api.put(record("a dead one", 7))
    began = anyio.current_time()
    await take(make(api, hosts), hosts, previous="a dead one")
    assert anyio.current_time() - began < 1.0
    api.down = True
    await take(make(api, hosts), hosts, previous="a dead one")
    assert anyio.current_time() - began < 2.0


@virtual
async def test_an_api_that_is_silent_in_between_does_not_count_as_no_change() -> None:
    """The holder could not renew it either."""
    api, hosts = Api(), Hosts("a")
    api.put(record("other", 7))

    async def away() -> None:
        await anyio.sleep(2.0)
        api.down = True
        await anyio.sleep(LEASE_SECONDS - 3.0)
        api.down = False
        await anyio.sleep(5.0)
        api.put(record("other", 7))

    async with anyio.create_task_group() as group:
        group.start_soon(away)
        with pytest.raises(LeaseHeld):
            await take(make(api, hosts), hosts)


@virtual
async def test_an_api_that_is_silent_in_between_does_not_begin_the_wait_anew() -> None:
    """Where a killed run has left the only API server busy, the next one would wait twice."""
    api, hosts = Api(), Hosts("a")
    api.put(record("other", 7))
    began = anyio.current_time()

    async def away() -> None:
        await anyio.sleep(10.0)
        api.down = True
        await anyio.sleep(5.0)
        api.down = False

    async with anyio.create_task_group() as group:
        group.start_soon(away)
        await take(make(api, hosts), hosts)
    assert LEASE_SECONDS + 5.0 <= anyio.current_time() - began < LEASE_SECONDS + 5.0 + 4.0


@virtual
async def test_who_began_without_the_api_gives_way_to_who_has_the_lease() -> None:
    api, hosts = Api(), Hosts("a")
    api.put(record("other", 7))
    api.down = True
    guard = make(api, hosts)
    await take(guard, hosts)
    api.down = False
    async with anyio.create_task_group() as group:
        group.start_soon(guard.keep)
        for _ in range(4):
            api.put(record("other", 7))
            await anyio.sleep(RENEW_INTERVAL_SECONDS)
    assert guard.lost is not None
    assert "other holds the Lease of this cluster" in str(guard.lost)


@pytest.mark.parametrize("how", ["deleted", "emptied"])
def test_a_lease_that_nobody_has_is_written_anew(how: str) -> None:
    @virtual
    async def go() -> None:
        api, hosts = Api(), Hosts("a")
        guard = make(api, hosts)
        await take(guard, hosts, 6)
        api.lease = None
        if how == "emptied":
            api.put(record("", guard.epoch))
        await anyio.sleep(1.0)
        await guard.check(on_host=False)
        assert api.lease is not None
        assert (api.lease.holder, api.lease.epoch, guard.epoch) == ("me", 7, 7)

    go()


@virtual
async def test_a_lease_that_others_have_had_meanwhile_is_lost() -> None:
    api, hosts = Api(), Hosts("a")
    guard = make(api, hosts)
    await take(guard, hosts)
    api.put(record("", guard.epoch + 1))
    await anyio.sleep(1.0)
    with pytest.raises(Fenced, match="another pawl process has taken over this cluster"):
        await guard.check(on_host=False)


@virtual
async def test_epochs_that_have_come_to_their_end_say_how_to_begin_anew() -> None:
    api, hosts = Api(), Hosts("a")
    api.put(record("", epochs.MAX_EPOCH))
    with pytest.raises(Refused, match="kubectl -n kube-system delete lease pawl"):
        await take(make(api, hosts), hosts)
