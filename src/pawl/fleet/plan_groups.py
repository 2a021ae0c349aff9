"""Group the equivalent plans of many clusters, so that the approver of a wave reviews each kind of
plan once and sees how the groups differ."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

import msgspec

from pawl.core.model.plan import Plan
from pawl.core.planning.render import describe_target, installs, pace_overrides


class PlanGroup(msgspec.Struct, frozen=True, kw_only=True):
    """Plans that reach the same target versions in the same way.

    Attributes:
        goal: A description of the target versions.
        plans: The plans in the group.
        extra_traits: Traits that these plans have and the largest group does not.
        missing_traits: Traits that the largest group has and these plans do not.
    """

    goal: str
    plans: tuple[Plan, ...]
    extra_traits: tuple[str, ...] = ()
    missing_traits: tuple[str, ...] = ()


def group_plans(plans: Sequence[Plan]) -> tuple[PlanGroup, ...]:
    """Group equivalent plans, largest group first.

    The names and counts of hosts and workloads are ignored, because they differ in every cluster.
    """
    by_traits = defaultdict[tuple[str, frozenset[str]], list[Plan]](list)
    for plan in plans:
        by_traits[describe_target(plan), frozenset(_traits(plan))].append(plan)
    by_size = sorted(by_traits.items(), key=lambda group: -len(group[1]))
    baseline = by_size[0][0][1] if by_size else frozenset()
    return tuple(
        PlanGroup(
            goal=goal,
            plans=tuple(similar),
            extra_traits=tuple(sorted(traits - baseline)),
            missing_traits=tuple(sorted(baseline - traits)),
        )
        for (goal, traits), similar in by_size
    )


def _traits(plan: Plan) -> Iterator[str]:
    """Yield a short description of each property of a plan that matters to an approver."""
    for step in plan.steps:
        yield step.action.kind
        if step.approval:
            yield f"an approval for {step.approval}"
    for finding in plan.findings:
        yield f"{finding.code} (waived)" if finding.waived else finding.code
    for note in plan.notes:
        if note.verdict != "does not apply":
            yield f"release note {note.item.id}"
    for change in plan.temporary_changes:
        yield f"{change.kind} while pods move"
    for omission in plan.skipped_checks:
        yield f"{omission.name} not checked"
    for flags in plan.graceful_stops.values():
        yield f"kube-apiserver's manifest gets {flags}"
    if plan.api_outages or plan.client_downtime:
        yield "API downtime"
    yield from (f"pace {setting}" for setting in pace_overrides(plan))
    yield from installs(plan)
