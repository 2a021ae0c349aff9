"""Move machines into and out of the load balancers that their group is attached to.

The provider registers each machine that it launches, and pawl never turns that off: the API
endpoint must recover even if pawl is dead, or can reach the cluster only through that endpoint.
pawl deregisters a machine only while another one is healthy in the same load balancer.

`pawl.core.steps.api_server` drains an old API server from the load balancer in pawl.yaml.
"""

import copy
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from pawl.core.engine import gate
from pawl.core.engine.context import Context, WaitTimeout
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.events import EffectDone, EffectIntended
from pawl.core.model.facts.groups import GroupBalancer, Machine, TargetState
from pawl.core.ports.groups import BalancedDriver
from pawl.core.rules.group_balancers import lag_seconds, other_balancers
from pawl.core.steps.control_plane_checks import SERVING, can_drain
from pawl.core.steps.groups.control import GroupControl

POLL_SECONDS = 5.0
"""The pause between polls of a load balancer, whose health checks are at least this far apart."""
MAX_DRAIN_SECONDS = 3900.0
"""The longest deregistration delay that AWS allows, one hour, plus a margin."""
_REGISTERED = ("joining", "up", "down")
_LEFT = "left balancers"
"""The milestone of a machine that receives no more connections. It is "" while pawl waits."""


def _driver(control: GroupControl) -> BalancedDriver:
    return cast(BalancedDriver, control.driver)


def _has_other(targets: Mapping[str, TargetState], machine: str) -> bool:
    return any(state == "up" for other, state in targets.items() if other != machine)


async def to_leave(ctx: Context, control: GroupControl) -> list[GroupBalancer]:
    """Return the load balancers that the old machine must leave. If it is down, their health checks
    have already removed it, and waiting would only delay the repair."""
    group, host = await control.describe(), control.record.machine.name
    # The node of a terminating machine has no host.
    node = ctx.state.node_on(host) or ctx.state.node(control.record.node)
    component = node if group.role == "worker" else ctx.state.api_server(host)
    if component is None or not component.ready:
        return []
    return other_balancers(group, ctx.ports.config.load_balancer)


