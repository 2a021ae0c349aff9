"""Upgrade a kubeadm control plane node: its kubelet and all static pods in one restart.

This step follows the point of no return, and ends the emulation of the node's API server. kubeadm
only runs its configuration phases; pawl edits the static pod manifests itself.

The static pods stop under the old kubelet and start under the new one, so each restarts only once.
After a crash, the next attempt observes which components are running and which versions are
selected, and continues from there. If the new kubelet or any pod fails to start, the whole node is
rolled back, so that no component is newer than the local API server. An etcd member keeps a new
minor version if it has already raised the cluster version.
"""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from pawl.core.drain.execution.node_markers import NODES
from pawl.core.engine import gate
from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context, Interrupted, WaitTimeout
from pawl.core.model.actions import UpgradeControlPlaneNode
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.actions.control_plane_node import included_members
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.binaries import HostComponent
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts import etcd_flags, flags
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.plural import counted
from pawl.core.rules import drift
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.steps import (
    api_server,
    binaries,
    component,
    etcd_health,
    nodes,
    staging,
    static_pods,
    v2_store,
)
from pawl.core.steps.control_plane_checks import SERVING, serving_blocker
from pawl.core.steps.etcd_links import with_link_sampling
from pawl.core.steps.executors import perform, performs
from pawl.core.steps.node_checks import is_drained
from pawl.core.steps.reachability import wait_for_host


@dataclass(frozen=True)
class PodConfiguration:
    """The versions and flags of the static pods, by component, for their next start."""

    versions: dict[str, str]
    flags: dict[str, component.FlagEditor]


