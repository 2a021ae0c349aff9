"""Nodes: in place, or a new machine for each old one.

pawl's cordon carries the run's name, so that it is known whose it is; somebody else's is neither
taken over nor lifted. A node that could not be drained gets its cordon back before the step fails.
"""

from __future__ import annotations

from functools import partial

from pawl.drain.drain import Stalled, accepted_bare, drain
from pawl.engine import own_marks
from pawl.engine.context import Context, Interrupted
from pawl.model.actions import AddNode, CloseNodes, OpenNodes, RetireNode, SwapNode
from pawl.model.binaries import checksums_for
from pawl.model.errors import ArtifactError, StepFailed, Temporary, Unreachable
from pawl.model.facts import marks
from pawl.model.facts.cluster import ClusterState, Node
from pawl.model.plural import counted
from pawl.model.settings.layout import WORKER
from pawl.ports.machines import Image
from pawl.ports.watch import Change, WatchedVolume
from pawl.rules.kubeadm_migrations import MASTER_TAINT, has_obsolete_master_taint
from pawl.steps import component, kubelet_restart, programs, startup
from pawl.steps.daemonsets import daemons_ready
from pawl.steps.etcd_replace import claim, provider
from pawl.steps.executors import performs
from pawl.steps.node_marks import NODES, nodes_now
from pawl.steps.reachability import reachable


class LeftBehind(Exception):
    """The node cannot be drained, stays closed, and the rest goes on without it."""

    def note(self, name: str) -> str:
        return f"node {name} stays behind, closed: {self}"


def node_at(name: str, version: str, state: ClusterState) -> str:
    node = state.node(name)
    if node is None:
        return f"node {name} is not registered yet."
    if node.kubelet != version:
        return f"node {name} reports kubelet {node.kubelet}, not {version}."
    return "" if node.ready else f"node {name} is not Ready yet."


def kubelet_runs(name: str, version: str, state: ClusterState) -> bool | None:
    """Return True if the node reports this version, else None.

    The node object keeps the last report, so an old version may only mean "not reported yet".
    """
    node = state.node(name)
    return True if node is not None and node.kubelet == version else None


def host_of(node: Node | None, name: str) -> str:
    return (node.host if node else "") or name


@performs(SwapNode)
async def swap_node(action: SwapNode, ctx: Context) -> str:
    name = action.node
    node = (await nodes_now(ctx)).node(name)
    if node is None:
        raise StepFailed(f"node {name} is gone from the cluster: make a new plan.")
    host = host_of(node, name)
    found = await reachable(ctx, host)
    ends_first = action.ends_first(ctx.state)
    if _still_old(ctx, action, found.of("kubelet").chosen, host):
        try:
            if action.drain:
                await startup.require_restartable(ctx, host)
                await empty(ctx, name, leaving=False)
        except LeftBehind as left:
            return left.note(name)

    async def leave() -> None:
        # Where pawl has ended the API server, an earlier attempt has run kubeadm already.
        if not ctx.state.installed(host, "kube-apiserver").by_pawl:
            await configure(ctx, host, action)  # kubeadm asks the API through the balancer
        await kubelet_restart.leave(ctx, host, action)
        await kubelet_restart.end_pods(ctx, host, ends_first)

    try:
        await component.perform(
            ctx,
            component.Swap(
                host=host,
                component="kubelet",
                source=action.source,
                target=action.target,
                runs=partial(kubelet_runs, name, action.target),
                healthy=partial(node_at, name, action.target),
                healthy_before=partial(node_at, name, action.source),
                parts=NODES | kubelet_restart.PARTS if action.restarts else NODES,
                seconds=ctx.timeouts.node_ready,
                leave=leave,
                started=partial(kubelet_restart.start_pods, ctx, host, ends_first),
                must_run=kubelet_restart.must_run(ctx, host, action.restarts)
                if action.restarts
                else None,
            ),
        )
    except component.WentBack:
        await kubelet_restart.settled(ctx, host, action)
        await give_back(ctx, name)
        raise
    except (StepFailed, ArtifactError, Interrupted) as error:
        await uncordon_after_failure(ctx, host, action, error)
        raise
    await kubelet_restart.settled(ctx, host, action)
    await give_back(ctx, name)
    pods = counted(ctx.pods_moved(), "pod", "were")
    return f"node {name} runs kubelet {action.target}; {pods} moved for it."


def is_unchanged(action: SwapNode, state: ClusterState) -> bool:
    """Return whether the node still runs its old kubelet and all of its static pods."""
    host = action.on(state)
    kubelet = state.installed(host, "kubelet")
    # A kubelet in a crash loop is "starting", which `up` would accept.
    running = kubelet.state == "up" and all(state.installed(host, n).up for n in action.restarts)
    return running and kubelet.runs != action.target


