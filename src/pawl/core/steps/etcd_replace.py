"""Recreate an etcd member's machine from a new image, keeping its data disk and address.

etcd is stopped gracefully first. API servers notice closed sockets immediately, but need 30 to 40
seconds to notice a member that disappears. The new machine starts etcd automatically on the old
data. If it comes up with a different or empty disk, pawl stops etcd as soon as it detects this, and
keeps the machine for investigation: a voting member that has lost its Raft log and vote can cause
the loss of acknowledged writes.

etcd does not prevent this itself. In a test with 3.5.33, an empty data directory, cluster state
`existing` and the old peer URL, the member started under its old ID. It panicked ("tocommit is out
of range") only when the previous leader sent its next heartbeat.
"""

from __future__ import annotations

from functools import partial

from pawl.core.engine import plan_records
from pawl.core.engine.context import Condition, Context, WaitTimeout
from pawl.core.model.actions import ReplaceEtcdMachine
from pawl.core.model.binaries import checksums_for
from pawl.core.model.errors import Refused, StepFailed, Temporary, UnexpectedState, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.machines import MachineImage, Machines
from pawl.core.preflight.etcd import MAX_LAG_ENTRIES
from pawl.core.steps import binaries, component, etcd_health, startup_failure
from pawl.core.steps.etcd_member import member_unhealthy_reason, old_binary_blocker, upgraded_hosts
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import unreachable_reason, wait_for_host


def require_provider(ctx: Context) -> Machines:
    machines = ctx.tools.machines
    if machines is None:
        raise StepFailed(
            "this plan replaces machines, but pawl.yaml configures no machine provider. Set "
            "machines.provider, or plan again with --strategy in-place."
        )
    return machines


@performs(ReplaceEtcdMachine)
async def replace_etcd_machine(action: ReplaceEtcdMachine, ctx: Context) -> str:
    host = action.host
    machines = require_provider(ctx)
    if not await _is_replaced(ctx, machines, host, action.target):
        await _stop_member(ctx, action)
        await _recreate_machine(ctx, host, action.target)
    try:
        await _wait_for_member(ctx, host, action.target)
    except WaitTimeout as late:
        await _roll_back(ctx, action, str(late))
    await binaries.verify_new_machine(ctx, action)
    await etcd_health.wait_until_caught_up(ctx, host)
    return f"etcd member {host} runs {action.target} on a new machine with its original data."


async def _is_replaced(ctx: Context, machines: Machines, host: str, version: str) -> bool:
    """Return whether an earlier attempt of this step has already recreated the etcd member's
    machine.

    The machine's image is not sufficient proof, because the member may have been rolled back in
    place since.
    """
    machine = next((m for m in await machines.list() if m.name == host), None)
    if machine is None or not machine.running or machine.versions.get("etcd") != version:
        return False
    observed = (await ctx.observe(host)).host(host)
    return (
        observed is None
        or not observed.component("etcd").up
        or observed.component("etcd").version in ("", version)
    )


async def _stop_member(ctx: Context, action: ReplaceEtcdMachine) -> None:
    """Stop the etcd member gracefully, unless an earlier attempt of this step has already removed
    its machine."""
    state = await ctx.observe(action.host)
    found = state.host(action.host)
    machine = next((m for m in await require_provider(ctx).list() if m.name == action.host), None)
    is_off = machine is None or not machine.running
    if found is None or not found.reachable:
        if is_off:
            return
        found = await wait_for_host(ctx, action.host)
    if not found.component("etcd").up:
        return
    if is_off and found.component("etcd").version == action.target:
        return  # An earlier attempt created this machine, and the provider has not finished it yet.
    if etcd_health.disk_mismatch(ctx, found):
        raise StepFailed(
            f"the data of etcd member {action.host} was recreated after planning. Create a new "
            "plan."
        )
    await require_provider(ctx).check_replaceable(
        action.host, MachineImage(versions={"etcd": action.target})
    )
    await etcd_health.prepare_stop(ctx, action.host, upgraded_hosts(ctx.state, action.target))
    await component.stop(
        ctx,
        action.host,
        "etcd",
        found.component("etcd").running_version or action.source,
        partial(etcd_health.stop_blocker, action.host, MAX_LAG_ENTRIES),
        etcd_health.ETCD,
    )


async def _recreate_machine(ctx: Context, host: str, version: str, prefix: str = "") -> None:
    """Recreate an etcd member's machine from the machine image for the given etcd version.

    If the provider fails, the member is restarted and an error is raised that starts with `prefix`.
    """
    try:
        async with ctx.effect("replace-machine", f"{host} at {version}", on_host=False) as epoch:
            checksums = checksums_for(ctx.plan.binaries, host, version, ["etcd"])
            image = MachineImage(versions={"etcd": version}, epoch=epoch, checksums=checksums)
            await require_provider(ctx).replace(host, image)
    except (Temporary, UnexpectedState):
        raise
    except (Refused, StepFailed) as error:
        if await _restart_member(ctx, host):
            raise component.RolledBack(f"{prefix}{error} etcd runs on {host} again.") from error
        raise StepFailed(f"{prefix}{error} etcd on {host} is not healthy.") from error