@performs(UpgradeControlPlaneNode)
async def upgrade_control_plane_node(action: UpgradeControlPlaneNode, ctx: Context) -> str:
    """Upgrade a control plane node: drain it, migrate it and remove it from the load balancer,
    then stop, install, start and verify its components, and return it to service."""
    host, pods = action.host, action.restarts
    before = await wait_for_host(ctx, host)
    if _is_in_service(ctx, action):
        # Another tool has restored a manifest, so only its pod needs a restart.
        for change in sorted(drift.reverted(action, ctx.state), key=_start_order):
            await perform(change, ctx)
        before = await wait_for_host(ctx, host)
    new, old = _pod_configurations(ctx, action, before)
    minor_upgrade = next((m for m in included_members(action) if m.is_minor_upgrade), None)
    kubelet = component.Upgrade(
        ctx, action, parts=NODES | static_pods.PARTS, timeout=ctx.timeouts.node_ready
    )

    # kubeadm needs the API, so it runs before anything is stopped.
    unit = before.component("kubelet")
    # After a boot, SSH can be available before the kubelet has started.
    is_pending = not unit.stopped_by_pawl and unit.selected_version != action.target
    is_old = unit.running_version != action.target if unit.up else is_pending
    is_untouched = is_old and all(before.component(name).up for name in pods)

    async def drain_and_stop() -> None:
        if is_untouched or nodes.is_in_maintenance(ctx):
            await nodes.drain_and_maintain(ctx, action, required=True)
            await nodes.run_kubeadm(ctx, host, action)

        while await kubelet.needs_stop() or (
            kubelet.installed.up and _has_old_manifest(ctx, action)
        ):
            upgrades_etcd = minor_upgrade and ctx.state.installed(host, "etcd").up
            await kubelet.prepare(others=("etcd",) if upgrades_etcd else ())
            await _stage_images(ctx, action)
            if minor_upgrade and upgrades_etcd:
                await v2_store.require_empty(ctx, host, minor_upgrade.target)
            if is_untouched:
                await gate.require(ctx, partial(is_drained, ctx, action))
            await _install_kubelet_package(ctx, action)
            await static_pods.leave_service(ctx, host, pods, action.target)
            await static_pods.stop_pods(ctx, host, pods)
            await _write_manifests(ctx, action, new)
            await kubelet.stop()

    await with_link_sampling(ctx.ports.etcd, ctx.state, host, drain_and_stop)
    await kubelet.install()
    servers = [name for name in pods if name not in CONTROLLERS]
    try:
        await kubelet.start()
        if minor_upgrade:  # Verify its data before the API server serves it.
            await static_pods.start_pods(ctx, host, ("etcd",))
            await etcd_health.wait_until_caught_up(ctx, host, can_pause=False)
        await static_pods.start_pods(ctx, host, servers)
        rejoined = await _rejoin_early(ctx, action, servers)
        await static_pods.start_pods(ctx, host, [name for name in pods if name in CONTROLLERS])
        await kubelet.wait_until(partial(_unhealthy_reason, action, action.target))
    except WaitTimeout as cause:
        async with kubelet.rollback(cause):
            await _stage_images(ctx, action)
            await _drain_for_rollback(ctx, host)
            # Even if this rollback fails, no new controller may run with an emulating API server.
            previous = {name: old.versions.get(name, "") for name in CONTROLLERS}
            await static_pods.stop_pods(ctx, host, pods, has_failed=True, restart_versions=previous)
            if minor_upgrade:
                state = await etcd_health.observe_members(ctx)
                if reason := old_binary_blocker(
                    state, minor_upgrade.target, minor_upgrade.source, is_first_start=True
                ):
                    ctx.waiting(f"etcd on {host} is not rolled back: {reason}")
                    del old.versions["etcd"], old.flags["etcd"]
            await _write_manifests(ctx, action, old)
            await kubelet.restart_previous()
            await static_pods.start_pods(ctx, host, pods)
            await kubelet.wait_until(partial(_unhealthy_reason, action, action.source))
            await static_pods.rejoin(ctx, host, pods, times=1)
    await kubelet.verify_checksum()
    await wait_for_host(ctx, host)
    if _has_old_manifest(ctx, action):
        raise Temporary(f"a static pod on {host} started with its old manifest.", delay=1.0)

    unverified = [i for i in action.installs(ctx.state) if i.component not in rejoined]
    await gather(partial(binaries.require_approved, ctx), unverified)
    await static_pods.rejoin(ctx, host, [name for name in pods if name not in rejoined], times=1)
    await nodes.return_to_service(ctx, action)
    moved = counted(ctx.pods_moved(), "pod", "were")
    return (
        f"the control plane components and the kubelet on {action.node} run {action.target}; "
        f"{moved} moved."
    )


def _is_in_service(ctx: Context, action: UpgradeControlPlaneNode) -> bool:
    """Return whether the node has the new kubelet, runs all its static pods and is not drained."""
    installed, node = partial(ctx.state.installed, action.host), ctx.state.node(action.node)
    return (
        node is not None
        and not node.cordoned_by
        and node.kubelet == installed("kubelet").selected_version == action.target
        and all(installed(name).up for name in ("kubelet", *action.restarts))
    )


def _start_order(change: ComponentAction) -> int:
    return ("etcd", api_server.COMPONENT, *CONTROLLERS).index(change.component)


async def _rejoin_early(
    ctx: Context, action: UpgradeControlPlaneNode, servers: list[str]
) -> list[str]:
    """Verify the pods in `servers`, and return a drained API server to the load balancer.

    Returns:
        The verified pods, or none after an error. The controllers must start in any case, so the
        caller repeats the checks afterward.
    """
    entry = ctx.state.balancer_member(action.host)
    if entry and entry.admin != "ready" and not _has_old_manifest(ctx, action):
        with suppress(StepFailed, Unreachable, Interrupted):
            installs = [i for i in action.installs(ctx.state) if i.component in servers]
            await gather(partial(binaries.require_approved, ctx), installs)
            await static_pods.rejoin(ctx, action.host, servers, times=1)
            return servers
    return []


