"""Check that a cordoned node's pods can run elsewhere, before the first eviction.

The plan assumes that an upgraded or new node equals its predecessor. These checks use the real
nodes.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator

import anyio
import msgspec

from pawl.core.drain.execution.drain_order import DrainOrder
from pawl.core.drain.execution.move_checks import unread_workloads
from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.drain.planning import node_changes
from pawl.core.drain.planning.scenario import replacement_node
from pawl.core.drain.planning.webhooks import ADMISSION_SOURCES, rejected_pods
from pawl.core.engine.application_monitor import OUTAGE_PREFIX
from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.model.actions.groups import SUCCESSORS
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.events import Milestone
from pawl.core.model.facts.markers import CORDON
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.facts import Node, Pod
from pawl.core.model.outages import Regression
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import IMAGE_TEST, PREDECESSOR
from pawl.core.planning.rollback.advice import control_plane_rollback

MAX_COPIES = 10
"""The number of pods of which one drain tests a copy at once."""
MAX_TESTED_NODES = 3
"""The number of a pod's likely destinations that get a copy."""
REPLICATED_KINDS = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet")
"""The kinds whose controller keeps `spec.replicas` pods."""


async def unusable_destinations(drain: PendingDrain) -> list[Regression]:
    """Return the workloads whose replacement pods would not be created or scheduled."""
    ctx, node, order = drain.ctx, drain.node, await drain.order()
    if _is_surplus(ctx):
        return []
    return [
        *(_admission_problems(ctx, order, node) or _missing_pods(ctx, order, node)),
        *_scheduling_problems(ctx, order, node, drain.will_delete),
    ]


def record_predecessor(ctx: Context, order: DrainOrder, node: str) -> None:
    """Journal the node as it is before its drain, for the comparison with its successor."""
    view = ctx.view()
    if view.aborted or _is_surplus(ctx) or PREDECESSOR in view.step(ctx.step.id).milestones:
        return
    for found in (n for n in order.facts.nodes if n.name == node):
        value = msgspec.json.encode(node_changes.snapshot(found, order.facts)).decode()
        # `ctx.reach` would add the name of a machine that was chosen during the run.
        ctx.record(Milestone(step=ctx.step.id, name=PREDECESSOR, value=value, **ctx.stamp()))


def _is_surplus(ctx: Context) -> bool:
    """Return whether the step is removing a new machine, whose pods return to the old ones."""
    records = (r for name in ctx.ports.groups for r in ctx.fence.progress_of(name).replacements)
    return any(r.discarding and r.machine.name == ctx.step.action.host for r in records)


def _predecessors(ctx: Context, order: DrainOrder, node: str) -> dict[str, Node]:
    """Return the predecessor of each node that the run has upgraded or added, except `node`."""
    found: dict[str, Node] = {}
    for step in ctx.view().steps.values():
        if step.done and PREDECESSOR in step.milestones:
            old = decode_json(step.milestones[PREDECESSOR], Node)
            found |= dict.fromkeys(step.milestones.get(SUCCESSORS, old.name).split(), old)
    successors = ctx.view().step(ctx.step.id).milestones.get(SUCCESSORS, "").split()
    for old in (n for n in order.facts.nodes if n.name == node and successors):
        found |= dict.fromkeys(successors, node_changes.snapshot(old, order.facts))
    serving = {n.name for n in order.facts.nodes if n.ready and not n.unschedulable} - {node}
    return {name: old for name, old in found.items() if name in serving}


def _evicted_pods(order: DrainOrder, node: str) -> list[Pod]:
    """Return the node's Ready pods that stop before their replacements start."""
    return [
        p
        for p in order.facts.pods
        if p.node == node and p.ready and not (p.terminating or p.shape.runs_to_completion)
        if order.workloads[p.owner].method in ("evict", "operator")
    ]


def _last_pods(order: DrainOrder, node: str) -> list[Pod]:
    """Return one evicted pod of each workload that has no Ready pod on another node."""
    others = {p.owner for p in order.facts.pods if p.ready and not p.terminating and p.node != node}
    return [*{p.owner: p for p in _evicted_pods(order, node) if p.owner not in others}.values()]


