"""Pre-pull the container images that kubeadm requires, and keep the kubeadm-config ConfigMap in
sync with the static pod manifests."""

from __future__ import annotations

from collections import defaultdict

import anyio

from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.model.actions import (
    RevertKubeadmConfig,
    StageBinaries,
    StageImages,
    UpdateKubeadmConfig,
)
from pawl.core.model.binaries import HostComponent
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.images import short_name
from pawl.core.model.plural import abbreviate, counted
from pawl.core.steps import staging
from pawl.core.steps.executors import performs

PARALLEL_HOSTS = 8
"""The maximum number of hosts that pull images at the same time, to limit the load on the
registry."""


@performs(StageImages)
async def stage_images(action: StageImages, ctx: Context) -> str:
    """Pre-pull the container images that the new kubeadm version requires, and pull and verify all
    static pod images that the plan uses.

    Static pod images are named by the manifests, not by kubeadm: pawl keeps each manifest's
    registry, and installs the etcd release of the plan.
    """
    kubeadm = ctx.ports.kubeadm
    if kubeadm is None:
        raise StepFailed("`layout.kind` is no longer kubeadm. Create a new plan with `pawl plan`.")
    static_pods: dict[str, list[HostComponent]] = defaultdict(list)
    for step in (s.action for s in ctx.plan.steps):
        if (
            isinstance(step, StageBinaries)
            and ctx.ports.runtime.delivery(step.component) == "image"
        ):
            static_pods[step.host] += step.installs(ctx.state)
    limit = anyio.Semaphore(PARALLEL_HOSTS)

    async def stage_in_order(installs: list[HostComponent]) -> None:
        async with limit:
            for install in installs:
                await staging.stage(ctx, install)

    # kubeadm is part of the kubelet's release.
    kubelet = HostComponent(host=action.host, component="kubelet", version=action.target)
    await gather(stage_in_order, [[kubelet], *static_pods.values()])
    config = await ctx.ports.kube.kubeadm_config()
    images: dict[str, list[str]] = defaultdict(list)
    for image in await kubeadm.list_images(action.host, action.target, config):
        for host in action.hosts.get(short_name(image), ()):
            images[host].append(image)
    skipped = {worker.host for worker in ctx.exclusion().unavailable} & images.keys()

    async def pull(host: str) -> None:
        async with limit:
            try:
                for image in images[host]:
                    await kubeadm.pull_image(host, image)
            except Unreachable:
                if ctx.state.api_server(host) is not None:
                    raise
                skipped.add(host)  # If the worker returns, its kubelet pulls the images.

    hosts = {*images, *static_pods}
    await gather(pull, sorted(hosts - skipped))
    staged = counted(len(hosts - skipped), "host")
    note = f" Skipped as unavailable: {abbreviate(sorted(skipped))}." if skipped else ""
    return f"the images for Kubernetes {action.target} are on {staged}.{note}"


@performs(UpdateKubeadmConfig)
async def update_kubeadm_config(action: UpdateKubeadmConfig, ctx: Context) -> str:
    """Add the planned API server flags to the kubeadm-config ConfigMap. A flag is added only if
    every API server's manifest already contains it."""
    hosts = [server.host for server in ctx.state.api_servers]
    state = await ctx.observe(*hosts)
    in_use = [state.installed(host, "kube-apiserver").flags for host in hosts]
    flags = [flag for flag in action.flags if in_use and all(flag in each for each in in_use)]
    if not flags or not await ctx.ports.kube.kubeadm_config():
        return "kubeadm-config needs no change."
    async with ctx.effect("update-kubeadm-config", " ".join(flags), on_host=False):
        await ctx.ports.kube.add_kubeadm_flags(flags)
    return f"kubeadm-config now contains {', '.join(flags)}."


@performs(RevertKubeadmConfig)
async def revert_kubeadm_config(action: RevertKubeadmConfig, ctx: Context) -> str:
    async with ctx.effect("update-kubeadm-config", action.version, on_host=False):
        await ctx.ports.kube.set_kubeadm_version(action.version, lower=True)
    return f"kubeadm-config specifies Kubernetes {action.version}."