async def _drain_for_rollback(ctx: Context, host: str) -> None:
    """Drain an API server that has already rejoined. A failure does not prevent the rollback."""
    if ctx.ports.balancer and ctx.state.is_serving(host):
        with suppress(StepFailed, Unreachable, Interrupted):
            await api_server.leave_balancer(ctx, host)


def _pod_configurations(
    ctx: Context, action: UpgradeControlPlaneNode, host: Host
) -> tuple[PodConfiguration, PodConfiguration]:
    """Return the configuration of the static pods for the upgrade, and for its rollback."""
    etcd = host.component("etcd")
    targets = {change.component: change.target for change in action.changes}
    sources = {change.component: change.source for change in action.changes}
    etcd_source = sources.get("etcd") or etcd.version
    etcd_target = targets.get("etcd", etcd.version)
    emulated = api_server.previous_emulation_of(ctx, host)
    new = PodConfiguration(
        versions=targets,
        flags={
            api_server.COMPONENT: partial(flags.with_emulation, minor=""),
            "etcd": partial(etcd_flags.next_start, etcd_target, ctx.state.members, etcd=etcd),
        },
    )
    old = PodConfiguration(
        versions=sources,
        flags={
            api_server.COMPONENT: partial(flags.with_emulation, minor=emulated),
            "etcd": partial(etcd_flags.for_rollback, etcd_source, etcd.flags),
        },
    )
    return new, old


def _has_old_manifest(ctx: Context, action: UpgradeControlPlaneNode) -> bool:
    """Return whether a manifest still has its old version or emulation. A reboot can start the new
    kubelet before pawl has written the manifests."""
    installed = partial(ctx.state.installed, action.host)
    return bool(flags.emulated_minor(installed(api_server.COMPONENT).flags)) or any(
        installed(change.component).selected_version != change.target for change in action.changes
    )


async def _stage_images(ctx: Context, action: UpgradeControlPlaneNode) -> None:
    """Ensure that the old and new images of the static pods are on the host."""
    installs = [
        HostComponent(host=action.host, component=change.component, version=version)
        for change in action.changes
        for version in sorted({change.source, change.target} - {""})
    ]
    staged = await gather(partial(binaries.is_staged, ctx), installs)
    for install, is_staged in zip(installs, staged, strict=True):
        if not is_staged:
            await staging.ensure_staged(ctx, install)


async def _install_kubelet_package(ctx: Context, action: UpgradeControlPlaneNode) -> None:
    """Install the new kubelet while the old one and the API server still run.

    Any kubelet restart would then restart the pods, so the other hosts must be healthy first.
    """

    async def blocker() -> str | None:
        if "etcd" in action.restarts and (
            reason := await etcd_health.peer_blocker(ctx, action.host)
        ):
            return reason
        return serving_blocker(action.host, await ctx.observe(parts=SERVING))

    if (await wait_for_host(ctx, action.host)).component(
        "kubelet"
    ).selected_version != action.target:
        if ctx.state.installed(action.host, api_server.COMPONENT).up:
            await api_server.wait_in_service(ctx, action.host, blocker, ctx.policy.recovery_timeout)
        await component.select_version(
            ctx, action.host, "kubelet", action.target, running_kubelet=action.source
        )


async def _write_manifests(
    ctx: Context, action: UpgradeControlPlaneNode, configuration: PodConfiguration
) -> None:
    """Set the image and flags of each stopped static pod."""
    host = await wait_for_host(ctx, action.host)
    for name in action.restarts:
        version = configuration.versions.get(name)
        if version and host.component(name).selected_version != version:
            await component.select_version(ctx, action.host, name, version)
        if name in configuration.flags:
            await component.set_flags(ctx, host, name, configuration.flags[name])


def _unhealthy_reason(
    action: UpgradeControlPlaneNode, version: str, state: ClusterState
) -> str | None:
    """Return why the node is not Ready at this kubelet version with healthy static pods, or
    None."""
    return nodes.node_unready_reason(action.node, version, state) or static_pods.unhealthy_reason(
        action.host, action.restarts, state
    )
