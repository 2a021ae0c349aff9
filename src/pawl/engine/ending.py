"""End a run: revert its temporary changes and journal the outcome."""

from __future__ import annotations

from functools import partial

from pawl.engine import abort
from pawl.engine.context import Context, Interrupted
from pawl.engine.leftovers import Leftovers
from pawl.engine.one_run import OneRun
from pawl.engine.run_journal import expired_approvals
from pawl.engine.step_runner import ABORT, LEFT, StepRunner
from pawl.engine.watchers import Watchers
from pawl.model.actions import SwapNode
from pawl.model.errors import ArtifactError, StepFailed, Unreachable
from pawl.model.events import RunEnded
from pawl.model.facts.cluster import ClusterState
from pawl.planning.ways_back import ways
from pawl.rules import dead_workers, run_view
from pawl.rules.run_view import RunView
from pawl.steps import nodes
from pawl.steps.startup_failure import with_notes


class Ending:
    """Ends one run. It runs in the steps' task group, so that its cleanup is fenced as well."""

    def __init__(
        self, run: OneRun, steps: StepRunner, leftovers: Leftovers, watchers: Watchers
    ) -> None:
        self._plan, self._record, self._cluster = run.plan, run.record, run.cluster
        self._steps, self._leftovers, self._watchers = steps, leftovers, watchers

    async def end(self, outcome: str, why: str) -> RunEnded:
        """Restore components that are out of service, then journal and return the outcome."""
        if outcome != "done":
            ctx = self._steps.context(self._steps.aside(LEFT), self._cluster.state)
            why = with_notes(why, *await self._leftovers.leave_none(ctx))
            if outcome == "failed":
                why = with_notes(why, *await self._uncordon_unchanged_nodes(ctx))
            if outcome in ("failed", "paused") and not self._plan.goes_back:
                why = with_notes(why, dead_workers.without(self._plan, self._cluster.state))
            if outcome not in run_view.ENDED and not self._plan.goes_back:
                ctx.evidence(ways.EVIDENCE, ctx.way_back())
        if outcome != "aborted":
            why = with_notes(why, *await self._machines_go_on(over=outcome == "done"))
        self._watchers.finish()
        digest = self._plan.digest
        if outcome in run_view.ENDED and digest in dict(self._record.view().approvals):
            self._record.append(expired_approvals(digest, self._record.stamp()["at"]))
        ended = RunEnded(outcome=outcome, why=why, **self._record.stamp())
        self._record.append(ended)
        return ended

    async def _uncordon_unchanged_nodes(self, ctx: Context) -> list[str]:
        """Uncordon nodes that still run their old kubelet after their step ran out of retries.

        Returns a note for each node that could not be uncordoned.
        """
        view, notes = self._record.view(), []
        for step in self._plan.steps:
            action, progress = step.action, view.step(step.id)
            if not isinstance(action, SwapNode) or not progress.attempts or progress.done:
                continue
            try:
                host = action.on(ctx.state)
                state = await ctx.look(host, parts=frozenset())
                if action.node not in view.quarantined and nodes.is_unchanged(action, state):
                    await nodes.give_back(ctx, action.node)
            except (StepFailed, Unreachable) as error:
                notes.append(f"Node {action.node} may still be cordoned: {error}")
        return notes

    async def _machines_go_on(self, *, over: bool) -> list[str]:
        """Resume the machine provider's suspended processes. A failure is returned as a note."""
        try:
            return await self._steps.insist(
                self._steps.aside(LEFT), self._cluster.state, partial(abort.machines, over=over)
            )
        except (StepFailed, Unreachable) as error:
            return [f"Could not resume the machine provider's suspended processes: {error}"]

    async def abort(self, view: RunView, state: ClusterState, why: str) -> RunEnded:
        """Abort the run and revert its temporary changes.

        A half-completed step is completed first, so that no component is left stopped.
        """
        step = self._steps.aside(ABORT)
        notes: list[str] = []

        async def revert(ctx: Context) -> str:
            return await abort.revert_all(ctx, self._plan, view, notes)

        try:
            why = f"{why} {await self._steps.insist(step, state, revert)}"
        except (StepFailed, Unreachable, ArtifactError) as error:
            summary = " ".join([why, *notes])
            return await self.end(
                "failed",
                f"{summary} Some changes could not be reverted: {error} Run `pawl abort` again.",
            )
        except Interrupted as stop:
            summary = " ".join([why, *notes])
            return await self.end(
                "interrupted", f"{summary} Some changes were not reverted: {stop}"
            )
        return await self.end("aborted", why)
