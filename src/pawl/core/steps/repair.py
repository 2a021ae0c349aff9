"""Start a component that is down or unstable with another version, without the Kubernetes API.

The host checks the fencing epoch, and the run acquires the Lease as soon as the API responds.
If the other version fails too, the step restores the previous selection and fails.
"""

from contextlib import suppress
from functools import partial
from itertools import takewhile

from msgspec.structs import replace

from pawl.core.engine import gate
from pawl.core.engine.context import Context, WaitTimeout
from pawl.core.engine.upgrade_records import record_rollback
from pawl.core.model.actions import RepairComponent, UpgradeNode
from pawl.core.model.actions.repair import FAILED_TOO
from pawl.core.model.binaries import HostComponent, approved_checksums
from pawl.core.model.conditions import HOLDS, Holds, Verdict, Violated
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts import etcd_flags, flags, stacked
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor
from pawl.core.planning.repair import recovered
from pawl.core.ports.hosts import HostRelease
from pawl.core.ports.observer import StatePart
from pawl.core.rules import health, outages, quorum
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import API_SERVER
from pawl.core.steps import (
    api_server,
    binaries,
    component,
    etcd_health,
    nodes,
    startup,
    startup_failure,
    static_pods,
)
from pawl.core.steps.control_plane_checks import stop_conditions
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import wait_for_host
from pawl.core.steps.restart_checks import new_pods_are_admitted

_HEALTH: frozenset[StatePart] = frozenset({"etcd", "api"})
SETTLE_SECONDS = 20.0
"""The time in which a restored component crashes twice, so that the next plan sees its failure."""
EMULATION = "previous-emulation"
"""The milestone with the minor version that the component emulated before the step, or ""."""


@performs(RepairComponent)
async def repair_component(action: RepairComponent, ctx: Context) -> str:
    host, name = action.host, action.component
    before = (await wait_for_host(ctx, host)).component(name)
    if not ctx.has_reached(EMULATION):
        ctx.reach(EMULATION, flags.emulated_minor(before.flags))
    # In both cases, someone has probably fixed a cause other than the version.
    earlier = (s.action for s in takewhile(lambda s: s.id != ctx.step.id, ctx.plan.steps))
    may_be_fixed = ctx.has_reached(FAILED_TOO) or bool(recovered(earlier, ctx.state))
    await _wait_until_dispensable(action, ctx, may_be_fixed=may_be_fixed)
    is_skipped = _has_recovered(action, ctx.state, may_be_fixed=may_be_fixed)
    if not is_skipped:
        await _repair(action, ctx, may_be_fixed=may_be_fixed)
    version = ctx.state.installed(host, name).version
    if version == action.target != action.source:
        install = HostComponent(host=host, component=name, version=version)
        await binaries.require_approved(ctx, install)
    if name == "etcd" and health.works(ctx.state, host, name):
        await etcd_health.wait_until_caught_up(ctx, host)
    if name == API_SERVER or host in ctx.view().drained:
        try:
            await api_server.enter_balancer(ctx, host)
        except (StepFailed, Unreachable) as error:  # The other repairs do not depend on it.
            ctx.waiting(f"API server {host} is ready, but may receive no traffic: {error}")
    if ctx.step.id == ctx.plan.steps[-1].id:  # The API may have been down when the run began.
        await record_rollback(ctx.ports, ctx.plan, ctx.state)
    if version != action.target or (is_skipped and version == action.source):
        return f"Skipped, because {name} {version} works again on {host}."
    return f"{name} on {host} runs {version}."


def _has_recovered(action: RepairComponent, state: ClusterState, *, may_be_fixed: bool) -> bool:
    """Return whether the component needs no restart. One that has crashed recently may only be
    between two crashes."""
    host, name = action.host, action.component
    it = state.installed(host, name)
    if name == "kubelet":  # Its Node can be outdated or unreadable.
        return outages.has_kubelet(state, host)
    found = health.assess(state, host, name)
    is_trusted = may_be_fixed or it.selected_version == action.target
    return found.status == "healthy" or (found.works and is_trusted)