def _admission_problems(ctx: Context, order: DrainOrder, node: str) -> list[Regression]:
    """Return the working applications whose pods cannot be recreated, if the node has any.

    Those on the run's other nodes are included, so that the operator decides only once.
    """
    rejected = [(pod, hook) for pod, hook in rejected_pods(order.facts) if pod.ready]
    if not rejected:
        return []
    view = ctx.view()
    pending = {node, *(s.action.node for s in ctx.plan.steps if not view.step(s.id).done)}
    problems: dict[str, Regression] = {}
    affected_nodes = set()
    for pod, hook in rejected:
        settings = order.workloads.get(pod.owner)
        moves = settings is not None and settings.method in ("evict", "restart", "operator")
        if moves and pod.node in pending and not ctx.applications.may_go_down(pod.owner):
            affected_nodes.add(pod.node)
            problems[pod.owner] = Regression(
                subject=OUTAGE_PREFIX + pod.owner,
                problem=f"A drain would take down {pod.owner}, because webhook {hook.name} rejects "
                f"new pods while its backend {hook.service} has no Ready pod. Restore the backend, "
                "or set the webhook's failurePolicy to Ignore.",
            )
    return list(problems.values()) if node in affected_nodes else []


def _missing_pods(ctx: Context, order: DrainOrder, node: str) -> list[Regression]:
    """Return the node's workloads that already lack pods, so that an evicted one may not return.

    This reveals causes that pawl cannot observe, such as a webhook outside the cluster or a hung
    controller manager. A workload that lacked pods before the run only keeps its last Ready pod.
    """
    existing = Counter(p.owner for p in order.facts.pods if not (p.terminating or p.finished))
    changing = {p.owner for p in order.facts.pods if p.terminating or not p.ready}
    evicted = {pod.owner for pod in _evicted_pods(order, node)}
    last = {pod.owner for pod in _last_pods(order, node)}
    problems = []
    for each in order.facts.controllers:
        key = each.key
        if each.kind not in REPLICATED_KINDS or key not in evicted:
            continue
        # A StatefulSet recreates a pod only after it has terminated, and by default only while
        # the pods before it are Ready.
        if existing[key] >= each.replicas or (each.kind == "StatefulSet" and key in changing):
            continue
        is_tolerated = ctx.applications.tolerated_ready(key) is not None and key not in last
        if is_tolerated or ctx.applications.may_go_down(key):
            continue
        problem = (
            f"A drain could take down {key}, because only {existing[key]} of its {each.replicas} "
            "pods were created. Check its events, and the controller managers."
        )
        if command := control_plane_rollback(ctx.plan, ctx.view()):
            problem += f" If the new version is the cause, review `{command}`."
        problems.append(Regression(subject=OUTAGE_PREFIX + key, problem=problem))
    return problems


async def admits_new_pods(ctx: Context, workloads: Collection[str]) -> Verdict:
    """Check that a rolling update of these workloads could replace the pods that it deletes."""
    facts = await ctx.ports.workloads.read()
    for gap in facts.gaps:
        unread = unread_workloads(gap.source, gap.why)
        if gap.source in ADMISSION_SOURCES and not ctx.accepts(unread):
            text = ctx.describe_blocker(unread)
            return Unknown(f"cannot check whether a webhook rejects new pods: {text}")
    for pod, hook in rejected_pods(facts):
        if pod.ready and pod.owner in workloads:
            return Violated(
                f"A rollout would take down pods of {pod.owner}, because webhook {hook.name} "
                f"rejects new pods while its backend {hook.service} has no Ready pod.\n"
                "To continue, restore the backend or set the webhook's failurePolicy to Ignore, "
                "then run `pawl run`.",
                "pause",
            )
    return HOLDS


def _scheduling_problems(
    ctx: Context, order: DrainOrder, node: str, will_delete: bool
) -> list[Regression]:
    view, predecessors = ctx.view(), _predecessors(ctx, order, node)
    pending = {node, *(s.action.node for s in ctx.plan.steps if not view.step(s.id).done)}
    found = [*_stranded_pods(ctx, order, node, predecessors, will_delete)]
    found += node_changes.excluded_pods(order.facts, predecessors, pending - {*predecessors})
    causes: dict[str, dict[str, str]] = defaultdict(dict)
    for pod, cause in found:
        causes[pod.owner].setdefault(pod.name, cause)
    return [
        Regression(
            subject=f"scheduling/{workload}",
            problem=f"{workload} lacks a suitable node for pod {abbreviate(sorted(pods))}, so "
            f"pawl does not drain {node}. {next(iter(pods.values()))}",
        )
        for workload, pods in sorted(causes.items())
    ]


