"""List the plans in a wave that need approval, and approve them in bulk by digest.

Each plan is approved through `pawl.app.operator_commands`, exactly like a single plan.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from pawl.app import operator_commands, wiring
from pawl.app.fleet.members import open_tracked_clusters, rollout_calendar, rollout_members
from pawl.app.fleet.tracked_cluster import TrackedCluster
from pawl.core.decision.approvals import approval_names
from pawl.core.decision.rehearsal_policy import rehearsal_blocker
from pawl.core.model.errors import PawlError
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import Rehearsal
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.fleet.calendar import CalendarEntry
from pawl.fleet.scheduler import RolloutMember

FLEET_BLOCKED_ADVICE = (
    "No new run starts in the fleet until you fix this or add the cluster to `skip`."
)


class PendingApproval(msgspec.Struct, frozen=True, kw_only=True):
    """A plan that is waiting for approval.

    Attributes:
        plan: The plan to approve.
        names: The missing approvals that the operator asked to give now.
        later: The other approvals that the plan will still need.
        file: The cluster's pawl.yaml.
        when: The predicted start and end of the run if the plan is approved now.
        rehearsal: The result of the plan's rehearsal, or None if it has none.
    """

    plan: Plan
    names: tuple[str, ...]
    later: tuple[str, ...]
    file: Path
    when: CalendarEntry
    rehearsal: Rehearsal | None = None


class WaveApprovals(msgspec.Struct, frozen=True, kw_only=True):
    """The upgrade plans in one wave of a fleet rollout that are waiting for approval.

    Attributes:
        plans: The plans that can be approved together.
        exclusions: One message for each cluster of the wave that has no such plan, and for each
            cluster of the fleet whose journal cannot be read.
    """

    plans: tuple[PendingApproval, ...]
    exclusions: tuple[str, ...]


async def pending_approvals(fleet: Fleet, wave: Wave, names: Sequence[str]) -> WaveApprovals:
    """Return the plans in a wave that still need any of the named approvals.

    Raises:
        PawlError: None of the plans requires an approval with one of these names.
    """
    plans, required, unreadable = [], set[str](), dict[str, str]()
    async with open_tracked_clusters(fleet) as clusters:
        all_members = await rollout_members(fleet, clusters, unreadable=unreadable)
        exclusions = [
            f"{name}: {excluded} {FLEET_BLOCKED_ADVICE}" for name, excluded in unreadable.items()
        ]
        entries = {
            e.cluster: e for e in rollout_calendar(fleet, clusters, all_members, time.time())
        }
        by_name = {c.name: c for c in clusters}
        for member in (m for m in all_members if m.wave == wave.name and m.name not in unreadable):
            cluster = by_name[member.name]
            try:
                pending = None if cluster.is_unreadable else _plan_to_approve(cluster, names)
                excluded = _exclusion_reason(cluster, member, pending)
            except PawlError as error:  # Another version of pawl created the plan.
                pending, excluded = None, str(error)
            if excluded:
                exclusions.append(f"{member.name}: {excluded}")
            elif pending:
                plan, view = pending
                required.update(approval_names(plan))
                missing = [n for n in approval_names(plan) if not view.approved(plan.digest, n)]
                if requested := tuple(n for n in missing if n in names):
                    later = tuple(n for n in missing if n not in names)
                    when, file = entries[member.name], cluster.path
                    plans.append(
                        PendingApproval(
                            plan=plan,
                            names=requested,
                            later=later,
                            file=file,
                            when=when,
                            rehearsal=view.rehearsals.get(plan.digest),
                        )
                    )
    if required and (unknown := [n for n in names if n not in required]):
        choices = ", ".join(sorted(required))
        raise PawlError(
            f"no plan in {wave.name} has an approval {unknown[0]!r}; available: {choices}"
        )
    return WaveApprovals(plans=tuple(plans), exclusions=tuple(exclusions))


def _plan_to_approve(cluster: TrackedCluster, names: Sequence[str]) -> tuple[Plan, RunState] | None:
    """Return the cluster's upgrade plan that the requested approvals would apply to, together with
    the state of that plan's run.

    An approval for a point of no return alone applies to the plan that runs next, not to a newer
    plan that is still unapproved.
    """
    return cluster.summary.plan_to_approve() if "plan" in names else cluster.summary.pending_plan()


def _exclusion_reason(
    cluster: TrackedCluster, member: RolloutMember, pending: tuple[Plan, RunState] | None
) -> str | None:
    """Return the reason why a cluster is excluded from the bulk approval of its wave, or None."""
    if member.skipped and member.started_at is None:
        return member.skipped
    if cluster.is_unreadable:
        return cluster.status.why
    if pending is None:
        return None if member.completed_at else member.required_action or None
    if pending[0].is_rollback and not pending[1].run:
        command = cluster.with_config_option(f"pawl approve {pending[0].digest[:12]}")
        return f"its plan is a rollback, which must be approved separately: {command}"
    blocker = rehearsal_blocker(*pending, cluster.policy)
    return blocker and cluster.with_config_option(blocker)


async def approve(plans: Iterable[PendingApproval], *, by: str, why: str) -> tuple[str, ...]:
    """Approve exactly the given plans, even if newer plans exist, and return an error message for
    each failure."""
    failed = []
    for pending in plans:
        try:
            async with wiring.open_session(pending.file, offline=True) as session:
                operator_commands.approve(session, pending.plan, *pending.names, by=by, why=why)
        except PawlError as error:
            failed.append(f"{pending.plan.cluster}: {error}")
    return tuple(failed)
