"""An etcd member's machine rebuilt from a newer image; its data disk and address are kept.

etcd is stopped gracefully before the machine goes, because a member that vanishes is noticed by API
servers only after 30 to 40 s, and one that closes its sockets at once. The new machine starts etcd
by itself on the old data. If it came back with another disk, or an empty one, pawl stops etcd as
soon as it can tell: a voter that has forgotten its log, and whom it voted for, may cost the cluster
writes that it has acknowledged. The machine is kept for a look.

etcd itself does not see to it. Tried with 3.5.33, on an empty directory, with cluster state
`existing` and its old peer URL: it takes up its old member id and starts, and panics ("tocommit is
out of range") only when the leader that knew it before sends its next heartbeat.
"""

from __future__ import annotations

from functools import partial

from pawl.engine import plan_records
from pawl.engine.context import Context, Late, Why
from pawl.model.actions import ReplaceEtcdMachine
from pawl.model.binaries import checksums_for
from pawl.model.errors import Refused, StepFailed, Temporary, Unclassifiable, Unreachable
from pawl.model.facts.cluster import ClusterState
from pawl.ports.machines import Image, Machines
from pawl.steps import component, etcd_health, programs, startup_failure
from pawl.steps.etcd_swap import healthy_at, old_binary_refused, upgraded
from pawl.steps.executors import performs
from pawl.steps.reachability import reachable, silent


def provider(ctx: Context) -> Machines:
    machines = ctx.tools.machines
    if machines is None:
        raise StepFailed(
            "this plan replaces machines, but pawl.yaml names no provider of machines: set "
            "machines.provider, or plan again with --strategy in-place."
        )
    return machines


@performs(ReplaceEtcdMachine)
async def replace_etcd_machine(action: ReplaceEtcdMachine, ctx: Context) -> str:
    host = action.host
    machines = provider(ctx)
    if not await _built(ctx, machines, host, action.target):
        await _stop_member(ctx, action)
        await _make_anew(ctx, host, action.target)
    try:
        await _comes_up(ctx, host, action.target)
    except Late as late:
        await _go_back(ctx, action, str(late))
    await programs.from_image(ctx, action)
    await etcd_health.caught_up(ctx, host)
    return f"etcd member {host} runs {action.target} on a new machine, on its own data."


async def _built(ctx: Context, machines: Machines, host: str, version: str) -> bool:
    """Return whether an earlier attempt has made the machine. Its image alone does not tell: where
    the member went back in place since, it runs another version."""
    made = next((m for m in await machines.list() if m.name == host), None)
    if made is None or not made.running or made.versions.get("etcd") != version:
        return False
    there = (await ctx.look(host)).host(host)
    return there is None or not there.of("etcd").up or there.of("etcd").version in ("", version)


async def _stop_member(ctx: Context, action: ReplaceEtcdMachine) -> None:
    """Stop the member gracefully, unless an earlier attempt has removed its machine."""
    state = await ctx.look(action.host)
    found = state.host(action.host)
    known = next((m for m in await provider(ctx).list() if m.name == action.host), None)
    off = known is None or not known.running
    if found is None or not found.reachable:
        if off:
            return
        found = await reachable(ctx, action.host)
    if not found.of("etcd").up:
        return
    if off and found.of("etcd").version == action.target:
        return  # an earlier attempt's machine, which its provider has not finished yet
    if etcd_health.other_disk(ctx, found):
        raise StepFailed(
            f"the data of etcd member {action.host} was made anew since the plan: make a new plan."
        )
    await provider(ctx).may_replace(action.host, Image(versions={"etcd": action.target}))
    await etcd_health.before_stop(ctx, action.host, upgraded(ctx.state, action.target))
    await component.stop(
        ctx,
        action.host,
        "etcd",
        found.of("etcd").runs or action.source,
        partial(etcd_health.must_run, action.host, ctx.policy.limits.etcd_lag_entries),
        etcd_health.ETCD,
    )


async def _make_anew(ctx: Context, host: str, version: str, before: str = "") -> None:
    """Have the machine made anew from the image of `version`. Where its provider refuses, start the
    member again and raise; `before` is what the message begins with."""
    try:
        async with ctx.effect("replace-machine", f"{host} at {version}", on_host=False) as epoch:
            checksums = checksums_for(ctx.plan.binaries, host, version, ["etcd"])
            image = Image(versions={"etcd": version}, epoch=epoch, checksums=checksums)
            await provider(ctx).replace(host, image)
    except (Temporary, Unclassifiable):
        raise
    except (Refused, StepFailed) as error:
        if await _serves_again(ctx, host):
            raise component.WentBack(f"{before}{error} etcd runs on {host} again.") from error
        raise StepFailed(f"{before}{error} etcd on {host} is not healthy.") from error


