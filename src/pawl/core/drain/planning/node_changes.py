"""Finds the pods that depend on a difference between a node and its predecessor.

The predecessor of a node that was upgraded in place is the same node before its drain.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.scenario import replacement_node
from pawl.core.drain.planning.scheduler.placement import SchedulerSimulation, Unschedulable
from pawl.core.model.kube.facts import HOSTNAME, ZONE, Node, Pod, PodShape, Workloads
from pawl.core.model.kube.quantity import format_bytes, format_cpu


def snapshot(node: Node, facts: Workloads) -> Node:
    """Return a node without transient taints, and with only the labels that a pod selects. The
    hostname and the zone are omitted, because a successor is not expected to share them."""
    shapes = {p.shape for p in facts.pods}
    keys = {key for s in shapes for key, _ in s.node_selector}
    keys |= {e.key for s in shapes for term in s.node_terms for e in term.expressions}
    labels = {k: v for k, v in node.labels.items() if k in keys and k not in (HOSTNAME, ZONE)}
    return replace(replacement_node(node, node.name), labels=labels)


def restored(old: Node, new: Node) -> Node:
    """Return the node `new` with the labels, taints and resources of the snapshot `old`."""
    labels = new.labels | old.labels
    return replace(
        old, name=new.name, labels=labels, ready=new.ready, unschedulable=new.unschedulable
    )


def describe_change(old: Node, new: Node, shape: PodShape) -> str:
    """Return a sentence about the differences that concern a pod, or "" if there are none."""
    keys = {*dict(shape.node_selector), *(e.key for t in shape.node_terms for e in t.expressions)}
    found = [
        f"lacks the label {key}={value}"
        for key, value in old.labels.items()
        if key in keys and new.labels.get(key) != value
    ]
    taints = replacement_node(new, new.name).taints
    found += [f"has the taint {t.key}" for t in taints if t not in old.taints]
    before, after = _resources(old), _resources(new)
    for name, request in _resources(shape).items():
        if request and after.get(name, 0) < before.get(name, 0):
            show = format_cpu if name == "CPU" else str if "/" in name else format_bytes
            found.append(f"has {show(after.get(name, 0))} {name} instead of {show(before[name])}")
    since = "Since its drain" if old.name == new.name else f"Unlike {old.name}"
    return f"{since}, node {new.name} {' and '.join(found)}." if found else ""


def excluded_pods(
    facts: Workloads, predecessors: Mapping[str, Node], pending: Collection[str]
) -> list[tuple[Pod, str]]:
    """Return the pods that could run on a node's predecessor but not on the node, with the cause.

    The `pending` nodes, which the run has yet to drain, would probably change in the same way. A
    pod is therefore returned if only those nodes suit it, or if it needs a lost device.

    Args:
        predecessors: The `snapshot` of each upgraded or new node's predecessor, by the node's name.
    """
    nodes = [replacement_node(n, n.name) for n in facts.nodes if n.name not in pending]
    changed = [(restored(predecessors[n.name], n), n) for n in nodes if n.name in predecessors]
    changed = [(old, new) for old, new in changed if replace(old, version=new.version) != new]

    def cause(shape: PodShape) -> str:
        if not shape.extended and any(_suits(n, shape) for n in nodes):
            return ""
        lost = (new for old, new in changed if _suits(old, shape) and not _suits(new, shape))
        return next((describe_change(predecessors[n.name], n, shape) for n in lost), "")

    pods = [
        p
        for p in (facts.pods if changed else ())
        if (p.node in pending or not p.node) and not (p.finished or p.terminating or p.mirror)
        if "/DaemonSet/" not in p.owner
    ]
    causes = {shape: cause(shape) for shape in {p.shape for p in pods}}
    return [(p, causes[p.shape]) for p in pods if causes[p.shape]]


def unschedulable_pods(
    facts: Workloads, nodes: Sequence[Node], moving: Sequence[Pod]
) -> dict[str, str]:
    """Simulate the eviction of the `moving` pods from a cordoned node, largest first. Return the
    scheduler's reason for each pod ("namespace/name") that fits on none of `nodes`."""
    sources = {p.node for p in moving}
    sim = SchedulerSimulation(
        nodes,
        (n.name for n in nodes if n.ready and not n.unschedulable and n.name not in sources),
        claims={c.key: c for c in facts.claims},
        volumes={v.name: v for v in facts.volumes},
        classes={c.name: c for c in facts.classes},
        unattached=facts.unattached,
    )
    live = [p for p in facts.pods if p.node and not (p.finished or p.terminating)]
    sim.register_rules(live)
    leaving, found = {p.key for p in moving}, {}
    for pod in (p for p in live if p.key not in leaving):
        sim.count(pod.key, pod, pod.node)
    for pod in sorted(moving, key=lambda p: (len(p.shape.affinity), -p.shape.cpu, -p.shape.memory)):
        try:
            sim.place(pod.key, pod)
        except Unschedulable as error:
            found[pod.key] = error.why
    return found


def _resources(of: Node | PodShape) -> dict[str, int]:
    return {"CPU": of.cpu, "memory": of.memory, "ephemeral storage": of.disk, **dict(of.extended)}


def _suits(node: Node, shape: PodShape) -> bool:
    """Return whether the pod could run on the node if the node were empty."""
    available = _resources(node)
    fits = all(amount <= available.get(name, 0) for name, amount in _resources(shape).items())
    return fits and not node_mismatch(node, shape)
