"""Finds a node for every pod that must move, in move order."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from msgspec import structs

from pawl.core.drain.inventory.constraints import PASSIVE_METHODS, SURGE_METHODS, MoveConstraints
from pawl.core.drain.inventory.facts import Pod
from pawl.core.drain.inventory.node_filters import DAEMON_TOLERATIONS, node_mismatch
from pawl.core.drain.planning.methods import MethodChoice
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scheduler.placement import SchedulerSimulation, Unschedulable
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.facts import markers
from pawl.core.model.findings import Severity


@dataclass(slots=True)
class Placements:
    nodes: dict[str, str] = field(default_factory=dict)
    """The node on which each moving pod's replacement is placed, keyed by pod."""
    cannot_surge: dict[str, str] = field(default_factory=dict)
    """Maps each workload whose replacement pod cannot be scheduled while the old pod still runs to
    the reason."""
    obstacles: list[Obstacle] = field(default_factory=list)


def place_pods(
    scope: MoveScope, decisions: Mapping[str, MethodChoice], sim: SchedulerSimulation
) -> Placements:
    """Simulate the placement of each replacement pod, and report the workloads that do not fit."""
    scenario, placements = scope.scenario, Placements()
    unschedulable: dict[str, tuple[str, int]] = {}
    for (a, b), wave in zip(scenario.waves(), scope.waves, strict=True):
        for n in scenario.new[a:b]:
            sim.make_schedulable(n.name)
        for key, pods in wave.items():
            method = decisions[key].method
            if method in PASSIVE_METHODS:
                continue
            for p in pods:
                if (pinned := scope.controllers[key].pinned) in scope.wave_of:
                    unschedulable[key] = (f"its pod template sets nodeName: {pinned}.", 1)
                    continue
                before, count = unschedulable.get(key, ("", 0))
                if before and not p.claims:
                    unschedulable[key] = (before, count + 1)
                    continue
                surge = method in SURGE_METHODS and key not in placements.cannot_surge
                try:
                    placements.nodes[p.key], surge_problem = _place(sim, p, surge)
                except Unschedulable as error:
                    unschedulable[key] = (error.why, count + 1)
                    if surge:  # A surge pod cannot fit either.
                        placements.cannot_surge[key] = error.why
                    continue
                if surge_problem:
                    placements.cannot_surge[key] = surge_problem
        if b < len(scenario.old):
            for name in scenario.old[a:b]:
                sim.remove_node(name)
    placements.obstacles = [
        _unschedulable_obstacle(key, why, count, serving=any(p.ready for p in scope.moving[key]))
        for key, (why, count) in unschedulable.items()
    ]
    return placements


def revert_placements(scope: MoveScope, placed: Collection[str], sim: SchedulerSimulation) -> None:
    """Undo `place_pods` for a scope with a single wave. `placed` has the keys of the moved pods."""
    for pod in (p for pods in scope.moving.values() for p in pods if p.key in placed):
        sim.remove(_replacement_key(pod))
        sim.count(pod.key, pod, pod.node)


def _replacement_key(pod: Pod) -> str:
    return f"{pod.key}'"


def _place(sim: SchedulerSimulation, pod: Pod, surge: bool) -> tuple[str, str]:
    """Simulate scheduling the replacement of a pod. If `surge` is set, first try to schedule it
    while the old pod still runs.

    Returns:
        The chosen node, and the reason why a surge was not possible or "".

    Raises:
        Unschedulable: No node fits even after the old pod is removed. The old pod is then restored.
    """
    replacement, surge_problem = _replacement_key(pod), ""
    if surge:
        try:
            node = sim.place(replacement, pod)
        except Unschedulable as error:
            surge_problem = error.why
        else:
            sim.remove(pod.key)
            return node, ""
    sim.remove(pod.key)
    try:
        return sim.place(replacement, pod), surge_problem
    except Unschedulable:
        sim.count(pod.key, pod, pod.node)
        raise


def _unschedulable_obstacle(key: str, why: str, count: int, *, serving: bool) -> Obstacle:
    pods = f"{count} of its pods" if count > 1 else "one of its pods"
    return Obstacle(
        code="W104",
        workload=key,
        blocks_forever=True,
        message=f"{pods} cannot be scheduled once the old nodes are cordoned: {why}",
        remedy="Add capacity or relax the scheduling constraint before the upgrade.",
        severity=Severity.BLOCKER if serving else Severity.WARNING,
    )


def simulate_cluster(scope: MoveScope, constraints: MoveConstraints) -> SchedulerSimulation:
    """Return a scheduler simulation of the current cluster, with the old nodes cordoned.

    A new node that does not exist yet is given its DaemonSet pods and the static pods of the node
    that it replaces. Other pods may have an affinity to those, as Hubble Relay has to the Cilium
    agent.
    """
    f, s = scope.facts, scope.scenario
    known = {n.name for n in f.nodes}
    assumed = [n for n in s.new if n.name not in known]
    existing = [
        structs.replace(n, taints=(*n.taints, markers.UPGRADE_TAINT))
        if n.name in scope.wave_of
        else n
        for n in f.nodes
    ]
    sim = SchedulerSimulation(
        [*existing, *assumed],
        scope.remaining_nodes,
        claims=constraints.claims,
        volumes=constraints.volumes,
        classes={c.name: c for c in f.classes},
        unattached=f.unattached,
    )
    live = [(p.node, p) for p in f.pods if not p.finished and p.node]
    static: dict[str, list[Pod]] = defaultdict(list)
    for node, p in live:
        if p.mirror and node in scope.wave_of:
            static[node].append(p)
    daemons = [
        Pod(namespace=c.namespace, name=c.name, labels=c.pod_labels, shape=c.shape)
        for c in f.controllers
        if c.kind == "DaemonSet"
    ]
    predecessor = dict(zip((n.name for n in s.new), s.old, strict=False))
    for n in assumed:
        daemon_pods = (d for d in daemons if not node_mismatch(n, d.shape, DAEMON_TOLERATIONS))
        live += ((n.name, p) for p in (*daemon_pods, *static[predecessor[n.name]]))
    sim.register_rules(p for _, p in live)
    for node, p in live:
        sim.count(p.key if p.node == node else f"{p.key} on {node}", p, node)
    return sim
