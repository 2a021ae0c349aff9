"""Start a control plane component that is down with another version, without the Kubernetes API.

The host checks the fencing epoch, and the run acquires the Lease as soon as the API responds.
Unlike an upgrade, a failed repair does not restore the previous version, which is known to fail.
"""

from __future__ import annotations

from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import Context, WaitTimeout
from pawl.core.engine.upgrade_records import record_rollback
from pawl.core.model.actions import RepairComponent
from pawl.core.model.binaries import HostComponent
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts import etcd_flags, flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import StatePart
from pawl.core.rules import health, quorum
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import API_SERVER
from pawl.core.steps import api_server, binaries, component, etcd_health, startup_failure
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import wait_for_host
from pawl.core.steps.restart_checks import new_pods_are_admitted
from pawl.core.steps.static_pods import PARTS

_HEALTH: frozenset[StatePart] = frozenset({"etcd", "api"})


@performs(RepairComponent)
async def repair_component(action: RepairComponent, ctx: Context) -> str:
    host, name = action.host, action.component
    await wait_for_host(ctx, host)
    if not health.works(await ctx.observe(parts=PARTS), host, name):
        try:
            await _repair(action, ctx)
        except WaitTimeout as cause:
            summary = f"{name} {action.target} on {host} did not become healthy either: {cause}"
            failure = await startup_failure.diagnose(ctx, host, name, summary, cause)
            raise StepFailed(failure.message()) from cause
    version = ctx.state.installed(host, name).version
    if version == action.target != action.source:
        install = HostComponent(host=host, component=name, version=version)
        await binaries.require_approved(ctx, install)
    if name == "etcd" and health.works(ctx.state, host, name):
        await etcd_health.wait_until_caught_up(ctx, host)
    if name == API_SERVER:
        try:
            await api_server.enter_balancer(ctx, host)
        except (StepFailed, Unreachable) as error:  # The other repairs do not depend on it.
            ctx.waiting(f"API server {host} is ready, but may receive no traffic: {error}")
    if ctx.step.id == ctx.plan.steps[-1].id:  # The API may have been down when the run began.
        await record_rollback(ctx.ports, ctx.plan, ctx.state)
    return f"{name} on {host} runs {version}."


async def _repair(action: RepairComponent, ctx: Context) -> None:
    host = action.host
    if action.component == "etcd":
        await gate.require(ctx, partial(_can_read_data, action, ctx))
    await gate.require(ctx, partial(new_pods_are_admitted, action, ctx))
    await _stop(action, ctx)
    try:
        await _start(action, ctx)
    except WaitTimeout:
        it, kubelet = (ctx.state.installed(host, name) for name in (action.component, "kubelet"))
        if not it.pod or kubelet.running_version != kubelet.selected_version:
            raise
        # A kubelet that has never reached the API does not delete the crashing pod, and so starts
        # no successor (`deletePod` in pkg/kubelet/kubelet.go). A restart makes it forget that pod.
        await _stop(action, ctx)
        await component.stop_unchanged(ctx, host, kubelet)
        await component.start(ctx, host, "kubelet")
        await _start(action, ctx)


async def _stop(action: RepairComponent, ctx: Context) -> None:
    installed = (await wait_for_host(ctx, action.host)).component(action.component)
    if installed.state != "down" or not installed.stopped_by_pawl:
        await component.stop_unchanged(ctx, action.host, installed)


async def _start(action: RepairComponent, ctx: Context) -> None:
    """Configure and start a stopped component. Raise `WaitTimeout` unless it becomes healthy."""
    name = action.component
    if action.source != action.target:
        await component.select_version(ctx, action.host, name, action.target)
    host = await wait_for_host(ctx, action.host)
    edit = partial(flags.with_emulation, minor=action.emulate)
    if name == "etcd":
        members, installed = ctx.state.members, host.component(name)
        edit = partial(etcd_flags.next_start, action.target, members, etcd=installed)
    await component.set_flags(ctx, host, name, edit)
    await component.start(ctx, host.name, name)
    await ctx.until(
        partial(_startup_blocker, action),
        host.name,
        seconds=ctx.timeouts.member_healthy if name == "etcd" else ctx.timeouts.apiserver_ready,
        times=3,
        abort_if=component.start_failure_check(host, name),
        parts=_HEALTH,
        hosts_every=component.HOST_POLL_SECONDS,
    )


def _startup_blocker(action: RepairComponent, state: ClusterState) -> str | None:
    host, name = action.host, action.component
    if state.installed(host, name).running_version != action.target:
        return f"{name} on {host} does not run {action.target} yet."
    if name == "etcd" and not health.has_proven_quorum(state):
        members = health.hosts_of(state, name)
        running = [
            other
            for other in members
            if state.installed(other, name).up and not health.assess(state, other, name).has_failed
        ]
        if len(running) < quorum.size(len(members)):
            return None  # It cannot become healthy until a later step restores the quorum.
    return health.unready_reason(host, name, "", state)


async def _can_read_data(action: RepairComponent, ctx: Context) -> Verdict:
    """Check that an etcd member has its own data, in a format that the target version reads."""
    state = await ctx.observe(*health.hosts_of(ctx.state, "etcd"), parts=etcd_health.ETCD)
    host = state.host(action.host)
    if etcd_health.disk_mismatch(ctx, host) or (host and host.etcd_data == ""):
        reason = (
            f"{action.host} does not have its etcd data, and starting a voting member without its "
            "Raft log is unsafe. Mount its disk, then run `pawl run`."
        )
        return Violated(reason, "fail")
    blocker = old_binary_blocker(state, action.source, action.target)
    return Violated(f"{blocker} Run `pawl rollback` again.", "fail") if blocker else HOLDS