async def uncordon_after_failure(
    ctx: Context, host: str, action: SwapNode, error: Exception
) -> None:
    """Uncordon the node of a failed step if its old kubelet is still running.

    The node stays cordoned if the step will be retried, or if the new kubelet has started but has
    not been verified.
    """
    before_stop = isinstance(error, component.Untouched | Interrupted)
    failed = is_unchanged(action, ctx.state) and not isinstance(error, Temporary)
    if failed or (before_stop and ctx.state.installed(host, "kubelet").up):
        await give_back(ctx, action.node)


async def configure(ctx: Context, host: str, action: SwapNode) -> None:
    """Run kubeadm's configuration phases on the host, and uncordon the node if they fail.

    No manifest changes, so nothing restarts. kubeadm rejects a `kubernetesVersion` that is more
    than one minor behind its own (`NormalizeKubernetesVersion`), and a plan does not run kubeadm
    for every minor. So kubeadm-config is updated first.
    """
    kubeadm = ctx.tools.kubeadm
    if kubeadm is None or not action.kubeadm:
        return
    release = component.release(ctx, host, "kubelet", action.target)
    try:
        target = f"{host} {action.kubeadm} {action.target}"
        async with ctx.effect("kubeadm-upgrade", target) as epoch:
            await ctx.tools.kube.tell_kubeadm(action.target)
            await kubeadm.upgrade(host, action.kubeadm, release, epoch)
        if has_obsolete_master_taint(ctx.state.node(action.node), action.target):
            async with ctx.effect("remove-master-taint", action.node, on_host=False):
                await ctx.tools.kube.untaint(action.node, MASTER_TAINT)
    except (Temporary, Unreachable):
        raise  # it is tried again
    except StepFailed:
        await give_back(ctx, action.node)
        raise


def _still_old(ctx: Context, action: SwapNode, linked: str | None, host: str) -> bool:
    """Return whether the kubelet still runs the old binary, so that pods must leave first."""
    found = ctx.state.host(host)
    up = found is not None and found.of("kubelet").up
    return linked != action.target and up


async def empty(ctx: Context, name: str, *, leaving: bool, needed: bool = False) -> None:
    """Cordon and drain; on failure or interruption the cordon is given back. `leaving`: its machine
    goes afterwards, so load balancers are told first, and have the drain's time to notice. A node
    that stalls is left behind, closed, where the policy has room for one more and it is not
    `needed`; else the run pauses.
    """
    await cordon(ctx, name)
    try:
        if leaving:
            await _tell_load_balancers(ctx, name)
        await drain(ctx, name, comes_back=not leaving)
    except Stalled as stalled:
        if not needed and ctx.quarantine(name, str(stalled)):
            await _return_to_load_balancers(ctx, name)
            raise LeftBehind(str(stalled)) from stalled
        ctx.pause(str(stalled), by="pawl")
        await give_back(ctx, name)
        raise Interrupted(str(stalled)) from stalled
    except (Temporary, Unreachable):
        raise  # it goes on from where it stands
    except (StepFailed, Interrupted):
        await give_back(ctx, name)
        raise


async def cordon(ctx: Context, name: str) -> None:
    node = (await nodes_now(ctx)).node(name)
    if node is not None and node.unschedulable:
        return  # ours from before, or somebody else's: closed to new pods either way
    async with ctx.effect("cordon", name, on_host=False):
        await ctx.tools.kube.cordon(name, ctx.owner)


async def _tell_load_balancers(ctx: Context, name: str) -> None:
    node = (await nodes_now(ctx)).node(name)
    if node is not None and not any(t.key == marks.LEAVING.key for t in node.taints):
        async with ctx.effect("leave-load-balancers", name, on_host=False):
            await ctx.tools.kube.taint(name, marks.LEAVING)


async def _return_to_load_balancers(ctx: Context, name: str) -> None:
    node = (await nodes_now(ctx)).node(name)
    if node is not None and marks.leaving(node):
        async with ctx.effect("return-to-load-balancers", name, on_host=False):
            await ctx.tools.kube.untaint(name, marks.LEAVING)


async def give_back(ctx: Context, name: str) -> None:
    await _return_to_load_balancers(ctx, name)
    node = (await nodes_now(ctx)).node(name)
    if node is not None and marks.ours(node):
        async with ctx.effect("uncordon", name, on_host=False):
            await ctx.tools.kube.uncordon(name, node.cordoned_by)


@performs(AddNode)
async def add_node(action: AddNode, ctx: Context) -> str:
    machines = provider(ctx)
    if not any(m.name == action.machine and m.running for m in await machines.list()):
        async with ctx.effect("add-machine", action.machine, on_host=False) as epoch:
            image = Image(
                versions={"kubernetes": action.target},
                checksums=checksums_for(ctx.plan.binaries, action.machine, action.target, WORKER),
                epoch=epoch,
                replaces=action.predecessor_id(ctx.state),
            )
            await machines.add(action.machine, "worker", action.pool, image)
    await claim(ctx, action.machine)
    ready = partial(node_at, action.machine, action.target)
    await ctx.until(ready, seconds=ctx.timeouts.node_ready, safe=True, parts=NODES)
    await programs.from_image(ctx, action)
    lacking = await daemons_ready(ctx, action.machine)
    silent = await _proxied(ctx, action.machine)
    await ctx.until(ready, seconds=ctx.timeouts.node_ready, safe=True, parts=NODES)  # and still
    return f"node {action.machine} is Ready at {action.target}{silent}{lacking}."


