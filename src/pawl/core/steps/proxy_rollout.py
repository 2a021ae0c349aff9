"""Speed up the rolling update of kube-proxy by deleting its old pods in batches.

The DaemonSet's maxUnavailable stays unchanged, because it ignores pools and zones and would outlast
a killed process. The controller keeps replacing one pod at a time, which counts against each limit.
"""

from collections.abc import Mapping
from contextlib import suppress

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import Temporary
from pawl.core.model.plural import abbreviate
from pawl.core.steps.pod_network import require_pod_network

SUSPENDED = "; pawl starts no batch while more than one pod is unavailable"


async def replace_batch(
    ctx: Context, limits: Mapping[str, int], attempted: dict[str, set[str]]
) -> None:
    """Delete the next old pods of each pool in `limits`, once the previous batch is available.

    `attempted` collects the nodes of earlier batches, for each pool whose canaries have passed.
    """

    async def is_available() -> Verdict:
        found = await ctx.ports.add_ons.proxy_pods()
        return HOLDS if found else Violated("several kube-proxy pods are unavailable.")

    pods, batch = await ctx.ports.add_ons.proxy_pods(), dict[str, str]()
    for pool, limit in limits.items():
        nodes = [n for n in ctx.state.nodes if n.name in pods and ctx.state.pool_of(n) == pool]
        new = [n.name for n in nodes if pods[n.name] is None]
        old = [n for n in nodes if pods[n.name] and n.name not in attempted.get(pool, ())]
        if len(new) < 2 or not old:  # One new pod may not have reached minReadySeconds yet.
            continue
        if pool not in attempted:
            await require_pod_network(ctx, among=new)
            attempted[pool] = set()
            return  # The list of pods is now outdated.
        zone = min(n.zone for n in old)
        names = [n.name for n in old if n.zone == zone]
        batch |= dict.fromkeys(names[: min(len(new), limit) - 1], pool)
    if not batch:
        return
    target = abbreviate(list(batch))
    with suppress(Temporary):  # The next poll tries again, without repeating kubeadm.
        async with gate.destructive(ctx, "replace-proxies", target, [is_available], on_host=False):
            await ctx.ports.add_ons.delete_proxy_pods([pod for n in batch if (pod := pods[n])])
        for node, pool in batch.items():
            attempted[pool].add(node)


async def replace_stalled_pod(ctx: Context, dead_nodes: int) -> None:
    """Delete one old pod if all live nodes have an available one. The controller replaces none
    while the pods of dead nodes use up the DaemonSet's maxUnavailable, or with OnDelete."""

    async def is_available() -> Verdict:
        found = await ctx.ports.add_ons.proxy_pods(dead_nodes)
        return HOLDS if found else Violated("a kube-proxy pod is unavailable.")

    pods = await ctx.ports.add_ons.proxy_pods(dead_nodes)
    for node, pod in sorted((node, pod) for node, pod in pods.items() if pod)[:1]:
        with suppress(Temporary):  # The next poll tries again.
            async with gate.destructive(
                ctx, "replace-proxies", node, [is_available], on_host=False
            ):
                await ctx.ports.add_ons.delete_proxy_pods([pod])
