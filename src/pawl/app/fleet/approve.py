"""List the plans in a wave that need approval, and approve them in bulk by digest.

Each plan is approved through `pawl.app.orders`, exactly like a single plan.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from pawl.app import orders, wiring
from pawl.app.fleet.followed import Followed
from pawl.app.fleet.members import followed, foreseen, members
from pawl.fleet.calendar import Entry
from pawl.fleet.decide import Member
from pawl.model.errors import PawlError
from pawl.model.plan import Plan
from pawl.model.settings.fleet import Fleet, Wave
from pawl.rules.approvals import asked
from pawl.rules.run_view import RunView

HOLDS_ALL = "No new run starts in the fleet until you fix this or add the cluster to `skip`."


class Unapproved(msgspec.Struct, frozen=True, kw_only=True):
    """A plan that is waiting for approval.

    Attributes:
        plan: The plan to approve.
        names: The missing approvals that the operator asked to give now.
        later: The other approvals that the plan will still need.
        file: The cluster's pawl.yaml.
        when: The predicted start and end of the run if the plan is approved now.
    """

    plan: Plan
    names: tuple[str, ...]
    later: tuple[str, ...]
    file: Path
    when: Entry


class Waiting(msgspec.Struct, frozen=True, kw_only=True):
    """The pending approvals of a wave.

    Attributes:
        plans: The plans that can be approved together.
        left_out: One message for each cluster of the wave that has no such plan, and for each
            cluster of the fleet whose journal cannot be read.
    """

    plans: tuple[Unapproved, ...]
    left_out: tuple[str, ...]


async def waiting(fleet: Fleet, wave: Wave, names: Sequence[str]) -> Waiting:
    """Return the plans in a wave that still need any of the named approvals.

    Raises:
        PawlError: None of the plans requires an approval with one of these names.
    """
    plans, required, unreadable = [], set[str](), dict[str, str]()
    async with followed(fleet) as clusters:
        all_members = await members(fleet, clusters, unread=unreadable)
        left_out = [f"{name}: {excluded} {HOLDS_ALL}" for name, excluded in unreadable.items()]
        entries = {e.cluster: e for e in foreseen(fleet, clusters, all_members, time.time())}
        by_name = {c.name: c for c in clusters}
        for member in (m for m in all_members if m.wave == wave.name and m.name not in unreadable):
            cluster = by_name[member.name]
            try:
                pending = None if cluster.unread else _meant(cluster, names)
                excluded = _alone(cluster, member, pending)
            except PawlError as error:  # Another version of pawl created the plan.
                pending, excluded = None, str(error)
            if excluded:
                left_out.append(f"{member.name}: {excluded}")
            elif pending:
                plan, view = pending
                required.update(asked(plan))
                missing = [n for n in asked(plan) if not view.approved(plan.digest, n)]
                if requested := tuple(n for n in missing if n in names):
                    later = tuple(n for n in missing if n not in names)
                    when, file = entries[member.name], cluster.path
                    plans.append(
                        Unapproved(plan=plan, names=requested, later=later, file=file, when=when)
                    )
    if required and (unknown := [n for n in names if n not in required]):
        choices = ", ".join(sorted(required))
        raise PawlError(
            f"no plan in {wave.name} has an approval {unknown[0]!r}; available: {choices}"
        )
    return Waiting(plans=tuple(plans), left_out=tuple(left_out))


def _meant(cluster: Followed, names: Sequence[str]) -> tuple[Plan, RunView] | None:
    """Return the plan to which the named approvals apply, with its run state.

    An approval for a point of no return alone applies to the plan that runs next, not to a newer
    plan that is still unapproved.
    """
    return cluster.told.to_approve() if "plan" in names else cluster.told.to_do()


def _alone(cluster: Followed, member: Member, found: tuple[Plan, RunView] | None) -> str:
    """Return the reason why a cluster is excluded from the bulk approval of its wave, or ""."""
    if member.skipped and member.begun is None:
        return member.skipped
    if cluster.unread:
        return cluster.standing.why
    if found is None:
        return "" if member.done else member.missing
    if found[0].goes_back and not found[1].run:
        command = cluster.completed(f"pawl approve {found[0].digest[:12]}")
        return f"its plan is a rollback, which must be approved separately: {command}"
    return ""


async def approve(plans: Iterable[Unapproved], *, by: str, why: str) -> tuple[str, ...]:
    """Approve exactly the given plans, even if newer plans exist, and return an error message for
    each failure."""
    failed = []
    for pending in plans:
        try:
            async with wiring.open_session(pending.file, offline=True) as session:
                orders.approve(session, pending.plan, *pending.names, by=by, why=why)
        except PawlError as error:
            failed.append(f"{pending.plan.cluster}: {error}")
    return tuple(failed)
