"""Pre-pull the container images that kubeadm requires, and update kubeadm's configuration."""

from collections import defaultdict
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial

import anyio

from pawl.core.engine import gate
from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.formats.kubeadm_objects import main_container
from pawl.core.model.actions import (
    MigrateKubeletConfig,
    StageBinaries,
    StageImages,
    SyncKubeadmConfig,
    UpgradeAddOns,
)
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.binaries import HostComponent
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import KubeadmState
from pawl.core.model.facts.images import is_image_name, short_name
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.rollout import ETCD_STAGING
from pawl.core.model.version import Version
from pawl.core.ports.hosts import Kubeadm, KubeadmPart
from pawl.core.rules.kubeadm_migrations import MASTER_TAINT, has_obsolete_master_taint
from pawl.core.steps import component, kubeadm_objects, staging
from pawl.core.steps.executors import performs
from pawl.core.steps.node_checks import is_registered

PARALLEL_HOSTS = 8
"""The number of hosts that pull images at the same time, unless a pool stages more at once."""


@performs(StageImages)
async def stage_images(action: StageImages, ctx: Context) -> str:
    """Pre-pull the container images that the new kubeadm version requires, and pull and verify the
    static pod images that the plan uses, except for `_deferred_steps`.

    Static pod images are named by the manifests, not by kubeadm: pawl keeps each manifest's
    registry, and installs the etcd release of the plan.
    """
    static_pods: dict[str, list[HostComponent]] = defaultdict(list)
    deferred = _deferred_steps(ctx)
    for step in (s.action for s in ctx.plan.steps if s.id not in deferred):
        if (
            isinstance(step, StageBinaries)
            and ctx.ports.runtime.delivery(step.component) == "image"
        ):
            static_pods[step.host] += step.installs(ctx.state)
    parallel = max([PARALLEL_HOSTS, *(s.staging.limit for s in ctx.plan.steps if s.staging)])
    etcd_limit = anyio.Semaphore(ETCD_STAGING.limit)
    hosts, skipped = set(static_pods), set[str]()

    def limit_for(host: str) -> AbstractAsyncContextManager[object]:
        return etcd_limit if ctx.state.member(host) else nullcontext()

    async def stage_in_order(installs: list[HostComponent]) -> None:
        async with limit_for(installs[0].host):
            for install in installs:
                await staging.stage(ctx, install)

    async def pull(host: str, images: list[str]) -> None:
        async with limit_for(host):
            try:
                for image in images:
                    await require_kubeadm(ctx).pull_image(host, image)
            except Unreachable:
                if ctx.state.api_server(host) is not None:
                    raise
                skipped.add(host)  # If the worker returns, its kubelet pulls the images.

    async def stage_add_ons() -> None:
        # kubeadm is part of the kubelet's release.
        kubelet = HostComponent(host=action.host, component="kubelet", version=action.target)
        await stage_in_order([kubelet])
        images = await _add_on_images(action, ctx)
        hosts.update(images)
        skipped.update({worker.host for worker in ctx.exclusion().unavailable} & images.keys())
        # Hosts that wait for the limit of etcd hosts come last, so that they delay no worker.
        order = sorted(images.keys() - skipped, key=lambda h: (bool(ctx.state.member(h)), h))
        await gather(lambda host: pull(host, images[host]), order, parallel)

    async def stage_static_pods() -> None:
        await gather(stage_in_order, static_pods.values(), parallel)

    await gather(lambda stage: stage(), (stage_add_ons, stage_static_pods))
    staged = counted(len(hosts - skipped), "host")
    note = f" Skipped as unavailable: {abbreviate(sorted(skipped))}." if skipped else ""
    return f"the images for Kubernetes {action.target} are on {staged}.{note}"


async def _add_on_images(action: StageImages, ctx: Context) -> dict[str, list[str]]:
    """Return the images that each host needs for the new kubeadm's add-ons and pod sandboxes."""
    config = await ctx.ports.kube.kubeadm_config()
    images: dict[str, list[str]] = defaultdict(list)
    merged = await _check_objects(ctx, Version.parse(action.target))
    for listed in await require_kubeadm(ctx).list_images(action.host, action.target, config):
        image = merged.get(short_name(listed), listed)
        for host in action.hosts.get(short_name(listed), ()):
            images[host].append(image)
    return images


async def _check_objects(ctx: Context, version: Version) -> dict[str, str]:
    """Compare the changes to kubeadm's objects up to `version` with the plan, and return each
    add-on's new image, which may be in the operator's own repository."""
    steps = [
        step
        for step in ctx.plan.steps
        if isinstance(step.action, SyncKubeadmConfig | UpgradeAddOns)
        if not step.action.target or Version.parse(step.action.target) <= version
    ]
    if is_superseded(ctx, str(version), ctx.state.kubeadm or KubeadmState()):
        return {}
    updates = await kubeadm_objects.preview(ctx, steps)
    kubeadm_objects.require_announced(ctx, updates)
    images = {
        name: main_container(update.after[workload], name)["image"]
        for update in updates
        for workload, name in KUBEADM_ADD_ONS.items()
        if workload in update.after and update.version == str(version)
    }
    return {name: image for name, image in images.items() if is_image_name(image)}