def _dependents(action: RepairComponent, state: ClusterState) -> list[str]:
    """Return the other components on the host that the repair takes out of service."""
    host, found = action.host, []
    if action.component == "kubelet":
        if Minor.parse(action.source) == Minor.parse(action.target):
            return []  # Only another minor version restarts the static pods.
        etcd = state.installed(host, "etcd")
        # With fewer members, no restart could keep the quorum. The API is down in any case.
        if etcd.pod and etcd.state == "up" and len(health.hosts_of(state, "etcd")) > 2:
            found.append("etcd")
    elif action.component != "etcd" or not stacked.is_only_etcd_endpoint(host, state):
        return []
    return [*found, API_SERVER] if health.works(state, host, API_SERVER) else found


async def _wait_until_dispensable(
    action: RepairComponent, ctx: Context, *, may_be_fixed: bool
) -> None:
    """Wait while the quorum or the API depends on an unstable component. That ends when another
    one works, or when this one has crashed again or has become stable."""
    host = action.host

    async def blocker() -> str | None:
        state = await ctx.observe(host, parts=_HEALTH)
        affected = (action.component, *_dependents(action, state))
        working = [name for name in affected if health.works(state, host, name)]
        if _has_recovered(action, state, may_be_fixed=may_be_fixed):
            return None
        for check in stop_conditions(ctx, host, working):
            if not isinstance(verdict := await check(), Holds):
                return verdict.reason
        return None

    seconds = health.UNSTABLE_SECONDS + health.STARTUP_SECONDS
    await api_server.wait_in_service(ctx, host, blocker, seconds)


async def _repair(action: RepairComponent, ctx: Context, *, may_be_fixed: bool) -> None:
    host, name = action.host, action.component
    previous = replace(action, target=action.source, emulate=ctx.milestone(EMULATION) or "")
    if name == "etcd":
        await gate.require(ctx, partial(_can_read_data, action, ctx))
    if may_be_fixed and action.source != action.target:
        with suppress(WaitTimeout):  # It may only be waiting for the end of its back-off.
            return await _restart(previous, ctx)
    await gate.require(ctx, partial(new_pods_are_admitted, action, ctx))
    try:
        await _restart(action, ctx)
    except WaitTimeout as cause:
        summary = f"{name} {action.target} on {host} did not become healthy either: {cause}"
        failure = await startup_failure.explain(ctx, host, name, summary, cause)
        ctx.reach(FAILED_TOO)
        outcome = await _restore(previous, ctx) if action.source != action.target else ""
        raise StepFailed(failure.message(outcome)) from cause


async def _restore(previous: RepairComponent, ctx: Context) -> str:
    """Select and start the version from before the repair, and describe the result."""
    host, name = previous.host, previous.component
    release = f"{name} {previous.target} on {host}"

    def pending_reason(state: ClusterState) -> str | None:
        is_starting = health.assess(state, host, name).status == "unknown"
        return f"{release} is starting again." if is_starting else None

    try:
        await _stop(previous, ctx)
        await _configure(previous, ctx)
        with suppress(WaitTimeout):  # It is expected to fail until its cause is fixed.
            await component.start(ctx, host, name)
            await ctx.until(pending_reason, host, seconds=SETTLE_SECONDS, every=1.0, parts=_HEALTH)
    except (StepFailed, Unreachable) as error:
        return f"The version is probably not the cause. pawl could not restore {release}: {error}"
    return f"The version is probably not the cause, so pawl has restored {release}."