def _stranded_pods(
    ctx: Context, order: DrainOrder, node: str, predecessors: dict[str, Node], will_delete: bool
) -> Iterator[tuple[Pod, str]]:
    """Yield the pods whose replacements would stay Pending, with the cause.

    A pod may wait for a node that returns, unless a changed node is the reason, or the wait
    prolongs an outage that the plan announced as a short one.
    """
    facts, announced = order.facts, {d.workload: d.cause for d in ctx.plan.downtime}
    moving = [p for p in _evicted_pods(order, node) if not order.workloads[p.owner].pinned]
    doubtful = [
        p
        for p in moving
        if order.workloads[p.owner].node_bound and announced.get(p.owner) != "node-bound"
        if will_delete or not any(t.tolerates(CORDON) for t in p.shape.tolerations)
    ]
    if not doubtful:
        return
    # Otherwise, two concurrent drains could each wait for the other's node.
    returning = () if will_delete else ctx.drains.busy_nodes() - {node}
    nodes = [replacement_node(n, n.name) if n.name in returning else n for n in facts.nodes]
    stranded = node_changes.unschedulable_pods(facts, nodes, moving)
    pairs = [(predecessors[n.name], n) for n in nodes if n.name in predecessors]
    expected: set[str] = set()
    if stranded and not will_delete:
        nodes = [n for n in nodes if n.name not in predecessors]
        nodes = sorted((*nodes, *(node_changes.restored(*p) for p in pairs)), key=lambda n: n.name)
        expected = {*node_changes.unschedulable_pods(facts, nodes, moving)}
    last = {p.owner for p in _last_pods(order, node) if announced.get(p.owner) == "eviction"}
    for pod in (p for p in doubtful if p.key in stranded):
        changes = (node_changes.describe_change(old, new, pod.shape) for old, new in pairs)
        change = next(filter(None, changes), "")
        if will_delete or pod.owner in last or (change and pod.key not in expected):
            yield pod, f"{change} {stranded[pod.key]}".lstrip()


async def failing_copies(drain: PendingDrain) -> list[Regression]:
    """Return the workloads whose last Ready pod may move to a node that cannot start it."""
    ctx, node, order = drain.ctx, drain.node, await drain.order()
    if _is_surplus(ctx):
        return []
    limit, problems = anyio.Semaphore(MAX_COPIES), list[Regression]()
    # The copies in one namespace would compete for its quota.
    namespaces: dict[str, anyio.Lock] = defaultdict(anyio.Lock)
    limited = {quota.namespace for quota in order.facts.quotas}

    async def test(pod: Pod) -> None:
        # Even the pod's own node needs the registry, and the Secrets that the pod refers to.
        targets = order.destinations(pod) or ([] if drain.will_delete else [node])
        for target in targets[:MAX_TESTED_NODES]:
            async with namespaces[pod.namespace] if pod.namespace in limited else limit:
                cause = await _copy_failure(ctx, pod, target)
            if cause:
                problem = f"{pod.owner} keeps its last Ready pod on {node}, because {cause}."
                problems.append(Regression(subject=f"copy/{pod.owner}", problem=problem))
                return

    accepted = ctx.accepted_regressions
    needed = [p for p in _last_pods(order, node) if not ctx.applications.may_go_down(p.owner)]
    if pods := [p for p in needed if f"copy/{p.owner}" not in accepted]:
        ctx.record(Milestone(step=ctx.step.id, name=IMAGE_TEST, value="", **ctx.stamp()))
        await gather(test, pods)
    return problems


async def _copy_failure(ctx: Context, pod: Pod, target: str) -> str | None:
    """Test a copy of the pod on a node, and return why the pod may not start there, or None."""
    async with ctx.effect("test-pod", f"{pod.key} {target}", on_host=False):
        check = await ctx.ports.kube.check_pod(
            pod.key, target, ctx.timeouts.eviction, ctx.safe_point
        )
    if check.denial:
        ctx.waiting(
            f"tested pod {pod.key} without its Secrets and ConfigMaps, because its namespace "
            f"admits no copy: {check.denial}"
        )
    if isinstance(check.verdict, Violated):
        return f"node {target} cannot start a copy of it: {check.verdict.reason.rstrip('.')}"
    if isinstance(check.verdict, Unknown):
        reason = check.verdict.reason.rstrip(".")
        return f"pawl could not confirm that node {target} can start it: {reason}"
    return None
