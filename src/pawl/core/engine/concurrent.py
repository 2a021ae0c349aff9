"""Helpers for running coroutines concurrently without exception groups."""

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

import anyio

MAX_CONCURRENT_CALLS = 64
"""Limits `gather`, so that work on all hosts does not need an SSH connection to each at once."""


async def gather[Q, A](
    function: Callable[[Q], Awaitable[A]], items: Iterable[Q], limit: int = MAX_CONCURRENT_CALLS
) -> list[A]:
    """Call `function` on the items concurrently, and return the results in the order of the items.

    At most `limit` calls run at once. The first error cancels the other calls and is raised
    directly, not in an exception group.
    """
    arguments = list(items)
    results: dict[int, A] = {}
    pending = iter(enumerate(arguments))

    async def call_pending() -> None:
        for number, argument in pending:
            results[number] = await function(argument)

    try:
        async with anyio.create_task_group() as group:
            for _ in range(min(len(arguments), limit)):
                group.start_soon(call_pending)
    except BaseExceptionGroup as errors:
        raise first_exception(errors) from None
    return [results[index] for index in range(len(arguments))]


async def with_background_task[A](
    background: Callable[[], Coroutine[Any, Any, None]], main: Callable[[], Awaitable[A]]
) -> A:
    """Run `main` and return its result, while `background` runs in a task that is then canceled."""
    try:
        async with anyio.create_task_group() as group:
            group.start_soon(background)
            result = await main()
            group.cancel_scope.cancel()
    except BaseExceptionGroup as errors:
        raise first_exception(errors) from None
    return result


def first_exception(errors: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first exception of a possibly nested exception group."""
    first = errors.exceptions[0]
    return first_exception(first) if isinstance(first, BaseExceptionGroup) else first