async def _serves_again(ctx: Context, host: str) -> bool:
    """Start the member after its provider has refused, and return whether it is healthy.

    Mostly the machine was not touched: a plan that does too much, credentials that have run out.
    Only on the data that the plan knows: a member on another disk stays stopped.
    """
    planned = ctx.plan.source.disks.get(host, "")
    try:
        found = (await ctx.look(host)).host(host)
        if not planned or found is None or not found.reachable or found.etcd_data != planned:
            return False
        await component.start(ctx, host, "etcd")
        await ctx.until(
            partial(etcd_health.not_healthy, host),
            host,
            seconds=ctx.timeouts.member_healthy,
            parts=etcd_health.ETCD,
        )
    except (StepFailed, Unreachable):
        return False
    return True


async def _comes_up(ctx: Context, host: str, version: str) -> None:
    await reachable(ctx, host, seconds=ctx.timeouts.machine_ready)
    await claim(ctx, host)
    await _same_disk(ctx, host)
    await ctx.until(
        partial(healthy_at, host, version),
        host,
        seconds=ctx.timeouts.member_healthy + ctx.timeouts.etcd_converge,
        times=3,
        stop=_crashes(ctx, host),
    )


async def _same_disk(ctx: Context, host: str) -> None:
    """Stop etcd and raise if the new machine came back with another data disk."""
    what = etcd_health.other_disk(ctx, ctx.state.host(host))
    if not what:
        return
    await _quarantine(ctx, host)
    raise Unclassifiable(
        f"etcd member {host} came back with {what}: etcd is stopped there, for a voter without "
        "its log may lose what the cluster has acknowledged. The other members serve. Attach the "
        f"disk that it had, start etcd there, then: pawl resume. If that "
        "disk is lost: `member remove`, an empty directory and `member add`, then a new plan."
    )


def _crashes(ctx: Context, host: str) -> Why:
    """Return a test that says whether etcd crashes in a loop on the host.

    The machine starts etcd by itself, so being down may only mean that it is not up yet.
    """

    def stop(state: ClusterState) -> str:
        found = state.host(host)
        if found is None or not found.reachable:
            return ""
        it = found.of("etcd")
        if it.restarts >= startup_failure.CRASHES or it.state == "failed":
            return f"etcd on {host} ends at each start ({it.state}, {it.restarts} restarts)."
        return ""

    return stop


async def claim(ctx: Context, host: str) -> None:
    """Give the new machine our epoch before anybody else gives it one."""
    async with ctx.effect("claim", host) as epoch:
        await ctx.tools.hosts.claim(host, epoch)
        if ctx.step.action.ON_CONTROL_PLANE:  # all hosts that have the record may be replaced
            await plan_records.write(ctx.tools.hosts, [host], ctx.plan, "running", epoch)


async def _go_back(ctx: Context, action: ReplaceEtcdMachine, what: str) -> None:
    """Rebuild the machine from the old image on the same disk, and raise: the step has failed."""
    host = action.host
    new = f"etcd {action.target} on the new machine {host} did not become healthy: {what}"
    state = await ctx.look(host)
    if silent(host, state):
        raise StepFailed(
            f"{new} The old image was not tried, because etcd cannot be stopped there first. The "
            "machine's console may tell what is wrong with it."
        )
    failure = await startup_failure.diagnose(ctx, host, "etcd", new)
    if closed := old_binary_refused(host, action.source, state):
        await _quarantine(ctx, host)
        outcome = f"A rollback to the old image is not possible: {closed} etcd is stopped there."
        raise StepFailed(failure.message(outcome))
    ctx.waiting(f"{failure.report}\nRolling back to the image of etcd {action.source}.")
    new = f"{failure.report}\n"
    try:
        await component.stop(ctx, host, "etcd")
        await _make_anew(ctx, host, action.source, new)
        await _comes_up(ctx, host, action.source)
    except (Late, Unreachable) as error:
        if silent(host, await ctx.look(host)):
            raise StepFailed(f"{new}Then the machine of the old image: {error}") from error
        await _quarantine(ctx, host)
        raise Unclassifiable(
            f"{new}The old image did not help either ({error}), so the data disk of {host} is "
            "most likely empty or damaged. etcd is stopped there, and the disk is kept as "
            "evidence. The other members serve; replace this one by `member remove`, an empty "
            "directory and `member add`, then: pawl resume."
        ) from error
    raise component.WentBack(
        f"{new}The machine was made again from the image of {action.source} and is healthy on "
        "the same data. Find out what is wrong with the new image, then: pawl resume."
    )


async def _quarantine(ctx: Context, host: str) -> None:
    found = (await ctx.look(host)).host(host)
    if found is not None and found.reachable:
        await component.stop(ctx, host, "etcd")
