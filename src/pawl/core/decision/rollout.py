"""Decides which nodes of a rollout may start, given the nodes that are in progress."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from operator import attrgetter

from pawl.core.decision.completion import Completion
from pawl.core.model.plan import Step
from pawl.core.model.rollout import Slot


class RolloutProgress:
    """The nodes of one rollout that are in progress or complete.

    A node is in progress from the start of its first step until its last step is done, even while
    a step has failed or is interrupted.
    """

    def __init__(self, rollout: str, completion: Completion) -> None:
        started = completion.last_in_slot.get(rollout, {})
        self.in_progress: dict[str, Step] = {}
        """The next or current step of each node that occupies a slot."""
        for step in completion.in_order(completion.ready | completion.attempted):
            slot = step.slot if step.slot and step.slot.rollout == rollout else None
            if slot and (slot.node in started or step.id in completion.attempted):
                self.in_progress.setdefault(slot.node, step)
        completed = (history for node, history in started.items() if node not in self.in_progress)
        self.completions = sorted(completed, key=attrgetter("number"))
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
        if continuing := [s for s in ready if not s.slot or s.id in current]:
            return continuing
        busy = Counter(w for s in self.in_progress.values() if s.slot for w in s.slot.workloads)
        for step in ready:
            if not step.slot or self.completions_needed(step.slot) > len(self.completions):
                break
            if all(busy[workload] < limit for workload, limit in step.slot.workloads.items()):
                return [step]
        return []