async def _restart(action: RepairComponent, ctx: Context) -> None:
    """Restart the component with the target version. Raise `WaitTimeout` unless it works."""
    host = action.host
    await _stop(action, ctx)
    try:
        await _start(action, ctx)
    except WaitTimeout as cause:
        it, kubelet = (ctx.state.installed(host, name) for name in (action.component, "kubelet"))
        has_successor = it.state == "up" and it.running_version == action.target
        if not it.pod or has_successor or kubelet.running_version != kubelet.selected_version:
            raise
        # A kubelet that has never reached the API does not delete the crashing pod, and so starts
        # no successor (`deletePod` in pkg/kubelet/kubelet.go). A restart makes it forget that pod.
        if blocker := await startup.kubelet_restart_blocker(ctx, host):
            raise WaitTimeout(f"{cause} A restart of the kubelet is unsafe: {blocker}") from cause
        await _stop(action, ctx)
        await component.stop_unchanged(ctx, host, kubelet)
        await component.start(ctx, host, "kubelet")
        await _start(action, ctx)


async def _stop(action: RepairComponent, ctx: Context) -> None:
    host, name = action.host, action.component
    installed = (await wait_for_host(ctx, host)).component(name)
    if installed.state == "down" and installed.stopped_by_pawl:
        return
    if name == "kubelet" and ctx.ports.runtime.delivery(name) == "packages":
        await component.wait_for_package_manager(ctx, host)
    dependents = _dependents(action, ctx.state)
    # An unstable server that is starting can become ready, and receive traffic, at any moment.
    is_starting = installed.state == "up" and installed.restarts >= health.CRASHES
    may_serve = health.works(ctx.state, host, API_SERVER) or (is_starting and ctx.state.has_api)
    if API_SERVER in (name, *dependents) and may_serve:
        with suppress(Unreachable):  # The gate still keeps the last serving API server.
            await api_server.drain(ctx, host)
    unchanged = HostRelease(component=name, version=installed.version, files={})
    await component.stop(ctx, host, name, unchanged, dependents)


async def _configure(action: RepairComponent, ctx: Context) -> None:
    """Set the version and the flags of a stopped component."""
    name, runtime = action.component, ctx.ports.runtime
    if action.source != action.target:
        await component.select_version(ctx, action.host, name, action.target)
    elif (await wait_for_host(ctx, action.host)).component(name).selected_version != action.target:
        # A crashing container cannot be hashed, so the plan may lack the replaced version.
        install = HostComponent(host=action.host, component=name, version=action.target)
        files = approved_checksums(ctx.plan.binaries, install)
        files = files or await runtime.checksums(action.host, name, action.target)
        release = HostRelease(component=name, version=action.target, files=files)
        async with ctx.effect("switch", f"{action.host}/{name} to {action.target}") as epoch:
            await runtime.switch(action.host, release, epoch)
    host = await wait_for_host(ctx, action.host)
    if name == "kubelet":
        node = ctx.state.node_on(host.name)
        node_name = node.name if node else host.name
        change = UpgradeNode(node=node_name, source=action.source, target=action.target)
        with suppress(Unreachable):  # It edits the host first, and only kubeadm reads the Node.
            await nodes.run_kubeadm(ctx, host.name, change)
        return
    edit = partial(flags.with_emulation, minor=action.emulate)
    if name == "etcd":
        members, installed = ctx.state.members, host.component(name)
        edit = partial(etcd_flags.next_start, action.target, members, etcd=installed)
    await component.set_flags(ctx, host, name, edit)


async def _start(action: RepairComponent, ctx: Context) -> None:
    """Configure and start a stopped component. Raise `WaitTimeout` unless it becomes healthy."""
    name = action.component
    await _configure(action, ctx)
    host = await wait_for_host(ctx, action.host)
    voting = name == "kubelet" and health.works(ctx.state, host.name, "etcd")
    await component.start(ctx, host.name, name)
    if name == "kubelet":
        await component.wait_for_stable_kubelet(ctx, host, ctx.timeouts.node_ready)
        if voting:  # The new kubelet restarts this member, so the next host must wait for it.
            await static_pods.rejoin(ctx, host.name, ["etcd"])
        return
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
