"""Decides which nodes of a rollout may start, given the nodes that are in progress."""

from collections import Counter
from collections.abc import Sequence
from operator import attrgetter

from pawl.core.decision.completion import Completion
from pawl.core.model.plan import Step
from pawl.core.model.plural import counted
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
        self.limit = ""
        """A description of the limit because of which `admit` returned no step."""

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
            assert step.slot  # Steps without a slot were returned above.
            if self.completions_needed(step.slot) > len(self.completions):
                count = len(self.in_progress)
                cause = "`policy.limits`" if count >= step.slot.limit else "the ramp-up"
                self.limit = f"{cause} allows {counted(count, 'node')} at once"
                break
            full = [w for w, limit in step.slot.workloads.items() if busy[w] >= limit]
            if not full:
                return [step]
            self.limit = f"{full[0]} can spare {counted(busy[full[0]], 'node')} at once"
        return []


def admit_staging(ready: Sequence[Step], running: Sequence[Step]) -> tuple[list[Step], str]:
    """Return the steps in `ready` that no staging limit delays. If there are none, also return a
    description of the first step's limit."""
    counts = Counter(step.staging_limit for step in running)
    full = {staging for staging, count in counts.items() if staging and count >= staging.limit}
    admitted = [step for step in ready if step.staging_limit not in full] if full else list(ready)
    if admitted or not (staging := ready[0].staging_limit):
        return admitted, ""
    return [], f"pawl stages {counted(staging.limit, 'release')} at once on {staging.hosts}"
