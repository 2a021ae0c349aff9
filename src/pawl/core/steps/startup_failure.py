"""Detect a component that does not start, and explain the failure with an excerpt of its log."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.formats.log_excerpt import relevant_lines
from pawl.core.model.errors import NEXT_ACTION, StepFailed, Unreachable
from pawl.core.rules import diagnosis
from pawl.core.rules.health import CRASHES

FIRST_CHECK_SECONDS = 5.0
"""The seconds to wait before the first check for a crash loop. A healthy static pod starts within
this time, so a normal start causes no additional polls."""
CHECK_SECONDS = 2.0


class StartFailed(WaitTimeout):
    """A component failed to start. `culprit` is the component whose log explains the failure, which
    may be the kubelet."""

    def __init__(self, message: str, culprit: str) -> None:
        self.culprit = culprit
        super().__init__(message)


@dataclass(frozen=True)
class Failure:
    """The diagnosis of a component that failed to start. `report` is a summary followed by an
    excerpt of the log."""

    report: str
    action: str

    def message(self, outcome: str = "") -> str:
        """Return the complete error message for a component that failed to start. It consists of
        the diagnosis, the result of the rollback, and what the operator should do next."""
        return "\n".join(filter(None, (self.report, outcome))) + NEXT_ACTION + self.action


async def explain(
    ctx: Context, host: str, component: str, summary: str, cause: WaitTimeout | None = None
) -> Failure:
    """Read the log of a component that failed to start, and add the diagnosis if the version is
    not the cause. Call this before a rollback writes more lines to that log."""
    if "No space left on device" in summary:  # The component's log would show unrelated errors.
        return Failure(summary, f"free disk space on {host}, then run `pawl run`.")
    culprit = cause.culprit if isinstance(cause, StartFailed) else component
    source = f"{ctx.state.installed(host, culprit).log_hint} on {host}"
    try:
        lines = relevant_lines(await ctx.ports.hosts.component_log(host, culprit))
    except StepFailed, Unreachable:
        lines = []
    action = f"fix the {culprit} error on {host}, then run `pawl run`."
    if not lines:
        action = f"check {source}, fix the cause, then run `pawl run`."
    found = diagnosis.cause_of(ctx.state, [host], culprit, is_new=True)
    if found.version == "is-not":
        summary = f"{summary}\n{found.summary} {found.verdict}"
        command = f" `{found.command}`." if found.command else ""
        action = f"{found.remedy}{command} Then run `pawl run`."
    excerpt = "".join(f"\n  | {text}" for text in lines)
    return Failure(summary + (excerpt and f"\nLast relevant lines of {source}:{excerpt}"), action)


async def unless_crashing(
    ctx: Context, host: str, component: str, start: Callable[[], Awaitable[None]]
) -> None:
    """Start a component by calling `start`. For a static pod, stop waiting and fail early if the
    pod or the kubelet is in a crash loop.

    Raises:
        StartFailed: A crash loop was detected before `start` returned.
    """
    if not ctx.ports.config.layout.is_pod(component):
        return await start()

    async def watch() -> None:
        # The kubelet may have restarted long ago, so only additional restarts count.
        earlier = ctx.state.installed(host, "kubelet").restarts
        await ctx.sleep(FIRST_CHECK_SECONDS)
        while True:
            state = await ctx.ports.observer.refresh(ctx.state, host, parts=HOSTS_ONLY)
            kubelet = state.installed(host, "kubelet")
            if kubelet.state == "failed" or kubelet.restarts - earlier >= CRASHES:
                raise StartFailed(f"the kubelet on {host} is in a crash loop.", "kubelet")
            if state.installed(host, component).restarts >= CRASHES:
                raise StartFailed(f"{component} on {host} is in a crash loop.", component)
            await ctx.sleep(CHECK_SECONDS)

    return await with_background_task(watch, start)