async def _restart_member(ctx: Context, host: str) -> bool:
    """Restart an etcd member after the machine provider failed to recreate its machine, and return
    whether the member is healthy.

    The machine is usually unchanged, for example after a rejected Terraform plan or expired
    credentials. The member is started only if it still has the data disk that the plan recorded.
    """
    planned = ctx.plan.source.disks.get(host, "")
    try:
        found = (await ctx.observe(host)).host(host)
        if not planned or found is None or not found.reachable or found.etcd_data != planned:
            return False
        await component.start(ctx, host, "etcd")
        await ctx.until(
            partial(etcd_health.unhealthy_reason, host),
            host,
            seconds=ctx.timeouts.member_healthy,
            parts=etcd_health.ETCD,
        )
    except (StepFailed, Unreachable):
        return False
    return True


async def _wait_for_member(ctx: Context, host: str, version: str) -> None:
    await wait_for_host(ctx, host, seconds=ctx.timeouts.machine_ready)
    await claim(ctx, host)
    await _require_same_disk(ctx, host)
    await ctx.until(
        partial(member_unhealthy_reason, host, version),
        host,
        seconds=ctx.timeouts.member_healthy + ctx.timeouts.etcd_converge,
        times=3,
        abort_if=_crash_loop_check(ctx, host),
    )


async def _require_same_disk(ctx: Context, host: str) -> None:
    """Stop etcd and raise an error if the recreated machine does not have the member's original
    data disk."""
    mismatch = etcd_health.disk_mismatch(ctx, ctx.state.host(host))
    if not mismatch:
        return
    await _stop_if_reachable(ctx, host)
    raise UnexpectedState(
        f"etcd member {host} came back with {mismatch}. pawl stopped it, because a voting member "
        "without its Raft log can lose acknowledged writes. The other members are serving. Attach "
        "the original disk, start etcd, then run `pawl resume`. If the disk is lost, run `member "
        "remove`, empty the data directory, run `member add`, and create a new plan."
    )


def _crash_loop_check(ctx: Context, host: str) -> Condition:
    """Return a check that detects an etcd crash loop on the host.

    A stopped etcd is not a failure here, because the new machine may not have started it yet.
    """

    def check(state: ClusterState) -> str | None:
        found = state.host(host)
        if found is None or not found.reachable:
            return None
        it = found.component("etcd")
        if it.restarts >= startup_failure.CRASHES or it.state == "failed":
            return f"etcd on {host} exits at each start ({it.state}, {it.restarts} restarts)."
        return None

    return check


async def claim(ctx: Context, host: str) -> None:
    """Store this pawl process's fencing token (its epoch) on a new machine, so that the machine
    rejects commands from older pawl processes."""
    async with ctx.effect("claim", host) as epoch:
        await ctx.tools.hosts.claim(host, epoch)
        if ctx.step.action.ON_CONTROL_PLANE:  # All hosts that have the plan record may be replaced.
            await plan_records.write(ctx.tools.hosts, [host], ctx.plan, "running", epoch)


async def _roll_back(ctx: Context, action: ReplaceEtcdMachine, cause: str) -> None:
    """Roll back an etcd member by recreating its machine from the old image with the same data
    disk, and then report the step as failed."""
    host = action.host
    report = f"etcd {action.target} on the new machine {host} did not become healthy: {cause}"
    state = await ctx.observe(host)
    if unreachable_reason(host, state):
        raise StepFailed(
            f"{report} pawl did not try the old image, because it cannot stop etcd on that host "
            "first. Check the machine's console output."
        )
    failure = await startup_failure.diagnose(ctx, host, "etcd", report)
    if blocker := old_binary_blocker(host, action.source, state):
        await _stop_if_reachable(ctx, host)
        outcome = f"A rollback to the old image is not possible: {blocker} etcd is stopped there."
        raise StepFailed(failure.message(outcome))
    ctx.waiting(f"{failure.report}\nRolling back to the image of etcd {action.source}.")
    report = f"{failure.report}\n"
    try:
        await component.stop(ctx, host, "etcd")
        await _recreate_machine(ctx, host, action.source, report)
        await _wait_for_member(ctx, host, action.source)
    except (WaitTimeout, Unreachable) as error:
        if unreachable_reason(host, await ctx.observe(host)):
            raise StepFailed(
                f"{report}The machine with the old image failed too: {error}"
            ) from error
        await _stop_if_reachable(ctx, host)
        raise UnexpectedState(
            f"{report}The old image failed too ({error}), so the data disk of {host} is probably "
            "empty or damaged. etcd is stopped there, and the disk is kept as evidence. The other "
            "members are serving. To replace this member, run `member remove`, empty the data "
            "directory and run `member add`. Then run `pawl resume`."
        ) from error
    raise component.RolledBack(
        f"{report}The machine was recreated from the image of {action.source} and is healthy on "
        "the same data. Fix the new image, then run `pawl resume`."
    )


async def _stop_if_reachable(ctx: Context, host: str) -> None:
    found = (await ctx.observe(host)).host(host)
    if found is not None and found.reachable:
        await component.stop(ctx, host, "etcd")
