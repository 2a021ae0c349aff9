"""Check the templates that a plan publishes, before the plan is approved."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.ports.templates import Templates


async def with_template_problems(
    state: ClusterState, plan: Plan, templates: Templates | None
) -> ClusterState:
    """Return the state with the problems of the plan's rollouts added to their groups."""
    actions = [s.action for s in plan.steps if isinstance(s.action, PublishTemplate)]
    if templates is None or not actions:
        return state
    found = await templates.preview(actions, state)
    groups = (replace(g, problems=(*g.problems, *found.get(g.name, ()))) for g in state.groups)
    return replace(state, groups=tuple(groups))
