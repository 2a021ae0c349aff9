"""Reports the hooks that a run has not reached on the nodes that it has started."""

from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.hooks import HookConfig


def pending_hooks(plan: Plan, step: Step, view: RunState) -> list[HookConfig]:
    """Return the uncordon hooks that have not succeeded, if the step has begun."""
    action, history = step.action, view.step(step.id)
    if not history.attempts or (history.done and not view.skips(action)):
        return []
    return [
        hook
        for hook in plan.hooks
        if hook.when in ("before_uncordon", "after_uncordon")
        and hook.name in action.maintenance.hooks
        and hook.milestone not in history.milestones
    ]


def pending_hook_notes(plan: Plan, view: RunState, *, has_ended: bool) -> list[str]:
    """Return a note for each group of nodes whose step began, but whose uncordon hooks have not
    succeeded.

    These hooks usually revert the changes of the drain hooks, such as Ceph's `noout` flag.

    Args:
        has_ended: Whether the run is complete or aborted, so that it will never run them.
    """
    locations: dict[str, list[str]] = {}
    for step in plan.steps if plan.hooks else ():
        if names := ", ".join(hook.name for hook in pending_hooks(plan, step, view)):
            locations.setdefault(names, []).append(step.action.location)
    remedy = "Run them manually." if has_ended else "They run when the run resumes."
    return [
        f"These hooks are still pending for {', '.join(nodes)}: {names}. "
        f"Changes that earlier hooks made are still in effect. {remedy}"
        for names, nodes in locations.items()
    ]
