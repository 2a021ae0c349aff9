"""Evicts pods concurrently and records each eviction in the journal."""

from __future__ import annotations

import random

import anyio

from pawl.core.engine.context import Context
from pawl.core.model.errors import PawlError, Temporary, Unreachable
from pawl.core.ports.kube import EvictionResult, Pod

MAX_CONCURRENT_EVICTIONS = 8
"""The maximum number of concurrent eviction requests, which limits the load on an API server during
its upgrade. This is not a setting, because the limits in `policy.pace` apply first and rejected
evictions are retried."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 30.0
"""Bounds of the delay before a rejected eviction is retried. `kubectl drain` uses 5 s."""


class _EvictionRejected(Exception):
    """Raised when the API server rejects an eviction, so that the journal does not record the
    eviction as done."""

    def __init__(self, answer: EvictionResult) -> None:
        self.answer = answer
        super().__init__(answer.why)


async def evict(ctx: Context, pods: list[Pod]) -> list[tuple[Pod, EvictionResult]]:
    """Evict the pods concurrently and return each pod with the API server's response.

    If one request fails, the others are still awaited because they may succeed. The first permanent
    error is then raised, or else the first temporary one.
    """
    responses: list[tuple[Pod, EvictionResult]] = []
    errors: list[PawlError] = []

    async def evict_one(pod: Pod) -> None:
        try:
            async with ctx.effect("evict", f"{pod.namespace}/{pod.name}", on_host=False):
                answer = await ctx.ports.kube.evict(pod)
                if not answer.ok:
                    raise _EvictionRejected(answer)
        except _EvictionRejected as refused:
            answer = refused.answer
        except PawlError as error:
            errors.append(error)
            return
        responses.append((pod, answer))

    async with anyio.create_task_group() as group:
        for pod in pods:
            group.start_soon(evict_one, pod)
    if errors:
        raise next((e for e in errors if not isinstance(e, Temporary | Unreachable)), errors[0])
    return responses


def next_retry_delay(previous: float) -> float:
    """Return a random delay before an eviction is retried. It is up to three times the previous
    delay, to spread out retries."""
    longest = 3 * max(previous, MIN_RETRY_SECONDS)
    return min(MAX_RETRY_SECONDS, random.uniform(MIN_RETRY_SECONDS, longest))
