"""Check the templates that a plan publishes, before the plan is approved."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.findings import Severity, Trait
from pawl.core.model.plan import Plan, Step
from pawl.core.ports.templates import Templates
from pawl.core.preflight.checks.groups import problem_finding
from pawl.core.rules.version_files import announcement

_UPGRADE_ONLY = ("unchanged-template", "unassigned-change")
"""The problems that do not prevent a rollback, which returns to a configuration that has worked."""


async def with_template_problems(
    state: ClusterState, steps: Sequence[Step], templates: Templates | None
) -> ClusterState:
    """Return the state with the problems of the steps' rollouts added to their groups."""
    found = await _preview(state, steps, templates)
    groups = (replace(g, problems=(*g.problems, *found.get(g.name, ()))) for g in state.groups)
    return replace(state, groups=tuple(groups)) if found else state


async def require_publishable(state: ClusterState, plan: Plan, templates: Templates | None) -> None:
    """Raise `Refused` if Terraform could not carry out a rollback plan. Findings that can be waived
    do not prevent a rollback."""
    blockers = [
        finding
        for group, problems in (await _preview(state, plan.steps, templates)).items()
        for finding in (problem_finding(group, p) for p in problems if p.kind not in _UPGRADE_ONLY)
        if finding.severity is Severity.BLOCKER and not finding.has(Trait.WAIVABLE)
    ]
    if blockers:
        raise Refused([blocker.sentence() for blocker in blockers], blockers)


def with_version_files(plan: Plan, templates: Templates | None) -> Plan:
    """Return the plan with the name of the variables file in each step that changes one."""
    steps = list(plan.steps)
    for index, step in enumerate(plan.steps):
        action = step.action
        if templates is None or not isinstance(action, PublishTemplate):
            continue
        if file := templates.version_file(action.group, action.target):
            edit = announcement(plan, file, templates.stored_version(action.group))
            steps[index] = replace(step, why=step.why + edit)
    return replace(plan, steps=tuple(steps))


async def _preview(
    state: ClusterState, steps: Sequence[Step], templates: Templates | None
) -> Mapping[str, Sequence[GroupProblem]]:
    actions = [s.action for s in steps if isinstance(s.action, PublishTemplate)]
    return await templates.preview(actions, state) if templates and actions else {}
