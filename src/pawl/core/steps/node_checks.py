"""The conditions for restarting or deleting a node.

Hours can pass between the preflight checks, the drain and the disruptive action. In that time,
someone can uncordon the node or create a local volume on it.
"""

from msgspec.structs import replace

from pawl.core.drain.execution.move_checks import is_deletion_waived, unread_workloads
from pawl.core.drain.execution.node_markers import observe_node, pause_if_repeated
from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.drain.planning.replicated_storage import health_obstacles
from pawl.core.engine.context import Context
from pawl.core.formats.workloads.collector import BARE
from pawl.core.model.actions import NodeAction, ReplaceMachine
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.owners import is_custom
from pawl.core.model.plural import abbreviate, counted

DRAINED, OUTDATED = "drained", "outdated"
"""The milestone of a step with maintenance that has drained its node, and its value if the drain
must be repeated."""


def is_api_redundant(state: ClusterState) -> bool:
    """Return whether the API stays available while one control plane host is down."""
    return len(state.api_servers) > 1 and len(state.voters) > 2


async def is_drained(ctx: Context, action: NodeAction | ReplaceMachine) -> Verdict:
    """Check that the step's node is still cordoned, and empty if the step drains it.

    If it is not, the step's next attempt drains it again. If the API is unavailable while pawl has
    stopped the host's control plane, the check from before that stop applies. That outage only ends
    if the step continues.

    Raises:
        Interrupted: The node was uncordoned for the second time, and the run was paused.
    """
    host = action.on(ctx.state)
    is_stopped = any(
        ctx.state.installed(host, c).stopped_by_pawl for c in ("kube-apiserver", "etcd")
    )
    if not action.node or (is_stopped and not is_api_redundant(ctx.state)):
        return HOLDS
    try:
        node = await observe_node(ctx, action.node)
        if node is None:
            return Unknown(f"the API does not list node {action.node}.")
        must_be_empty = isinstance(action, ReplaceMachine) or action.drain
        pods = await new_pods(ctx, node.name) if must_be_empty and node.unschedulable else []
    except Unreachable as error:
        return HOLDS if is_stopped else Unknown(str(error))
    if node.unschedulable and not pods:
        return HOLDS
    if ctx.has_reached(DRAINED):
        ctx.reach(DRAINED, OUTDATED)
    if pods:
        return Violated(f"node {node.name} has new pods since its drain: {abbreviate(pods)}.")
    pause_if_repeated(
        ctx,
        (node.name, "cordon"),
        f"Node {node.name} was uncordoned again after its drain. Find out what uncordons it, then "
        "run `pawl run`.",
    )
    return Violated(f"node {node.name} was uncordoned after its drain.")


async def is_registered(ctx: Context, name: str) -> Verdict:
    """Check that the API lists the node."""
    node = await observe_node(ctx, name)
    return HOLDS if node else Unknown(f"the API does not list node {name}.")


async def has_no_pods(ctx: Context, name: str) -> Verdict:
    """Check that a node that cannot be drained has no pods, because they may still be running.

    Unmanaged pods are allowed if the plan has a waiver for them.
    """
    pods = await ctx.ports.kube.pods_on(name)
    moving = [
        p for p in pods if not p.stays_on_node and (p.owner or not is_deletion_waived(p, ctx))
    ]
    if not moving:
        return HOLDS
    return Violated(
        f"node {name} is not Ready and still has {counted(len(moving), 'pod')}, which may "
        "still be running. Recover or delete the node, then run `pawl run`.",
        "fail",
    )


async def new_pods(ctx: Context, node: str) -> list[str]:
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


async def has_no_local_data(ctx: Context, node: str) -> Verdict:
    """Check that deleting the node's machine destroys no data without a waiver."""
    storage = await ctx.ports.workloads.read_storage()
    for unread in health_obstacles([item for item in storage if item.error]):
        if not ctx.accepts(unread):
            return Unknown(unread.sentence())
    try:
        facts = await ctx.ports.workloads.read_volumes(node)
    except (StepFailed, Unreachable) as error:
        kinds = ("CSIDriver", "PersistentVolume", "PersistentVolumeClaim")
        if not any(ctx.accepts(unread_workloads(kind, str(error))) for kind in kinds):
            return Unknown(f"the volumes on {node} could not be read: {error}")
        facts = Workloads()
    if any(v.is_host_path for v in facts.volumes):
        workloads = await ctx.workloads()  # Without all pods, a volume can be on any node.
        facts = replace(facts, pods=facts.pods if workloads.gaps else workloads.pods)
    for found in local_data_obstacles(replace(facts, storage=storage), [node]):
        if not ctx.accepts(found):
            why = (
                f"{found.code} {found.subject} {found.message} Move the data off the "
                "node, then run `pawl run`. To keep the node, run `pawl runs abort`."
            )
            return Violated(why, "pause")
    return HOLDS
