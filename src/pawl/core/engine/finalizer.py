"""End a run: revert its temporary changes and journal the outcome."""

from collections.abc import Awaitable, Callable

from pawl.core.decision import dead_workers
from pawl.core.decision.pending_hooks import pending_hook_notes
from pawl.core.engine.context import Context, Interrupted
from pawl.core.engine.executor import StepExecutor
from pawl.core.engine.monitors import Monitors
from pawl.core.engine.pod_events import latest_warnings
from pawl.core.engine.recovery import Recovery
from pawl.core.engine.run_journal import expired_approvals
from pawl.core.engine.run_scope import RunScope
from pawl.core.engine.step_runner import ABORT_STEP, RECOVERY_STEP, StepRunner
from pawl.core.model import run_state
from pawl.core.model.errors import NEXT_ACTION, ArtifactError, StepFailed, Unreachable
from pawl.core.model.events import (
    RollbackAdvice,
    RunEnded,
    StateObserved,
    StopObserved,
    unresolved_outages,
)
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.redaction import redact_messages
from pawl.core.model.run_state import RunState
from pawl.core.model.typed_text import as_sentence
from pawl.core.planning.rollback.advice import published_template_notes
from pawl.core.planning.rollback.progress import next_command
from pawl.core.rules import diagnosis
from pawl.core.rules.versions import running


class RunFinalizer:
    """Cleans up at the end of a run. Like a step, the cleanup is canceled if another pawl
    process takes over the cluster."""

    def __init__(
        self,
        run: RunScope,
        executor: StepExecutor,
        steps: StepRunner,
        recovery: Recovery,
        watchers: Monitors,
    ) -> None:
        self._executor = executor
        self._plan, self._record, self._cluster = run.plan, run.record, run.cluster
        self._steps, self._recovery, self._watchers = steps, recovery, watchers

    async def end(self, outcome: str, why: str) -> RunEnded:
        """End the run: restore the components that are out of service, then record the run's
        outcome in the journal and return it."""
        ctx = self._steps.context(self._steps.internal_step(RECOVERY_STEP), self._cluster.state)
        if outcome != "done":
            why = _with_notes(why, *await self._recovery.restore_all(ctx))
            why = _with_notes(why, *await self._executor.revert_unfinished_steps(ctx))
            failure = "Could not publish the previous template of a machine group"
            why = _with_notes(why, *await self._try(self._executor.withdraw_templates, failure))
            if outcome in ("failed", "paused"):
                advice = dead_workers.dead_worker_advice(
                    self._plan, self._record.view(), self._cluster.state, ctx.ports.config
                )
                pods = ctx.drains.cache.pods.values()
                events = await latest_warnings(ctx.ports.kube, pods, why)
                why = _with_notes(why, *events, advice)
                if command := next_command(self._plan, self._record.view(), ctx.state):
                    why = f"{command}\n{why}"  # Resuming cannot help, so this comes first.
        causes = diagnosis.diagnose(self._cluster.state) if outcome in ("failed", "paused") else ()
        if outcome == "failed" and not self._plan.is_rollback:
            # A step that timed out while it waited for another host names only the symptom.
            unnamed = [each for each in causes if each.is_outage and each.summary not in why]
            why = _with_notes(why, *diagnosis.describe(unnamed))
        if outcome != "done" and not self._plan.is_rollback:
            if outcome in ("failed", "paused", "aborted"):
                view = self._record.view()
                why = _with_notes(why, *published_template_notes(self._plan, view, ctx.state))
            if outcome not in run_state.ENDED:
                ctx.record(RollbackAdvice(text=ctx.rollback_advice(), **ctx.stamp()))
        why = _with_notes(why, *await self._executor.delete_test_pods(ctx))
        if outcome != "aborted":
            failure = "Could not restore the settings of a machine group"
            why = _with_notes(why, *await self._try(self._executor.restore_groups, failure))
        view, has_ended = self._record.view(), outcome in run_state.ENDED
        why = _with_notes(why, *pending_hook_notes(self._plan, view, has_ended=has_ended))
        self._watchers.finish()
        await self._steps.applications.finish()
        self._record.append(self._observation(ctx, causes))
        digest = self._plan.digest
        if has_ended and digest in dict(view.approvals):
            self._record.append(expired_approvals(digest, self._record.stamp()["at"]))
        if outcome == "done" and self._plan.is_repair:  # It has no final verification.
            ctx.record(StateObserved(when="after", state=self._cluster.state, **ctx.stamp()))
        ended = RunEnded(outcome=outcome, why=why, **self._record.stamp())
        self._record.append(ended)
        return redact_messages(ended)

    def _observation(self, ctx: Context, causes: tuple[diagnosis.Cause, ...]) -> StopObserved:
        """Return the record from which the cluster's state is displayed until the next run."""
        state, events = self._cluster.state, ctx.ports.journal.events(self._record.run)
        return StopObserved(
            versions=running(state),
            down=tuple(unresolved_outages(events)),
            text="\n".join(diagnosis.describe(causes)),
            **self._record.stamp(),
        )

    async def _try(
        self, cleanup: Callable[[Context], Awaitable[list[str]]], failure: str
    ) -> list[str]:
        """Run a cleanup with retries, and return its notes. `failure` introduces an error."""
        step = self._steps.internal_step(RECOVERY_STEP)
        try:
            return await self._steps.with_retries(step, self._cluster.state, cleanup)
        except (StepFailed, Unreachable) as error:
            return [f"{failure}: {error}"]

    async def abort(self, view: RunState, state: ClusterState, why: str) -> RunEnded:
        """Abort the run and revert its temporary changes.

        A half-completed step is completed first, so that no component is left stopped.
        """
        step, why = self._steps.internal_step(ABORT_STEP), as_sentence(why)
        notes: list[str] = []

        async def revert(ctx: Context) -> str:
            return await self._executor.revert_all(ctx, self._plan, view, notes)

        try:
            why = f"{why} {await self._steps.with_retries(step, state, revert)}"
        except (StepFailed, Unreachable, ArtifactError) as error:
            summary = " ".join([why, *notes])
            return await self.end(
                "failed",
                f"{summary} Some changes could not be reverted: {error} Run "
                "`pawl runs abort` again.",
            )
        except Interrupted as stop:
            summary = " ".join([why, *notes])
            return await self.end(
                "interrupted", f"{summary} Some changes were not reverted: {stop}"
            )
        return await self.end("aborted", why)


def _with_notes(message: str, *notes: str) -> str:
    """Add each of `notes` as a line to a run's final message. If the message ends with the
    operator's next action, that remains the last line."""
    report, marker, action = message.rpartition(NEXT_ACTION)
    if not marker:
        return "\n".join(filter(None, (message, *notes)))
    return "\n".join(filter(None, (report, *notes))) + marker + action
