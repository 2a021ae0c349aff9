"""Checks a run's journal for steps that ran out of order or failed."""

from collections.abc import Iterable

from pawl.core.model.events import AnyEvent, EffectIntended, StepDone, StepFailed, StepStarted
from pawl.core.model.plan import Plan


def out_of_order(plan: Plan, events: Iterable[AnyEvent]) -> list[str]:
    """Describe each step event that occurred before all of the step's dependencies had
    completed."""
    after = {step.id: step.after for step in plan.steps}
    done: set[str] = set()
    found: list[str] = []
    for event in events:
        if not isinstance(event, StepStarted | EffectIntended | StepDone):
            continue
        unfinished = [a for a in after.get(event.step, ()) if a not in done]
        if unfinished:
            action = getattr(event, "effect", type(event).__name__)
            found.append(f"{event.step} ({action}) before {', '.join(unfinished)}")
        if isinstance(event, StepDone):
            done.add(event.step)
    return found


def failures(events: Iterable[AnyEvent]) -> list[tuple[str, str]]:
    """Return (step ID, reason) for each step failure."""
    return [(e.step, e.why) for e in events if isinstance(e, StepFailed)]
