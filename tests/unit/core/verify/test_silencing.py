"""Silences expire soon after the work on a host ends, and after the run ends for any reason."""

import asyncio

import anyio
from msgspec.structs import replace

from pawl.core.model.errors import Unreachable
from pawl.core.ports.silences import Matcher, Silence
from pawl.core.verify.analysis.silence import TTL
from pawl.core.verify.checks.silencing import Silencer, SilenceSetup

WORK = {"w-1": frozenset({"w-1"})}


class FakeSilences:
    """An in-memory silence store."""

    def __init__(self) -> None:
        self.all: dict[str, Silence] = {}
        self.down = False

    async def active(self, by: str) -> tuple[Silence, ...]:
        return tuple(s for s in self.all.values() if s.by == by)

    async def upsert(self, silence: Silence) -> Silence:
        if self.down:
            raise Unreachable("no answer")
        made = replace(silence, id=silence.id or str(len(self.all)))
        self.all[made.id] = made
        return made


class FrozenClock:
    """A clock fixed at 1000 s whose sleep ends only on cancellation."""

    def now(self) -> float:
        return 1000.0

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep_forever()


def test_shared_alertmanager_silences_only_this_clusters_alerts() -> None:
    store, labels = FakeSilences(), {"cluster": "shop"}
    silencing = SilenceSetup(silences=store, alerts=("KubeletDown",), labels=labels)
    asyncio.run(
        Silencer(silencing, FrozenClock(), "pawl:run", lambda: WORK, lambda why: None).reconcile()
    )
    assert len(store.all) == 2
    for silence in store.all.values():
        assert Matcher(name="cluster", value="shop") in silence.matchers


def run(store: FakeSilences, warnings: list[str], down: bool = False) -> set[float]:
    """Work on one host until canceled, and return the expiry times of the silences."""

    async def scenario() -> None:
        silencing = SilenceSetup(silences=store, alerts=("KubeletDown",), tail=30.0)
        silencer = Silencer(silencing, FrozenClock(), "pawl:run", lambda: WORK, warnings.append)
        async with anyio.create_task_group() as group:
            group.start_soon(silencer.keep)
            await anyio.wait_all_tasks_blocked()
            assert {s.ends for s in store.all.values()} == {1000.0 + TTL}
            store.down = down
            group.cancel_scope.cancel()

    asyncio.run(scenario())
    return {s.ends for s in store.all.values()}


def test_silences_are_shortened_when_the_run_ends() -> None:
    warnings: list[str] = []
    assert run(FakeSilences(), warnings) == {1030.0}
    assert warnings == []


def test_unreachable_alertmanager_does_not_block_the_end_of_a_run() -> None:
    warnings: list[str] = []
    assert run(FakeSilences(), warnings, down=True) == {1000.0 + TTL}
    assert warnings == ["alerts could not be silenced: no answer"]


def test_work_shorter_than_the_poll_interval_is_silenced_too() -> None:
    store, working = FakeSilences(), dict[str, frozenset[str]]()

    async def scenario() -> None:
        silencing = SilenceSetup(silences=store, alerts=("KubeletDown",), tail=30.0)
        silencer = Silencer(silencing, FrozenClock(), "pawl:run", lambda: working, lambda why: None)
        async with anyio.create_task_group() as group:
            group.start_soon(silencer.keep)
            await anyio.wait_all_tasks_blocked()
            working.update(WORK)
            silencer.wake()
            await anyio.wait_all_tasks_blocked()
            working.clear()
            group.cancel_scope.cancel()

    asyncio.run(scenario())
    assert {s.ends for s in store.all.values()} == {1030.0}
