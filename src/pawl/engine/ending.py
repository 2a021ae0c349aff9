"""End a run: give back what it took, and put on record how it ended."""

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
    """Ends one run: in the task group of its steps, so that what is given back is fenced too."""

    def __init__(
        self, run: OneRun, steps: StepRunner, leftovers: Leftovers, watchers: Watchers
    ) -> None:
        self._plan, self._record, self._cluster = run.plan, run.record, run.cluster
        self._steps, self._leftovers, self._watchers = steps, leftovers, watchers

    async def end(self, outcome: str, why: str) -> RunEnded:
        """Put back what was left out of service (`Leftovers`), and journal the end."""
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
            action, seen = step.action, view.step(step.id)
            if not isinstance(action, SwapNode) or not seen.attempts or seen.done:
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
        """Give back what was suspended at the provider; the run ends, whatever comes of that."""
        try:
            return await self._steps.insist(
                self._steps.aside(LEFT), self._cluster.state, partial(abort.machines, over=over)
            )
        except (StepFailed, Unreachable) as error:
            return [f"What was suspended at the provider of machines is so still: {error}"]

    async def abort(self, view: RunView, state: ClusterState, why: str) -> RunEnded:
        """Give back what was taken. A step that was cut in half is finished first, because half a
        swap is no state to leave a cluster in."""
        step = self._steps.aside(ABORT)
        told: list[str] = []

        async def give_back(ctx: Context) -> str:
            return await abort.revert_all(ctx, self._plan, view, told)

        try:
            why = f"{why} {await self._steps.insist(step, state, give_back)}"
        except (StepFailed, Unreachable, ArtifactError) as error:
            done = " ".join([why, *told])
            return await self.end(
                "failed", f"{done} Not all was given back: {error} Again: pawl abort."
            )
        except Interrupted as stop:
            done = " ".join([why, *told])
            return await self.end("interrupted", f"{done} Not all was given back: {stop}")
        return await self.end("aborted", why)
