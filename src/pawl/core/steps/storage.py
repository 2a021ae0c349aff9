"""The checks of storage before a drain: the health of replicas, and the size of emptyDirs."""

from collections.abc import Sequence

from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.pod_data import pods_with_empty_dirs
from pawl.core.drain.planning.replicated_storage import health_obstacles, last_replicas
from pawl.core.engine.context import Context
from pawl.core.model.events import Milestone
from pawl.core.model.facts.markers import is_cordoned_by_pawl
from pawl.core.model.findings import Code
from pawl.core.model.kube.storage import StorageItem
from pawl.core.model.outages import Regression
from pawl.core.model.run_state import UNHEALTHY_STORAGE

MEASUREMENT_SECONDS = 180.0
"""How long a drain waits for a size. The kubelet notices a new pod's volumes within a minute
(--volume-stats-agg-period), and then has to scan them."""


async def unmeasured_empty_dirs(drain: PendingDrain) -> list[Regression]:
    """Return the workloads whose emptyDir would be deleted although its size is unknown."""
    facts, node = (await drain.order()).facts, drain.node
    ready = {n.name for n in facts.nodes if n.name == node and n.ready}
    why = facts.statistics_errors.get(node, "its kubelet has not reported it")
    pods = (p for p in pods_with_empty_dirs(facts, ready) if p.uid not in facts.empty_dir_bytes)
    return [
        Regression(
            subject=f"empty-dir/{key}",
            problem=f"The drain of {node} deletes an emptyDir of {key}, whose size is unknown: "
            f"{why}.",
        )
        for key in sorted({pod.owner for pod in pods})
        if not drain.ctx.accepts(Obstacle(code=Code.LOCAL_DATA, workload=key, message=""))
    ]


async def unhealthy_replicas(drain: PendingDrain) -> list[Regression]:
    """Return the replicas that must recover first, or another node in progress that has replicas.
    If there are none, record that it is this node's turn.

    Nothing is returned once pawl has cordoned the node, because its own replicas may then be down.
    """
    ctx, name = drain.ctx, drain.node
    node, admitted = ctx.state.node(name), ctx.drains.storage_checked
    if node is None or is_cordoned_by_pawl(node):
        return []
    admitted.discard(name)
    if storage := await ctx.ports.workloads.read_storage():
        nodes = (await observe_nodes(ctx, [name])).nodes
        cordoned = {n.name for n in nodes if is_cordoned_by_pawl(n)}
        if name in cordoned:
            return []
        ctx.safe_point()
        in_progress = (admitted | cordoned) & ctx.drains.busy_nodes()
        if other := next((i for i in storage if i.node in in_progress), None):
            drain.first_storage = ()
            problem = f"waiting for {other.node}, which stores replicas of {other.system}."
            return [Regression(subject=f"replicas/{other.node}", problem=problem, is_lasting=False)]
        drain.first_storage = drain.first_storage or storage
        if problems := _problems(ctx, name, storage, drain.first_storage):
            return problems
    admitted.add(name)
    if storage or any(f.code == Code.STORAGE_UNHEALTHY for f in ctx.plan.findings):
        value = "\n".join(sorted({i.subject for i in storage if i.state}))
        ctx.record(Milestone(step=ctx.step.id, name=UNHEALTHY_STORAGE, value=value, **ctx.stamp()))
    return []


def _problems(
    ctx: Context, node: str, storage: Sequence[StorageItem], first: Sequence[StorageItem]
) -> list[Regression]:
    """Return the reasons to wait. `first` is the first observation of this wait.

    A state is tolerated if it is waived and every earlier drain has seen it.
    """
    unhealthy = [i for i in storage if i.state]
    recorded = (s.milestones.get(UNHEALTHY_STORAGE) for s in ctx.view().steps.values())
    earlier = [value.splitlines() for value in recorded if value is not None]
    known = {found.subject for found in health_obstacles(unhealthy) if ctx.accepts(found)}
    known = known.intersection(*earlier)
    last = {i.name for i in last_replicas(storage, [node])}
    found = {
        i.subject: f"could not be read: {i.error}" if i.error else "lacks healthy replicas"
        for i in unhealthy
        if i.subject not in known or i.name in last
    }
    if earlier:  # The status may predate the previous node's drain.
        stale = (i for i in storage if i.checked and i in first)
        found |= {i.subject: f"has not updated its status since {i.checked}" for i in stale}
    return [
        Regression(subject=subject, problem=f"pawl does not drain {node}, because {subject} {why}.")
        for subject, why in sorted(found.items())
        if subject not in ctx.accepted_regressions
    ]
