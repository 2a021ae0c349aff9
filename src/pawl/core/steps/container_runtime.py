"""Upgrade containerd on a drained node whose control plane components are stopped.

pawl stops the kubelet, then the remaining containers (DaemonSets and other static pods), then
containerd. No container therefore runs under the shim of another version. The caller starts the
kubelet again. The kubelet starts only after the CRI plugin of the new containerd has loaded.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from pawl.core.engine.context import HOSTS_ONLY, Context
from pawl.core.engine.gate import Check
from pawl.core.model.actions.container_runtime import UpgradeContainerd
from pawl.core.model.binaries import HostComponent
from pawl.core.model.errors import ArtifactError, StepFailed, Temporary
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.rules.health import API_SERVER
from pawl.core.steps import component, staging, static_pods
from pawl.core.steps.control_plane_checks import SERVING
from pawl.core.steps.reachability import wait_for_host
from pawl.core.steps.startup_failure import StartFailed

VERIFIED = "containerd"
"""The milestone whose value is the verified new version, or "" while containerd is replaced."""


def is_pending(ctx: Context, change: UpgradeContainerd) -> bool:
    """Return whether the step still has to install or verify the new containerd."""
    verified = ctx.milestone(VERIFIED)
    return change.target != (change.runs(ctx.state) if verified is None else verified)


async def prepare(ctx: Context, change: UpgradeContainerd) -> None:
    """Ensure that both versions are on the host, and that the new one accepts the configuration,
    which may have been edited since staging. Raises `StepFailed`."""
    install = HostComponent(host=change.host, component=CONTAINERD, version=change.target)
    await _upgrade(ctx, change).prepare()
    if errors := await ctx.ports.runtime.flag_errors(change.host, CONTAINERD, change.target, ()):
        raise StepFailed(staging.rejection(install, errors))


async def install(ctx: Context, change: UpgradeContainerd, is_drained: Check) -> None:
    """Stop the kubelet and containerd, and start the new containerd. The kubelet stays stopped.

    Raises:
        StartFailed: The new version could not be installed or does not serve the CRI.
    """
    containerd = _upgrade(ctx, change)
    ctx.reach(VERIFIED, "")
    await _stop_kubelet(ctx, change.host, is_drained)
    while await containerd.needs_stop():
        await containerd.stop(conditions=[is_drained])
    try:
        if not containerd.installed.up:
            await component.select_version(ctx, change.host, CONTAINERD, change.target)
        # A package may have started it already, but only this call checks the CRI plugin.
        await component.start(ctx, change.host, CONTAINERD)
        await containerd.verify_checksum()
    except Temporary:
        raise
    except (StepFailed, ArtifactError) as error:
        raise StartFailed(str(error), CONTAINERD) from error
    ctx.reach(VERIFIED, change.target)


@asynccontextmanager
async def rollback(
    ctx: Context, change: UpgradeContainerd, cause: StartFailed, components: tuple[str, ...]
) -> AsyncIterator[None]:
    """Restore the previous containerd. The `async with` block must return the node to service.

    Args:
        components: The control plane components on the host, which may have been started again.

    Raises:
        RolledBack: The rollback succeeded.
        StepFailed: The rollback failed too.
    """
    containerd = _upgrade(ctx, change)
    async with containerd.rollback(cause):
        ctx.reach(VERIFIED, "")
        # The API server was drained before the upgrade, but a reboot can revert that.
        entry = (await ctx.observe(parts=SERVING)).balancer_member(change.host)
        leaving = [c for c in components if c != API_SERVER or (entry and entry.admin == "ready")]
        await static_pods.leave_service(ctx, change.host, leaving)
        await static_pods.stop_pods(ctx, change.host, components, has_failed=True)
        await _stop_kubelet(ctx, change.host)
        await containerd.restart_previous()
        yield


def unreported_reason(node: Node, state: ClusterState) -> str | None:
    """Return a reason to wait until the node reports the containerd version that its host runs.

    A Node keeps its Ready condition during a short stop, so only this proves that the kubelet has
    connected to the new runtime.
    """
    version = state.installed(node.host or node.name, CONTAINERD).running_version
    if version and node.containerd == version:
        return None
    return f"node {node.name} does not report the running containerd version yet."


def _upgrade(ctx: Context, change: UpgradeContainerd) -> component.Upgrade:
    return component.Upgrade(ctx, change, parts=HOSTS_ONLY, timeout=ctx.timeouts.node_ready)


async def _stop_kubelet(ctx: Context, host: str, *conditions: Check) -> None:
    """Stop the kubelet, so that it starts no containers."""
    kubelet = (await wait_for_host(ctx, host)).component("kubelet")
    if kubelet.state != "down":
        await component.stop_unchanged(ctx, host, kubelet, *conditions)
