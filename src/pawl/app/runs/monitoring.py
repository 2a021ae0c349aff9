"""Write a run's debug log, and periodically report what the run is waiting for."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import ExitStack

import anyio
import msgspec

from pawl.app.cluster import Cluster
from pawl.app.runs.progress import Progress, RunResult
from pawl.core.decision.activity import current_activity
from pawl.core.engine.concurrent import with_background_task
from pawl.core.model import replay, run_state
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import Busy, PawlError
from pawl.core.model.events import AnyEvent, Detail
from pawl.core.model.pawl_version import __version__
from pawl.core.model.plan import Plan
from pawl.core.model.redaction import redact_document
from pawl.core.ports.clock import Clock

HEARTBEAT_SECONDS = 2.0
_STOPPED_EARLY = ("failed", "paused", "interrupted")
_log = logging.getLogger("pawl.run")


class _Monitor(Progress):
    """Passes a run's progress updates on to the display, writes them to the debug log, and tracks
    what the run is waiting for.

    `phase` describes the work that happens outside of the plan's steps.
    """

    def __init__(self, progress: Progress, clock: Clock, phase: str) -> None:
        self._progress, self._clock = progress, clock
        self._plan: Plan | None = None
        self._view = run_state.RunState()
        self._phase, self._phase_started = phase, clock.now()

    def on_start(self, plan: Plan, done: frozenset[str]) -> None:
        self._view, self._plan = run_state.RunState(), plan
        self.enter("reading the cluster state", self._clock.now())
        self._progress.on_start(plan, done)

    def on_resume(self, view: run_state.RunState) -> None:
        self._progress.on_resume(view)

    def event(self, event: AnyEvent) -> None:
        self._view = replay.apply(self._view, event)
        self.enter("reading the cluster state", event.at)
        if _log.isEnabledFor(logging.INFO):
            _log.info("%s", _describe(event))
        self._progress.event(event)

    def progress(self, step: str, why: str) -> None:
        self._progress.progress(step, why)

    def on_end(self, result: RunResult | None) -> None:
        self._view = run_state.RunState()
        self.enter("running the final checks and stopping the prober", self._clock.now())
        self._progress.on_end(result)

    def on_message(self, line: str) -> None:
        _log.info("%s", line)
        self._progress.on_message(line)

    def on_verdict(self, verdict: str, plan: Plan) -> None:
        self._progress.on_verdict(verdict, plan)

    def enter(self, phase: str, now: float) -> None:
        self._phase, self._phase_started = phase, now

    async def send_heartbeats(self) -> None:
        while True:
            await anyio.sleep(HEARTBEAT_SECONDS)
            now = self._clock.now()
            phase = f"{self._phase} ({format_duration(max(0.0, now - self._phase_started))})"
            self._progress.heartbeat(now, current_activity(self._view, now, self._plan) or phase)


def _describe(event: AnyEvent) -> str:
    """Format a journal event as JSON for the debug log, without the fields of large events."""
    fields = msgspec.to_builtins(event)
    del fields["at"]
    if isinstance(event, Detail):
        fields = {name: fields[name] for name in ("event", "run", "epoch")}
    return msgspec.json.encode(redact_document(fields)).decode()


async def with_heartbeat[T](
    cluster: Cluster, progress: Progress, phase: str, work: Callable[[Progress], Awaitable[T]]
) -> T:
    """Run the function `work`, and periodically report the current activity until it ends. `phase`
    describes the first activity."""
    if isinstance(progress, _Monitor):  # nested, as in an automatic rollback
        progress.enter(phase, cluster.clock.now())
        return await work(progress)
    monitor = _Monitor(progress, cluster.clock, phase)
    return await with_background_task(monitor.send_heartbeats, lambda: work(monitor))


async def monitored(
    cluster: Cluster, run: str, progress: Progress, work: Callable[[Progress], Awaitable[RunResult]]
) -> RunResult:
    """Execute an upgrade run while reporting its activity periodically and writing a debug log.
    Print the log's path if the run stops early.

    A log that cannot be opened does not prevent the run, which may be an urgent rollback.
    """
    with ExitStack() as stack:
        try:
            path = stack.enter_context(cluster.debug_log(run))
        except OSError as error:
            path = None
            progress.on_message(f"warning: cannot write the debug log: {error}")
        _log.info("pawl %s, cluster %s, run %s", __version__, cluster.config.cluster, run)
        stopped_early = True
        try:
            result = await with_heartbeat(cluster, progress, "preparing the run", work)
            stopped_early = result.ended is None or result.ended.outcome in _STOPPED_EARLY
            return result
        except Exception as error:
            stopped_early = not isinstance(error, Busy)
            _log.info("the run stopped: %s", error, exc_info=not isinstance(error, PawlError))
            raise
        finally:
            if path is not None and stopped_early:
                progress.on_message(f"debug log: {path}")
