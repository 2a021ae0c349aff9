"""Check a node again immediately before pawl restarts or deletes it.

Hours can pass between the preflight checks, the drain and the disruptive action. In that time,
someone can uncordon the node or create a local volume on it.
"""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.drain.execution.node_markers import observe_nodes, pause_if_repeated
from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.engine.context import Context, Interrupted
from pawl.core.formats.workloads.collector import BARE
from pawl.core.model.actions import NodeAction, ReplaceMachine
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.owners import is_custom
from pawl.core.model.plural import abbreviate

DRAINED, OUTDATED = "drained", "outdated"
"""The milestone of a step with maintenance that has drained its node, and its value if the drain
must be repeated."""


class NotDrained(Temporary):
    """The node is no longer cordoned and empty. The next attempt of the step drains it again."""


def is_api_redundant(state: ClusterState) -> bool:
    """Return whether the API stays available while one control plane host is down."""
    return len(state.api_servers) > 1 and len(state.voters) > 2


async def require_drained(ctx: Context, action: NodeAction | ReplaceMachine) -> None:
    """Check that the step's node is still cordoned, and empty if the step drains it.

    The check is skipped if the API is unavailable while pawl has stopped the host's control plane.
    That outage only ends if the step continues.

    Raises:
        NotDrained: The node must be drained again.
        Interrupted: The node was uncordoned for the second time, and the run was paused.
    """
    host = action.on(ctx.state)
    is_stopped = any(
        ctx.state.installed(host, c).stopped_by_pawl for c in ("kube-apiserver", "etcd")
    )
    if not action.node or (is_stopped and not is_api_redundant(ctx.state)):
        return
    try:
        node = (await observe_nodes(ctx)).node(action.node)
        if node is None:
            return
        is_drained = isinstance(action, ReplaceMachine) or action.drain
        pods = await _new_pods(ctx, node.name) if is_drained and node.unschedulable else []
    except Unreachable:
        if is_stopped:
            return
        raise
    if node.unschedulable and not pods:
        return
    if ctx.has_reached(DRAINED):
        ctx.reach(DRAINED, OUTDATED)
    if pods:
        raise NotDrained(f"node {node.name} has new pods since its drain: {abbreviate(pods)}.", 1.0)
    pause_if_repeated(
        ctx,
        (node.name, "cordon"),
        f"Node {node.name} was uncordoned again after its drain. Find out what uncordons it, then "
        "run `pawl run`.",
    )
    raise NotDrained(f"node {node.name} was uncordoned after its drain.", 1.0)


async def _new_pods(ctx: Context, node: str) -> list[str]:
    """Return the pods ("namespace/name") that another drain would remove from a cordoned node.

    That excludes pods that bypass the cordon with a toleration or `nodeName`. An operator's pods
    have no template, so they count as such once they have returned after a repeated drain.
    """
    repeated = ctx.drains.reasserted
    pods = [
        p
        for p in await ctx.ports.kube.pods_on(node)
        if not (p.stays_on_node or p.tolerates_cordon)
        and (node, f"{p.namespace}/{p.owner}") not in repeated
    ]
    if not pods:
        return []
    facts = await ctx.workloads()
    pinned = {c.key for c in facts.controllers if c.pinned and c.kind != BARE}
    returning = {p.uid for p in facts.pods if p.owner in pinned}
    repeated.update(
        (node, f"{p.namespace}/{p.owner}") for p in pods if is_custom(p.owner.partition("/")[0])
    )
    return [f"{p.namespace}/{p.name}" for p in pods if p.uid not in returning]


async def require_no_local_data(ctx: Context, node: str) -> None:
    """Pause the run and raise `Interrupted` if deleting the node's machine would destroy a
    PersistentVolume for which the plan has no waiver."""
    try:
        facts = await ctx.ports.workloads.read_volumes()
    except (StepFailed, Unreachable):
        kinds = ("PersistentVolume", "PersistentVolumeClaim")
        if any(ctx.plan.accepts("PAWL-W000", f"workloads of {kind}") for kind in kinds):
            return
        raise
    if any(v.local and not v.node_terms for v in facts.volumes):
        facts = replace(facts, pods=(await ctx.workloads()).pods)
    for found in local_data_obstacles(facts, [node]):
        if not ctx.plan.accepts(found.code, found.subject, found.uid):
            why = (
                f"{found.code} {found.subject} {found.message} Move the data and delete the "
                "volume, then run `pawl run`. To keep the node, run `pawl runs abort`."
            )
            ctx.pause(why, by="pawl")
            raise Interrupted(why)