async def _proxied(ctx: Context, host: str) -> str:
    """Wait until kube-proxy on a new machine answers health checks.

    Until then no Service can be reached from there. Return what to say if it does not answer in
    time. A kube-proxy that runs as a pod is not asked.
    """
    seconds, port = ctx.timeouts.kube_proxy_ready, ctx.tools.config.layout.kube_proxy_health_port
    if not seconds or not any(n.kube_proxy for n in ctx.state.nodes if n.host != host):
        return ""

    async def why() -> str:
        silent = await ctx.tools.hosts.listens(host, port) is False
        return f"kube-proxy on {host} does not answer health checks yet." if silent else ""

    if await ctx.asked(why, seconds):
        return f"; its kube-proxy opened no port {port} within {seconds:.0f} s"
    return ""


@performs(CloseNodes)
async def close_nodes(action: CloseNodes, ctx: Context) -> str:
    state = await nodes_now(ctx)
    for name in action.nodes:
        node = state.node(name)
        if node is not None and not marks.closed(node):
            async with ctx.effect("taint", name, on_host=False):
                await ctx.tools.kube.taint(name, marks.CLOSED)
    return f"{counted(len(action.nodes), 'old node', 'take')} no new pods."


async def reopen(ctx: Context, node: Node) -> bool:
    """Take off what closes the node to new pods; return whether there was anything."""
    closes = [t for t in node.taints if t.key == marks.CLOSED.key]
    for taint in closes:
        async with ctx.effect("untaint", node.name, on_host=False):
            await ctx.tools.kube.untaint(node.name, taint)
    return bool(closes)


@performs(OpenNodes)
async def open_nodes(action: OpenNodes, ctx: Context) -> str:
    state = await nodes_now(ctx)
    for name in action.nodes:
        if node := state.node(name):
            await reopen(ctx, node)
        await give_back(ctx, name)
    return f"{counted(len(action.nodes), 'node', 'take')} pods again."


@performs(RetireNode)
async def retire_node(action: RetireNode, ctx: Context) -> str:
    name = action.node
    machines = provider(ctx)
    node = (await nodes_now(ctx)).node(name)
    if node is not None:
        if node.ready:
            try:
                await empty(ctx, name, leaving=True)
            except LeftBehind as left:
                return left.note(name)
        else:
            await _not_lost(ctx, name)
        await _detached(ctx, name)
        async with ctx.effect("delete-node", name, on_host=False):
            await ctx.tools.kube.delete_node(name)
    if any(m.name == action.machine for m in await machines.list()):
        async with ctx.effect("remove-machine", action.machine, on_host=False):
            await machines.remove(action.machine)
    pods = counted(ctx.pods_moved(), "pod")
    return f"node {name} is gone; {pods} moved from it."


async def _not_lost(ctx: Context, name: str) -> None:
    """Fail if a node that is not Ready still has pods, because they may run unseen. Pods without a
    controller may go with it where a person has accepted that."""
    there = [own_marks.seen(ctx, p) for p in await ctx.tools.kube.pods_on(name)]
    moving = [
        p
        for p in there
        if not (p.stays_on_node or p.released) and (p.owner or not accepted_bare(p, ctx))
    ]
    if moving:
        raise StepFailed(
            f"node {name} is not Ready and still has {counted(len(moving), 'pod')}, which may "
            "run on "
            "unseen: bring it back or delete it by hand, then: pawl resume."
        )


async def _detached(ctx: Context, name: str) -> None:
    """Wait until no volume is attached to the node.

    A machine that is removed earlier blocks its volumes for every other node, for six minutes or
    forever.
    """

    def about(change: Change) -> bool:
        item = getattr(change, "item", None)
        return item is None or (isinstance(item, WatchedVolume) and item.node == name)

    await ctx.drains.begin()
    most = ctx.timeouts.volume_detach
    deadline = ctx.now() + most
    with ctx.drains.cache.subscribe(about) as subscription:
        while True:
            subscription.clear()
            count = await ctx.tools.kube.volumes_attached(name)
            if not count:
                return
            ctx.safe_point()
            ctx.waiting(f"{counted(count, 'volume', 'are')} still attached to {name}.")
            if ctx.now() >= deadline:
                raise StepFailed(
                    f"{counted(count, 'volume', 'are')} still attached to {name} after "
                    f"{most:.0f} s: "
                    "look at their VolumeAttachments; the machine is kept. Then: pawl resume."
                )
            await subscription.wait(deadline - ctx.now())
