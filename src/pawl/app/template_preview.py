"""Check the templates that a plan publishes, before the plan is approved."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.findings import Severity
from pawl.core.model.plan import Plan
from pawl.core.model.waivers import is_waivable
from pawl.core.ports.templates import Templates
from pawl.core.preflight.checks.groups import problem_finding


async def with_template_problems(
    state: ClusterState, plan: Plan, templates: Templates | None
) -> ClusterState:
    """Return the state with the problems of the plan's rollouts added to their groups."""
    found = await _preview(state, plan, templates)
    groups = (replace(g, problems=(*g.problems, *found.get(g.name, ()))) for g in state.groups)
    return replace(state, groups=tuple(groups)) if found else state


async def require_publishable(state: ClusterState, plan: Plan, templates: Templates | None) -> None:
    """Raise `Refused` if Terraform could not carry out a rollback plan. Findings that can be waived
    do not prevent a rollback."""
    blockers = [
        finding
        for group, problems in (await _preview(state, plan, templates)).items()
        for finding in (problem_finding(group, problem) for problem in problems)
        if finding.severity is Severity.BLOCKER and not is_waivable(finding.code)
    ]
    if blockers:
        raise Refused([blocker.sentence() for blocker in blockers], blockers)


async def _preview(
    state: ClusterState, plan: Plan, templates: Templates | None
) -> Mapping[str, Sequence[GroupProblem]]:
    actions = [s.action for s in plan.steps if isinstance(s.action, PublishTemplate)]
    return await templates.preview(actions, state) if templates and actions else {}
