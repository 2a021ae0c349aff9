"""What the journal records about plans outside their runs: who wrote, approved, started or canceled
each one."""

from collections import defaultdict
from collections.abc import Iterable

from msgspec.structs import replace

from pawl.core.model.events import (
    AnyEvent,
    Approved,
    PlanAuthor,
    PlanCanceled,
    PlanPreviewed,
    StartRequested,
)


class PlanHistory:
    """The records of each plan, by digest.

    Attributes:
        decisions: Every approval and cancellation, oldest first, even if it has expired.
        canceled: The cancellation of each plan that nobody has approved or started since.
        previews: The plans that a dry run has saved.
    """

    def __init__(self, events: Iterable[AnyEvent] = ()) -> None:
        self.authors: defaultdict[str, set[str]] = defaultdict(set)
        self.decisions: defaultdict[str, list[Approved | PlanCanceled]] = defaultdict(list)
        self.canceled: dict[str, PlanCanceled] = {}
        self.previews: set[str] = set()
        self._requests: defaultdict[str, list[StartRequested]] = defaultdict(list)
        for event in events:
            self.add(event)

    def add(self, event: AnyEvent) -> None:
        """Process the next event of the journal."""
        match event:
            case PlanAuthor():
                self.authors[event.digest].add(event.by)
            case PlanPreviewed():
                self.previews.add(event.digest)
            case Approved():
                self.decisions[event.digest].append(event)
                if event.name == "plan":
                    self.canceled.pop(event.digest, None)
            case PlanCanceled():
                self.decisions[event.digest].append(event)
                self.canceled[event.digest] = event
                # If the plan is approved again, only a process that is still alive matters.
                waiting = (r for r in self._requests[event.digest] if r.state == "waiting")
                self._requests[event.digest] = [replace(r, by="") for r in waiting]
            case StartRequested():
                earlier = (r for r in self._requests[event.digest] if r.holder != event.holder)
                self._requests[event.digest] = [*earlier, event]
                self.canceled.pop(event.digest, None)

    def open_requests(self, digest: str, epoch: int) -> list[StartRequested]:
        """Return the latest request of each process, oldest first, unless the plan's run has
        started since. `epoch` is that of the run, or 0 if there is none."""
        return [r for r in self._requests.get(digest, ()) if r.after_epoch == epoch]
