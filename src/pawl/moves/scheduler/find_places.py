"""Find a node for every pod that leaves, in the order in which they leave."""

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
    """Pod that moves -> node of its successor."""
    one_at_a_time: dict[str, str] = field(default_factory=dict)
    """Workload that should surge -> why a second pod has no place beside the first."""
    obstacles: list[Obstacle] = field(default_factory=list)


def find_places(
    leaving: Leaving, decisions: Mapping[str, Decision], around: Surroundings
) -> Places:
    """Return where each pod goes, and an obstacle for each workload that finds no place."""
    scenario, sim, found = leaving.scenario, _simulation(leaving, around), Places()
    refused: dict[str, tuple[str, int]] = {}
    for (a, b), wave in zip(scenario.waves(), leaving.waves, strict=True):
        for n in scenario.new[a:b]:
            sim.open(n.name)
        for key, pods in wave.items():
            method = decisions[key].method
            if method in UNMOVED:
                continue
            for p in pods:
                if (pinned := leaving.controllers[key].pinned) in leaving.wave_of:
                    refused[key] = (f"its template names the node {pinned}.", 1)
                    continue
                before, count = refused.get(key, ("", 0))
                if before and not p.claims:
                    refused[key] = (before, count + 1)
                    continue
                beside = method in SURGES and key not in found.one_at_a_time
                try:
                    found.nodes[p.key], crowded = _place(sim, p, beside)
                except Refusal as no:
                    refused[key] = (no.why, count + 1)
                    if beside:  # nor is there one beside the first
                        found.one_at_a_time[key] = no.why
                    continue
                if crowded:
                    found.one_at_a_time[key] = crowded
        for name in scenario.old[a:b]:
            sim.retire(name)
    sim.check()
    found.obstacles = [
        _no_place(key, why, count, serving=any(p.ready for p in leaving.moving[key]))
        for key, (why, count) in refused.items()
    ]
    return found


def _place(sim: Simulation, pod: Pod, beside: bool) -> tuple[str, str]:
    """Place the successor of a pod, `beside` it where there is room for both.

    Return its node, and why there was none while the old pod stood. Raise `Refusal` if there is no
    node for it even without the old pod, which then stays.
    """
    successor, crowded = f"{pod.key}'", ""
    if beside:
        try:
            node = sim.place(successor, pod)
        except Refusal as no:
            crowded = no.why
        else:
            sim.remove(pod.key)
            return node, ""
    sim.remove(pod.key)
    try:
        return sim.place(successor, pod), crowded
    except Refusal:
        sim.count(pod.key, pod, pod.node)
        raise


def _no_place(key: str, why: str, count: int, *, serving: bool) -> Obstacle:
    pods = f"{count} of its pods" if count > 1 else "a pod of it"
    return Obstacle(
        code="W104",
        workload=key,
        forever=True,
        message=f"{pods} would find no place once the old nodes are closed: {why}",
        remedy="Give it room or loosen the rule that keeps it out, before any node is closed.",
        severity=Severity.BLOCKER if serving else Severity.WARNING,
    )


def _simulation(leaving: Leaving, around: Surroundings) -> Simulation:
    """Return the scheduler over today's nodes and pods, with the nodes that go closed.

    A new node that is not there yet holds what will run on it in any case: DaemonSets' pods and the
    static pods of the node that it replaces. Others may want to be beside them (Hubble's relay
    beside Cilium's agent).
    """
    f, s = leaving.facts, leaving.scenario
    known = {n.name for n in f.nodes}
    assumed = [n for n in s.new if n.name not in known]
    closed = [
        structs.replace(n, taints=(*n.taints, marks.CLOSED)) if n.name in leaving.wave_of else n
        for n in f.nodes
    ]
    sim = Simulation(
        [*closed, *assumed],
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
    before = dict(zip((n.name for n in s.new), s.old, strict=False))
    for n in assumed:
        own = (d for d in daemons if not admits(n, d.shape, DAEMON_TOLERATIONS))
        live += ((n.name, p) for p in (*own, *static[before[n.name]]))
    sim.learn(p for _, p in live)
    for node, p in live:
        sim.count(p.key if p.node == node else f"{p.key} on {node}", p, node)
    return sim