async def leave(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Deregister the old machine, and wait until it receives no connections. It stays in a load
    balancer that has no other healthy target."""
    machine, balancers = control.record.machine, await to_leave(ctx, control)
    for balancer in balancers:
        # Two concurrent steps must not each rely on the other's machine.
        async with ctx.resize_lock:
            if await _can_leave(control, balancer, machine):
                ctx.safe_point()
                ctx.reach(_LEFT, "")
                recorded = {*control.record.balancers, balancer.name}
                await control.update(balancers=tuple(sorted(recorded)))
                checks = [partial(can_drain, ctx, machine.name)] if action.on_control_plane else []
                await _deregister(ctx, control, balancer, machine, checks)
    left = [b for b in balancers if b.name in control.record.balancers]
    if left and ctx.milestone(_LEFT) != _LEFT:
        await _wait_until_idle(ctx, control, left)
        ctx.reach(_LEFT, _LEFT)


async def _can_leave(control: GroupControl, balancer: GroupBalancer, machine: Machine) -> bool:
    targets = await _driver(control).targets(balancer.name)
    return targets.get(machine.id) in _REGISTERED and _has_other(targets, machine.id)


async def _deregister(
    ctx: Context,
    control: GroupControl,
    balancer: GroupBalancer,
    machine: Machine,
    checks: Sequence[gate.Check],
) -> None:
    async def has_other_target() -> Verdict:
        if _has_other(await _driver(control).targets(balancer.name), machine.id):
            return HOLDS
        return Violated(f"{balancer.name} has no healthy target except {machine.name}.")

    conditions = [control.is_authorized, *checks, has_other_target]
    async with gate.deferred(
        gate.destructive(ctx, "leave-balancer", machine.name, conditions, on_host=False)
    ) as before_change:
        await _driver(control).deregister(balancer.name, machine.id, before_change)


async def _wait_until_idle(
    ctx: Context, control: GroupControl, balancers: list[GroupBalancer]
) -> None:
    """Wait for the deregistrations. If the other targets fail meanwhile, the machine returns."""
    machine, began = control.record.machine, ctx.now()

    async def blocker() -> str | None:
        ctx.safe_point()
        reason = None
        for balancer in balancers:
            targets = await _driver(control).targets(balancer.name)
            if not _has_other(targets, machine.id):
                await rejoin(ctx, control)
                why = f"{balancer.name} has no healthy target except {machine.name}."
                raise Temporary(why, POLL_SECONDS)
            if targets.get(machine.id) in _REGISTERED:
                why = f"something has registered {machine.name} with {balancer.name} again."
                raise Temporary(why, POLL_SECONDS)
            lag = lag_seconds(balancer, ctx.ports.config.load_balancer)
            if machine.id in targets or ctx.now() < began + lag:
                reason = f"{balancer.name} can still send connections to {machine.name}."
        return reason

    if reason := await ctx.poll(blocker, MAX_DRAIN_SECONDS, POLL_SECONDS):
        raise WaitTimeout(f"{reason} This did not change for {MAX_DRAIN_SECONDS:.0f} s.")


async def wait_for_other_targets(ctx: Context, control: GroupControl) -> None:
    """After a surge and a drain, wait until no load balancer depends on the old machine alone.

    With `externalTrafficPolicy: Local` or a host port, the health follows the evicted pod.
    """
    record, balancers = control.record, await to_leave(ctx, control)

    async def blocker() -> str | None:
        ctx.safe_point()
        return await _dependent_balancer(control, balancers)

    if record.surge and (
        reason := await ctx.poll(blocker, ctx.timeouts.machine_ready, POLL_SECONDS)
    ):
        raise StepFailed(
            f"{reason} Find out why the new machine fails the health check, for example because of "
            "its security groups, then run `pawl run`."
        )


async def _dependent_balancer(control: GroupControl, balancers: list[GroupBalancer]) -> str | None:
    machine = control.record.machine
    for balancer in balancers:
        targets = await _driver(control).targets(balancer.name)
        if targets.get(machine.id) == "up" and not _has_other(targets, machine.id):
            return f"{machine.name} is the only healthy target of {balancer.name}."
    return None


async def has_left(ctx: Context, control: GroupControl) -> Verdict:
    """Check that the old machine is out of each load balancer that can do without it, and that a
    surge does not end with the deletion of the last healthy target."""
    record, balancers = control.record, await to_leave(ctx, control)
    for balancer in balancers:
        if await _can_leave(control, balancer, record.machine):
            return Violated(f"{record.machine.name} is still registered with {balancer.name}.")
    reason = await _dependent_balancer(control, balancers) if record.surge else None
    return Violated(reason) if reason else HOLDS


async def wait_until_released(ctx: Context, control: GroupControl) -> None:
    """Wait while a terminating machine still gets connections, which need its Node's routes."""
    machine = control.record.machine

    async def blocker() -> str | None:
        if (await control.describe()).machine(machine.id) is None:
            return None
        ctx.safe_point()
        for balancer in await to_leave(ctx, control):
            if machine.id in await _driver(control).targets(balancer.name):
                return f"{balancer.name} can still send connections to {machine.name}."
        return None

    if await to_leave(ctx, control):
        await ctx.poll(blocker, MAX_DRAIN_SECONDS, POLL_SECONDS)


async def rejoin(ctx: Context, control: GroupControl) -> None:
    """Return the old machine to the load balancers from which pawl has deregistered it."""
    if not (record := control.record).balancers:
        return
    group = await control.describe()
    if any(m.id == record.machine.id for m in group.active):
        for balancer in group.balancers:
            if balancer.name in record.balancers:
                await _register(ctx, control, balancer, record.machine)
    await control.update(balancers=())


async def _register(
    ctx: Context, control: GroupControl, balancer: GroupBalancer, machine: Machine
) -> None:
    if (await _driver(control).targets(balancer.name)).get(machine.id) not in _REGISTERED:
        async with ctx.effect("join-balancer", machine.name, on_host=False):
            await _driver(control).register(balancer.name, machine.id)


async def withhold(ctx: Context, control: GroupControl, new: Machine) -> None:
    """Deregister an unverified API server where the health check cannot see that it is unready."""
    for balancer in (await control.describe()).balancers:
        if not balancer.checks_readiness and await _can_leave(control, balancer, new):
            await _deregister(ctx, control, balancer, new, [])


async def join(ctx: Context, control: GroupControl, new: Machine) -> None:
    """Register a verified machine with each load balancer that lacks it."""
    for balancer in (await control.describe()).balancers:
        await _register(ctx, control, balancer, new)


async def wait_until_used(ctx: Context, control: GroupControl, new: Machine) -> str:
    """Wait for the health checks of a new machine, and return a note about those that fail.

    A failure is no error, because a healthy worker fails a check for a pod that runs elsewhere.
    """
    note, record = "", control.record
    for balancer in other_balancers(await control.describe(), ctx.ports.config.load_balancer):
        deadline, checked_at = ctx.now() + ctx.timeouts.machine_ready, ctx.now()
        while (targets := await _driver(control).targets(balancer.name)).get(new.id) != "up":
            if targets.get(record.machine.id) == "down":
                break
            if targets.get(new.id) == "joining":
                checked_at = ctx.now()
            if ctx.now() >= min(deadline, checked_at + balancer.health_seconds):
                note += f"; {new.name} is not healthy in {balancer.name}"
                break
            ctx.safe_point()
            ctx.waiting(f"{balancer.name} does not report {new.name} as healthy yet.")
            await ctx.sleep(POLL_SECONDS)
    return note


async def guard_endpoint(ctx: Context, control: GroupControl) -> None:
    """Put the group's new API servers behind the endpoint whenever the API is down, until canceled.

    Without `api.direct`, pawl sees a server and reaches its Lease only through the endpoint. This
    change therefore waits for neither. No server works, so it cannot make a request fail.
    """
    ctx = copy.copy(ctx)
    while True:
        await ctx.sleep(POLL_SECONDS)
        with suppress(StepFailed, Unreachable):  # The step reports a lasting outage.
            if (await ctx.observe(parts=SERVING)).has_api:
                continue
            group, record = await control.describe(), control.unfinished
            old = set(control.progress.known) - {record.successor if record else ""}
            for machine in group.active:
                if record and machine.id not in old and machine.address and not machine.pending:
                    await _expose(ctx, control, machine)


async def _expose(ctx: Context, control: GroupControl, new: Machine) -> None:
    async def journaled(effect: str, change: Callable[[], Awaitable[None]]) -> None:
        ctx.record(EffectIntended(step=ctx.step.id, effect=effect, target=new.name, **ctx.stamp()))
        await change()
        ctx.record(EffectDone(step=ctx.step.id, effect=effect, target=new.name, **ctx.stamp()))

    driver, epoch = _driver(control), ctx.fence.epoch
    for name in (b.name for b in (await control.describe()).balancers):
        if (await driver.targets(name)).get(new.id) not in _REGISTERED:
            await journaled("join-balancer", partial(driver.register, name, new.id))
    if balancer := ctx.ports.balancer:
        entry = next((m for m in await balancer.members() if m.host == new.name), None)
        if entry is None:
            await journaled("add-to-balancer", partial(balancer.add, new.name, new.address, epoch))
        elif entry.admin != "ready":
            await journaled("enable-balancer", partial(balancer.enable, entry.name, epoch))
