"""Finds a node for every pod that must move, in move order."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from msgspec import structs

from pawl.model.facts import marks
from pawl.model.findings import Severity
from pawl.moves.leaving import Leaving
from pawl.moves.methods import Decision
from pawl.moves.obstacles import Obstacle
from pawl.moves.scheduler.placement import Refusal, Simulation
from pawl.workloads.admission import DAEMON_TOLERATIONS, admits
from pawl.workloads.facts import Pod
from pawl.workloads.surroundings import SURGES, UNMOVED, Surroundings


@dataclass(slots=True)
class Places:
    nodes: dict[str, str] = field(default_factory=dict)
    """Moving pod -> the node of its replacement."""
    one_at_a_time: dict[str, str] = field(default_factory=dict)
    """Workload that was meant to surge -> why its surge pod cannot be scheduled."""
    obstacles: list[Obstacle] = field(default_factory=list)


def find_places(
    leaving: Leaving, decisions: Mapping[str, Decision], around: Surroundings
) -> Places:
    """Simulate the placement of each replacement pod, and report the workloads that do not fit."""
    scenario, sim, placements = leaving.scenario, _simulation(leaving, around), Places()
    unschedulable: dict[str, tuple[str, int]] = {}
    for (a, b), wave in zip(scenario.waves(), leaving.waves, strict=True):
        for n in scenario.new[a:b]:
            sim.open(n.name)
        for key, pods in wave.items():
            method = decisions[key].method
            if method in UNMOVED:
                continue
            for p in pods:
                if (pinned := leaving.controllers[key].pinned) in leaving.wave_of:
                    unschedulable[key] = (f"its pod template sets nodeName: {pinned}.", 1)
                    continue
                before, count = unschedulable.get(key, ("", 0))
                if before and not p.claims:
                    unschedulable[key] = (before, count + 1)
                    continue
                surge = method in SURGES and key not in placements.one_at_a_time
                try:
                    placements.nodes[p.key], surge_problem = _place(sim, p, surge)
                except Refusal as error:
                    unschedulable[key] = (error.why, count + 1)
                    if surge:  # A surge pod cannot fit either.
                        placements.one_at_a_time[key] = error.why
                    continue
                if surge_problem:
                    placements.one_at_a_time[key] = surge_problem
        for name in scenario.old[a:b]:
            sim.retire(name)
    sim.check()
    placements.obstacles = [
        _no_place(key, why, count, serving=any(p.ready for p in leaving.moving[key]))
        for key, (why, count) in unschedulable.items()
    ]
    return placements


def _place(sim: Simulation, pod: Pod, beside: bool) -> tuple[str, str]:
    """Place the replacement of a pod. If `beside` is set, first try while the old pod still runs.

    Returns:
        The chosen node, and the reason why a surge was not possible or "".

    Raises:
        Refusal: No node fits even after the old pod is removed. The old pod is then restored.
    """
    replacement, surge_problem = f"{pod.key}'", ""
    if beside:
        try:
            node = sim.place(replacement, pod)
        except Refusal as error:
            surge_problem = error.why
        else:
            sim.remove(pod.key)
            return node, ""
    sim.remove(pod.key)
    try:
        return sim.place(replacement, pod), surge_problem
    except Refusal:
        sim.count(pod.key, pod, pod.node)
        raise


def _no_place(key: str, why: str, count: int, *, serving: bool) -> Obstacle:
    pods = f"{count} of its pods" if count > 1 else "one of its pods"
    return Obstacle(
        code="W104",
        workload=key,
        forever=True,
        message=f"{pods} cannot be scheduled once the old nodes are cordoned: {why}",
        remedy="Add capacity or relax the scheduling constraint before the upgrade.",
        severity=Severity.BLOCKER if serving else Severity.WARNING,
    )


def _simulation(leaving: Leaving, around: Surroundings) -> Simulation:
    """Return a scheduler simulation of the current cluster, with the old nodes cordoned.

    A new node that does not exist yet is given its DaemonSet pods and the static pods of the node
    that it replaces. Other pods may have an affinity to those, as Hubble Relay has to the Cilium
    agent.
    """
    f, s = leaving.facts, leaving.scenario
    known = {n.name for n in f.nodes}
    assumed = [n for n in s.new if n.name not in known]
    existing = [
        structs.replace(n, taints=(*n.taints, marks.CLOSED)) if n.name in leaving.wave_of else n
        for n in f.nodes
    ]
    sim = Simulation(
        [*existing, *assumed],
        leaving.staying,
        claims=around.claims,
        volumes=around.volumes,
        classes={c.name: c for c in f.classes},
        unattached=f.unattached,
    )
    live = [(p.node, p) for p in f.pods if not p.finished and p.node]
    static: dict[str, list[Pod]] = defaultdict(list)
    for node, p in live:
        if p.mirror and node in leaving.wave_of:
            static[node].append(p)
    daemons = [
        Pod(namespace=c.namespace, name=c.name, labels=c.pod_labels, shape=c.shape)
        for c in f.controllers
        if c.kind == "DaemonSet"
    ]
    predecessor = dict(zip((n.name for n in s.new), s.old, strict=False))
    for n in assumed:
        daemon_pods = (d for d in daemons if not admits(n, d.shape, DAEMON_TOLERATIONS))
        live += ((n.name, p) for p in (*daemon_pods, *static[predecessor[n.name]]))
    sim.learn(p for _, p in live)
    for node, p in live:
        sim.count(p.key if p.node == node else f"{p.key} on {node}", p, node)
    return sim
