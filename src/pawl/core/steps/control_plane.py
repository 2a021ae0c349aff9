"""Replace control plane machines. Each new machine is verified before an old one is removed."""

from __future__ import annotations

from functools import partial

from pawl.core.engine.context import Context
from pawl.core.model.actions import AddControlPlane, RetireControlPlane
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.binaries import checksums_for
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.flags import EMULATED_VERSION
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.ports.machines import MachineImage
from pawl.core.steps import api_server, binaries, component
from pawl.core.steps.controllers import release_lease
from pawl.core.steps.etcd_replace import claim, require_provider
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import wait_for_host


@performs(AddControlPlane)
async def add_control_plane(action: AddControlPlane, ctx: Context) -> str:
    name = action.machine
    machines = require_provider(ctx)
    machine = next((m for m in await machines.list() if m.name == name), None)
    if machine is None or not machine.running:
        emulate = (f"{EMULATED_VERSION}={action.emulate}",) if action.emulate else ()
        async with ctx.effect("add-machine", name, on_host=False) as epoch:
            image = MachineImage(
                versions={"kubernetes": action.target},
                flags=dict.fromkeys(CONTROL_PLANE, emulate) if emulate else {},
                epoch=epoch,
                checksums=checksums_for(ctx.plan.binaries, name, action.target, CONTROL_PLANE),
                replaces=action.predecessor_id(ctx.state),
            )
            machine = await machines.add(name, "control-plane", action.pool, image)
    await claim(ctx, name)
    await ctx.until(
        partial(api_server.unready_reason, name, action.target, action.emulate),
        name,
        seconds=ctx.timeouts.apiserver_ready + ctx.timeouts.etcd_converge,
        times=3,
        interruptible=True,
    )
    await binaries.verify_new_machine(ctx, action)
    balancer = ctx.tools.balancer
    if balancer is not None:
        if ctx.state.balancer_member(name) is None:
            async with ctx.effect("add-to-balancer", name) as epoch:
                await balancer.add(name, machine.address, epoch)
        await api_server.enter_balancer(ctx, name)
    return f"API server {name} runs {action.target} on a new machine and is ready."


@performs(RetireControlPlane)
async def retire_control_plane(action: RetireControlPlane, ctx: Context) -> str:
    """Drain, gracefully stop and delete a control plane machine without causing any client request
    to fail."""
    host = action.host
    machines = require_provider(ctx)
    exists = any(m.name == host for m in await machines.list())
    if exists:
        await _stop_all(ctx, host)
    balancer = ctx.tools.balancer
    entry = (
        await api_server.balancer_entry(balancer, host, ctx.state) if balancer is not None else None
    )
    if balancer is not None and entry is not None:
        async with ctx.effect("remove-from-balancer", host) as epoch:
            await balancer.remove(entry.name, epoch)
    if exists:
        async with ctx.effect("remove-machine", host, on_host=False):
            await machines.remove(host)

    def is_gone(state: ClusterState) -> str | None:
        server = state.api_server(host)
        return f"API server {host} still responds." if server and server.version else None

    await ctx.until(is_gone, seconds=ctx.timeouts.stop, interruptible=True)
    if ctx.state.balancer_member(host) is not None:
        raise StepFailed(f"the load balancer still lists {host} after it was removed.")
    return f"deleted the control plane machine {host}."


async def _stop_all(ctx: Context, host: str) -> None:
    found = await wait_for_host(ctx, host)
    if found.component(api_server.COMPONENT).up:
        await api_server.leave_balancer(ctx, host)
        await component.stop(
            ctx,
            host,
            api_server.COMPONENT,
            found.component(api_server.COMPONENT).running_version,
            partial(api_server.stop_blocker, host),
            api_server.SERVING,
        )
    for name in CONTROLLERS:
        if found.component(name).up:
            await component.stop(ctx, host, name, found.component(name).running_version)
            await release_lease(ctx, name, host)
