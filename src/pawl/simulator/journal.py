"""An in-memory journal for simulations and unit tests."""

from pawl.core.model.events import AnyEvent, Event, of_type
from pawl.core.model.plan import Plan
from pawl.core.model.redaction import redact_messages
from pawl.core.ports.journal import PREPARATION


class MemoryJournal:
    """A `pawl.core.ports.journal.Journal` that survives a simulated crash, because the test owns
    it."""

    def __init__(self) -> None:
        self.entries: list[AnyEvent] = []
        self._plans: dict[str, Plan] = {}

    def append(self, event: AnyEvent) -> AnyEvent:
        self.entries.append(redact_messages(event))
        return self.entries[-1]

    def events(self, run: str) -> tuple[AnyEvent, ...]:
        return tuple(e for e in self.entries if e.run == run)

    def since(self, cursor: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        return tuple(e for e in self.entries[cursor:] if e.run in runs), len(self.entries)

    def change_token(self) -> int:
        return len(self.entries) + len(self._plans)

    def first_and_last(self, run: str, last: int) -> tuple[AnyEvent, ...]:
        events = self.events(run)
        return events[:1] + events[1:][-last:]

    def runs(self) -> tuple[str, ...]:
        runs = (e.run for e in self.entries if e.run not in ("", PREPARATION))
        return tuple(reversed(dict.fromkeys(runs)))

    def find[E: Event](self, kind: type[E]) -> list[E]:
        return of_type(self.entries, kind)

    def save_plan(self, plan: Plan) -> None:
        self._plans.setdefault(plan.digest, plan)

    def plan(self, digest: str, *, past: bool = False) -> Plan:
        found = [p for d, p in self._plans.items() if len(digest) >= 6 and d.startswith(digest)]
        if len(found) != 1:
            raise KeyError(digest)
        return found[0]

    def plans(self) -> tuple[str, ...]:
        return tuple(reversed(self._plans))
