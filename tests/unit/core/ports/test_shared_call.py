"""Concurrent callers share a read, but never one that began before their call."""

import anyio
import pytest

from pawl.core.engine.concurrent import gather
from pawl.core.model.errors import Unreachable
from pawl.core.ports.shared_call import SharedCall
from support.sim.harness import virtual


async def slow_read(keys: tuple[str, ...]) -> tuple[str, ...]:
    await anyio.sleep(10)
    return keys


@virtual
async def test_callers_that_arrive_during_a_read_share_the_next_read() -> None:
    shared: SharedCall[tuple[str, ...]] = SharedCall()

    async def call(second: int) -> tuple[str, ...]:
        await anyio.sleep(second)
        return await shared.call(slow_read, str(second))

    assert await gather(call, (0, 1, 2, 11)) == [("0",), ("1", "2"), ("1", "2"), ("11",)]


@virtual
async def test_another_caller_repeats_a_canceled_read() -> None:
    shared: SharedCall[tuple[str, ...]] = SharedCall()

    async def call(timeout: int) -> tuple[str, ...] | None:
        with anyio.move_on_after(timeout):
            return await shared.call(slow_read, str(timeout))
        return None

    assert await gather(call, (5, 60)) == [None, ("5", "60")]


@virtual
async def test_an_error_reaches_every_caller_of_that_read_and_no_later_caller() -> None:
    shared: SharedCall[tuple[str, ...]] = SharedCall()
    reads = []

    async def failing_read(keys: tuple[str, ...]) -> tuple[str, ...]:
        reads.append(keys)
        raise Unreachable("the API is down.")

    async def call(key: str) -> None:
        with pytest.raises(Unreachable):
            await shared.call(failing_read, key)

    await gather(call, "ab")
    assert reads == [("a", "b")]
    assert await shared.call(slow_read, "c") == ("c",)