def _deferred_steps(ctx: Context) -> set[str]:
    """Return the IDs of the steps that stage a controller before the first point of no return.
    The first restart does not need these images, and a missing one still allows a rollback."""
    found: set[str] = set()
    for step in ctx.plan.steps:
        if step.is_finalization:
            return found
        if isinstance(step.action, StageBinaries) and step.action.component in CONTROLLERS:
            found.add(step.id)
    return set()


@performs(SyncKubeadmConfig)
async def sync_kubeadm_config(action: SyncKubeadmConfig, ctx: Context) -> str:
    """Bring kubeadm's cluster-wide state to the planned release, and record pawl's flags."""
    config = await ctx.ports.kube.kubeadm_state()
    if not config.exists:
        return "the cluster has no kubeadm-config."
    flags = await _add_flags(ctx, action.flags) if action.flags else []
    if not action.target or is_superseded(ctx, action.target, config):
        result = f"now contains {', '.join(flags)}" if flags else "needs no change"
        return f"kubeadm-config {result}."
    target = Version.parse(action.target)
    lower = bool(config.version) and Version.parse(config.version) > target
    if action.host and not lower:
        await staging.ensure_staged(ctx, *action.installs(ctx.state))
        await kubeadm_objects.restore_overwritten(ctx, ctx.step, config.version)
        updates = await kubeadm_objects.preview(ctx, [ctx.step])
        await run_upgrade(ctx, action.host, "apply", action.target, *updates)
        for update in updates:
            for change in await require_kubeadm(ctx).differences(update):
                ctx.report_change(change)
    elif lower or not ctx.plan.is_rollback:
        updates = await kubeadm_objects.preview(ctx, [ctx.step])
        if not lower:  # No step has staged kubeadm and compared its changes with the plan.
            kubeadm_objects.require_announced(ctx, updates)
        for update in updates:
            async with ctx.effect("update-kubeadm-config", action.target, on_host=False):
                await require_kubeadm(ctx).write(update)
    await _set_version(ctx, action.target, lower=lower)
    return f"kubeadm-config specifies Kubernetes {action.target}."


@performs(MigrateKubeletConfig)
async def migrate_kubelet_config(action: MigrateKubeletConfig, ctx: Context) -> str:
    if not is_superseded(ctx, action.target, await ctx.ports.kube.kubeadm_state()):
        await staging.ensure_staged(ctx, *action.installs(ctx.state))
        await run_upgrade(ctx, action.host, "node", action.target)
    return f"the kubelet configuration on {action.host} is up to date."


def is_superseded(ctx: Context, version: str, config: KubeadmState) -> bool:
    """Return whether kubeadm-config shows that a later hop of the plan has already run. A run that
    has lost its journal must then not repeat the changes of `version`."""
    return any(
        isinstance(step.action, SyncKubeadmConfig)
        and step.action.is_upgrade
        and step.action.target == config.version
        and Version.parse(config.version) > Version.parse(version)
        for step in ctx.plan.steps
    )


async def run_upgrade(
    ctx: Context, host: str, part: KubeadmPart, version: str, update: ObjectUpdate | None = None
) -> None:
    """Write the cluster's configuration ("apply") or a host's kubelet files ("node"), as the
    kubeadm that is staged on the host renders them. Nothing restarts."""
    kubeadm = require_kubeadm(ctx)
    release = component.approved_release(ctx, host, "kubelet", version)
    # The plan also knows the node's name while the API is unavailable.
    names = (name for name, (on, _, _) in ctx.plan.source.placement.items() if on == host)
    node = ctx.step.action.node or next(names, host)
    target, conditions = f"{host} {part} {version}", [partial(is_registered, ctx, node)]
    async with gate.destructive(
        ctx, "kubeadm-upgrade", target, conditions, on_host=False
    ) as permit:
        await kubeadm.upgrade(host, part, release, permit.epoch, update)
    if has_obsolete_master_taint(ctx.state.node(node), version):
        async with ctx.effect("remove-master-taint", node, on_host=False):
            await ctx.ports.kube.untaint(node, MASTER_TAINT)


def require_kubeadm(ctx: Context) -> Kubeadm:
    if ctx.ports.kubeadm is None:
        raise StepFailed("`layout.kind` is no longer kubeadm. Create a new plan with `pawl plan`.")
    return ctx.ports.kubeadm


async def _set_version(ctx: Context, version: str, *, lower: bool = False) -> None:
    async with ctx.effect("update-kubeadm-config", version, on_host=False):
        await ctx.ports.kube.set_kubeadm_version(version, lower=lower)


async def _add_flags(ctx: Context, planned: tuple[str, ...]) -> list[str]:
    """Add the planned flags that every API server uses to kubeadm-config, and return them."""
    hosts = [server.host for server in ctx.state.api_servers]
    state = await ctx.observe(*hosts)
    in_use = [state.installed(host, "kube-apiserver").flags for host in hosts]
    flags = [flag for flag in planned if in_use and all(flag in each for each in in_use)]
    if flags:
        async with ctx.effect("update-kubeadm-config", " ".join(flags), on_host=False):
            await ctx.ports.kube.add_kubeadm_flags(flags)
    return flags
