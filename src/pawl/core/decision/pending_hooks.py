"""Reports the hooks that a run has not reached on the nodes that it has started."""

from __future__ import annotations

from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState


def pending_hook_notes(plan: Plan, view: RunState, *, has_ended: bool) -> list[str]:
    """Return a note for each group of nodes whose step began, but whose uncordon hooks have not
    succeeded.

    These hooks usually revert the changes of the drain hooks, such as Ceph's `noout` flag.

    Args:
        has_ended: Whether the run is complete or aborted, so that it will never run them.
    """
    uncordon_hooks = [h for h in plan.hooks if h.when in ("before_uncordon", "after_uncordon")]
    locations: dict[str, list[str]] = {}
    for step in plan.steps if uncordon_hooks else ():
        action, history = step.action, view.step(step.id)
        if not history.attempts or (history.done and not view.skips(action)):
            continue
        if names := ", ".join(
            hook.name
            for hook in uncordon_hooks
            if hook.name in action.maintenance.hooks and hook.milestone not in history.milestones
        ):
            locations.setdefault(names, []).append(action.location)
    remedy = "Run them manually." if has_ended else "They run when the run resumes."
    return [
        f"These hooks are still pending for {', '.join(nodes)}: {names}. "
        f"Changes that earlier hooks made are still in effect. {remedy}"
        for names, nodes in locations.items()
    ]
