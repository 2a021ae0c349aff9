"""Upgrade steps that apply to the whole etcd cluster: transferring leadership, waiting for the
cluster version to change, and downgrading."""

from functools import partial

from pawl.core.engine.context import Condition, Context
from pawl.core.model.actions import (
    CancelEtcdDowngrade,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
)
from pawl.core.model.errors import StepFailed, Temporary, UnexpectedState
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor, minor_of
from pawl.core.steps import etcd_health
from pawl.core.steps.executors import performs


@performs(MoveEtcdLeader)
async def move_etcd_leader(action: MoveEtcdLeader, ctx: Context) -> str:
    await etcd_health.wait_for_links(ctx, action.away_from)
    await etcd_health.leave_leadership(ctx, action.away_from, action.prefer)
    state = await etcd_health.observe_members(ctx)
    if state.leader is None:
        raise Temporary("etcd has no leader.", 1.0)
    if state.leader.host == action.away_from:
        raise Temporary(f"etcd member {action.away_from} is the leader again.", 1.0)
    return f"{state.leader.host} is now the etcd leader."


async def _wait_for_version(
    ctx: Context, condition: Condition, abort_if: Condition | None = None
) -> ClusterState:
    """Wait until etcd has automatically changed its cluster version or storage version, and return
    the resulting cluster state."""
    seconds = ctx.timeouts.etcd_converge
    return await ctx.until(
        condition,
        seconds=seconds,
        every=0.5,
        parts=etcd_health.ETCD,
        abort_if=abort_if,
        interruptible=True,
    )


def _convergence_blocker(action: ConvergeEtcd, state: ClusterState) -> str | None:
    """Return an error message if an etcd member runs a minor version that prevents etcd's cluster
    version from changing as planned, or None otherwise."""
    target = Minor.parse(action.minor)
    for member in state.members:
        running = minor_of(member.version or "")
        if running is not None and (running > target if action.down else running < target):
            return (
                f"etcd member {member.name} runs {member.version}, so the cluster version cannot "
                f"become {action.minor}. It was changed outside pawl. Create a new plan."
            )
    return None


@performs(ConvergeEtcd)
async def converge_etcd(action: ConvergeEtcd, ctx: Context) -> str:
    """Wait until all etcd members report the new cluster version, and then check their member IDs
    and alarms."""

    def converged(state: ClusterState) -> str | None:
        if action.is_complete(state) is True:
            return None
        unreachable = [m.name for m in state.members if m.version is None]
        if unreachable:
            return (
                f"etcd member {', '.join(unreachable)} does not respond, which blocks the change."
            )
        versions = sorted({m.cluster_version or "?" for m in state.members})
        return f"etcd's cluster version is {', '.join(versions)}, not {action.minor} yet."

    state = await _wait_for_version(ctx, converged, partial(_convergence_blocker, action))
    if blocker := _convergence_blocker(action, state):
        raise StepFailed(blocker)
    for member in state.members:
        etcd_health.require_same_member(ctx, member.host, state)
    alarms = sorted({a for m in state.members for a in m.alarms})
    if alarms:
        raise UnexpectedState(
            f"etcd reports the alarm {', '.join(alarms)} after the upgrade. Fix the cause."
        )
    return f"cluster version {action.minor} on all members."


@performs(EnableEtcdDowngrade)
async def enable_etcd_downgrade(action: EnableEtcdDowngrade, ctx: Context) -> str:
    """Enable etcd's downgrade mode unless it is already enabled, and wait until the members report
    the lower storage version."""

    def downgraded(state: ClusterState) -> str | None:
        if action.is_complete(state) is True:
            return None
        versions = sorted({m.storage_version or "?" for m in state.members})
        return f"etcd's storage version is {', '.join(versions)}, not {action.minor} yet."

    state = await etcd_health.observe_members(ctx)
    if not any(m.downgrade_target for m in state.members):
        await ctx.ports.etcd.downgrade("validate", action.minor)
        async with ctx.effect("enable-downgrade", action.minor, on_host=False):
            await ctx.ports.etcd.downgrade("enable", action.minor)
    await _wait_for_version(ctx, downgraded)
    return f"the storage version of every member is {action.minor}, so the older binary can start."


@performs(CancelEtcdDowngrade)
async def cancel_etcd_downgrade(action: CancelEtcdDowngrade, ctx: Context) -> str:
    state = await etcd_health.observe_members(ctx)
    if any(m.downgrade_target for m in state.members):
        async with ctx.effect("cancel-downgrade", "etcd", on_host=False):
            await ctx.ports.etcd.downgrade("cancel")

    def canceled(now: ClusterState) -> str | None:
        if not now.members:
            return "etcd's members could not be read."
        pinned = [m.name for m in now.members if m.downgrade_target]
        if pinned:
            return f"etcd member {', '.join(pinned)} still reports a downgrade."
        return _storage_version_blocker(now)

    await _wait_for_version(ctx, canceled)
    return "the downgrade is canceled."


def _storage_version_blocker(state: ClusterState) -> str | None:
    """Return a message if etcd has not yet raised its storage version back to the version that its
    members run, or None if there is nothing to wait for.

    The leader raises it within 4 seconds if all members run the same minor version, and leaves it
    unchanged otherwise.
    """
    minors = {minor_of(m.version or "") for m in state.members}
    if len(minors) > 1:
        return None
    low = {s for m in state.members if (s := m.storage_version) and minor_of(s) not in minors}
    return f"etcd's storage version is still {', '.join(sorted(low))}." if low else None
