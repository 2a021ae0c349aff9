"""A control plane of kubeadm whose static pods change in the restart that a new kubelet costs them.

    drained -> kubeadm's part -> out of the balancer -> the kubelet's package
    -> controllers, API server, etcd member end -> their manifests change, the kubelet restarts
    -> each starts once -> healthy, back in

The pods end under the old kubelet and start under the new one, each once. Killed anywhere, the next
attempt finds which of them run and what their next start would run, and goes on from there. Where
the new kubelet or a pod does not come up, the machine goes back as a whole: nothing on it is then
newer than the API server beside it.
"""

from __future__ import annotations

from functools import partial

from pawl.engine.concurrent import gather
from pawl.engine.context import Context, Interrupted
from pawl.model.actions import SwapControlPlaneNode
from pawl.model.binaries import Place
from pawl.model.errors import ArtifactError, StepFailed
from pawl.model.facts import etcd_flags, flags
from pawl.model.facts.cluster import ClusterState
from pawl.model.plural import counted
from pawl.steps import (
    api_server,
    component,
    kubelet_restart,
    nodes,
    programs,
    staging,
    startup,
)
from pawl.steps.executors import performs
from pawl.steps.node_marks import NODES
from pawl.steps.reachability import reachable


@performs(SwapControlPlaneNode)
async def swap_control_plane_node(action: SwapControlPlaneNode, ctx: Context) -> str:
    host, name = action.host, action.node
    found = await reachable(ctx, host)
    emulated = api_server.emulated_before(ctx, found)
    etcd, members = found.of("etcd"), ctx.state.members
    etcd_target = next((c.target for c in action.changes if c.component == "etcd"), etcd.version)
    untouched = all(found.of(c).up for c in ("kubelet", *action.restarts))
    if untouched and found.of("kubelet").runs != action.target:
        await startup.require_restartable(ctx, host)
        await nodes.empty(ctx, name, leaving=False, needed=True)
        await nodes.configure(ctx, host, action)  # kubeadm asks the API, so before anything ends

    async def leave() -> None:
        await _lay_images(ctx, action)
        await kubelet_restart.leave(ctx, host, action)
        if (await reachable(ctx, host)).of("kubelet").chosen != action.target:
            # The kubelet that runs goes on until it is stopped: no pod is away while dpkg works.
            await component.switch(ctx, host, "kubelet", action.target)
        await kubelet_restart.end_pods(ctx, host, action.restarts)
        wanted: dict[str, component.Flags] = {
            api_server.COMPONENT: partial(flags.with_emulation, minor=""),
            "etcd": partial(etcd_flags.next_start, etcd_target, members, etcd=etcd),
        }
        await _choose(ctx, action, {c.component: c.target for c in action.changes}, wanted)

    async def goes_back() -> None:
        await _lay_images(ctx, action)
        await kubelet_restart.end_pods(ctx, host, action.restarts)
        wanted: dict[str, component.Flags] = {
            api_server.COMPONENT: partial(flags.with_emulation, minor=emulated),
            "etcd": partial(etcd_flags.as_before, etcd.version, etcd.flags),
        }
        await _choose(ctx, action, {c.component: c.source for c in action.changes}, wanted)

    try:
        await component.perform(
            ctx,
            component.Swap(
                host=host,
                component="kubelet",
                source=action.source,
                target=action.target,
                runs=partial(nodes.kubelet_runs, name, action.target),
                healthy=partial(_whole, action, action.target),
                healthy_before=partial(_whole, action, action.source),
                parts=NODES | kubelet_restart.PARTS,
                seconds=ctx.timeouts.node_ready,
                leave=leave,
                started=partial(kubelet_restart.start_pods, ctx, host, action.restarts),
                goes_back=goes_back,
            ),
        )
    except component.WentBack:
        await kubelet_restart.settled(ctx, host, action, times=1)
        await nodes.give_back(ctx, name)
        raise
    except (StepFailed, ArtifactError, Interrupted) as error:
        await nodes.uncordon_after_failure(ctx, host, action, error)
        raise
    for other in await gather(partial(programs.other, ctx), action.installs(ctx.state)):
        if other:
            raise StepFailed(
                f"{other} Somebody changes files there: find out who, then: pawl resume."
            )
    await kubelet_restart.settled(ctx, host, action, times=1)
    await nodes.give_back(ctx, name)
    pods = counted(ctx.pods_moved(), "pod", "were")
    return f"control plane {name} and its kubelet run {action.target}; {pods} moved."


async def _lay_images(ctx: Context, action: SwapControlPlaneNode) -> None:
    """Put the pods' old and new images on the host while everything there still serves."""
    places = [
        Place(host=action.host, component=change.component, version=version)
        for change in action.changes
        for version in sorted({change.source, change.target} - {""})
    ]
    lie_there = await gather(partial(programs.lie_there, ctx), places)
    for place, there in zip(places, lie_there, strict=True):
        if not there:
            await staging.lay_again(ctx, place)


async def _choose(
    ctx: Context,
    action: SwapControlPlaneNode,
    versions: dict[str, str],
    wanted: dict[str, component.Flags],
) -> None:
    """Choose what the next start of each pod runs, and with which flags."""
    for name in action.restarts:
        found = await reachable(ctx, action.host)
        version = versions.get(name)
        if version and found.of(name).chosen != version:
            await component.switch(ctx, action.host, name, version)
        if name in wanted:
            await component.set_flags(ctx, found, name, wanted[name])


def _whole(action: SwapControlPlaneNode, version: str, state: ClusterState) -> str:
    """Return why the machine is not complete again with a kubelet of this version."""
    return nodes.node_at(action.node, version, state) or kubelet_restart.sick(
        action.host, action.restarts, state
    )
