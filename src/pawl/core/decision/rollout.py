"""Decides which nodes of a rollout may start, given the nodes that are in progress."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from pawl.core.model.plan import Plan, Step
from pawl.core.model.rollout import Slot
from pawl.core.model.run_state import RunState, StepState


class RolloutProgress:
    """The nodes of one rollout that are in progress or complete.

    A node is in progress from the start of its first step until its last step is done, even while
    a step has failed or is interrupted.

    Args:
        done: The IDs of the plan's completed steps.
    """

    def __init__(self, plan: Plan, rollout: str, view: RunState, done: Collection[str]) -> None:
        self.in_progress: dict[str, Step] = {}
        """The next or current step of each node that occupies a slot."""
        completed: dict[str, StepState] = {}
        for step in plan.steps:
            if step.slot is None or step.slot.rollout != rollout:
                continue
            node, history = step.slot.node, view.step(step.id)
            if step.id in done:
                completed[node] = history
            elif completed.pop(node, None) is not None or history.attempts:
                self.in_progress.setdefault(node, step)
        self.completions = sorted(completed.values(), key=lambda history: history.number)
        """The last step of each completed node, in the order of completion."""

    def completions_needed(self, slot: Slot) -> int:
        """Return how many nodes must be complete before the next node can start."""
        return slot.completions_needed(len(self.completions) + len(self.in_progress))

    def admit(self, ready: Sequence[Step]) -> list[Step]:
        """Return the steps in `ready` that the concurrency limits allow to start.

        Nodes in progress take precedence, so no further node starts while one of them is waiting
        for a retry or has failed for good.
        """
        current = {step.id for step in self.in_progress.values()}
        if continuing := [s for s in ready if s.slot is None or s.id in current]:
            return continuing
        busy = Counter(w for s in self.in_progress.values() if s.slot for w in s.slot.workloads)
        for step in ready:
            if step.slot is None or self.completions_needed(step.slot) > len(self.completions):
                break
            if all(busy[workload] < limit for workload, limit in step.slot.workloads.items()):
                return [step]
        return []
