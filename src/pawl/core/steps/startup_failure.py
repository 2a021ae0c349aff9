"""Detect a component that does not start, and explain the failure with an excerpt of its log."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.model.errors import NEXT_ACTION, StepFailed, Unreachable
from pawl.core.model.log_excerpt import relevant_lines

CRASHES = 2
"""The number of automatic restarts at which a component counts as being in a crash loop (see
docs/explanation/safety.md)."""
FIRST_CHECK_SECONDS = 5.0
"""The seconds to wait before the first check for a crash loop. A healthy static pod starts within
this time, so a normal start causes no additional polls."""
CHECK_SECONDS = 2.0


class StartFailed(WaitTimeout):
    """A start failed. `culprit` is the component whose log explains the failure."""

    def __init__(self, message: str, culprit: str) -> None:
        self.culprit = culprit
        super().__init__(message)


@dataclass(frozen=True)
class Failure:
    """A failed start. `report` is the summary followed by the log excerpt."""

    report: str
    action: str

    def message(self, outcome: str = "") -> str:
        """Return the complete error: the report, the result of the rollback, the next action."""
        return "\n".join(filter(None, (self.report, outcome))) + NEXT_ACTION + self.action


async def diagnose(
    ctx: Context, host: str, component: str, summary: str, cause: WaitTimeout | None = None
) -> Failure:
    """Read the log that explains a failed start. Call this before a rollback adds to that log."""
    culprit = cause.culprit if isinstance(cause, StartFailed) else component
    source = f"{ctx.state.installed(host, culprit).log_hint} on {host}"
    try:
        lines = relevant_lines(await ctx.tools.hosts.component_log(host, culprit))
    except (StepFailed, Unreachable):
        lines = []
    if not lines:
        return Failure(summary, f"check {source}, fix the cause, then run `pawl resume`.")
    excerpt = "".join(f"\n  | {text}" for text in lines)
    return Failure(
        f"{summary}\nLast relevant lines of {source}:{excerpt}",
        f"fix the {culprit} error on {host}, then run `pawl resume`.",
    )


async def unless_crashing(
    ctx: Context, host: str, component: str, start: Callable[[], Awaitable[None]]
) -> None:
    """Call `start`, but stop waiting for a static pod if it or its kubelet keeps crashing.

    Raises:
        StartFailed: A crash loop was detected before `start` returned.
    """
    if not ctx.tools.config.layout.is_pod(component):
        return await start()

    async def watch() -> None:
        # The kubelet may have restarted long ago, so only additional restarts count.
        earlier = ctx.state.installed(host, "kubelet").restarts
        await ctx.sleep(FIRST_CHECK_SECONDS)
        while True:
            state = await ctx.tools.observer.refresh(ctx.state, host, parts=HOSTS_ONLY)
            kubelet = state.installed(host, "kubelet")
            if kubelet.state == "failed" or kubelet.restarts - earlier >= CRASHES:
                raise StartFailed(f"the kubelet on {host} is in a crash loop.", "kubelet")
            if state.installed(host, component).restarts >= CRASHES:
                raise StartFailed(f"{component} on {host} is in a crash loop.", component)
            await ctx.sleep(CHECK_SECONDS)

    return await with_background_task(watch, start)
