"""Finds a node for every pod that must move, in move order."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from msgspec import structs

from pawl.core.drain.inventory.constraints import PASSIVE_METHODS, MoveConstraints
from pawl.core.drain.inventory.node_filters import DAEMON_TOLERATIONS, node_mismatch
from pawl.core.drain.planning.methods import MethodChoice
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scenario import replacement_node
from pawl.core.drain.planning.scheduler.placement import SchedulerSimulation, Unschedulable
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.facts import markers
from pawl.core.model.findings import Code, Severity
from pawl.core.model.kube.facts import Pod
from pawl.core.model.kube.owners import HASH


@dataclass(slots=True)
class Placements:
    nodes: dict[str, str] = field(default_factory=dict)
    """The node on which each moving pod's replacement is placed, keyed by pod."""
    cannot_surge: dict[str, str] = field(default_factory=dict)
    """Maps each workload whose replacement pod cannot be scheduled while the old pod still runs to
    the reason."""
    node_bound: dict[str, str] = field(default_factory=dict)
    """Maps each pod that fits on no other node during an in-place upgrade to the reason."""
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
                surge = method == "restart" and key not in placements.cannot_surge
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


def place_pods_in_place(
    scope: MoveScope, decisions: Mapping[str, MethodChoice], sim: SchedulerSimulation
) -> Placements:
    """Simulate the drain of each node separately, while all other nodes are schedulable."""
    placements = Placements()
    usable = {n.name for n in scope.facts.nodes if n.ready} - scope.scenario.unavailable
    usable |= set(scope.scenario.old) - scope.scenario.unavailable
    for node in usable:
        sim.make_schedulable(node)
    for node, wave in zip(scope.scenario.old, scope.waves, strict=True):
        sim.cordon(node)
        placed = []
        for p in (
            p for key in wave if decisions[key].method not in PASSIVE_METHODS for p in wave[key]
        ):
            placements.nodes[p.key] = node
            returns = any(t.tolerates(markers.CORDON) for t in p.shape.tolerations)
            if scope.controllers[p.owner].pinned or (
                returns and not (p.shape.host_ports or p.shape.anti_affinity)
            ):
                continue
            surge = decisions[p.owner].method == "restart"
            try:
                placements.nodes[p.key], problem = _place(sim, _without_honored_spread(p), surge)
                placed.append(p)
            except Unschedulable as error:
                problem = error.why
                if not returns:
                    placements.node_bound[p.key] = problem
            if surge and (problem := problem or _new_template_problem(sim, p, scope)):
                placements.cannot_surge[p.owner] = problem
        revert_placements(placed, sim)
        if node in usable:
            sim.make_schedulable(node)
    return placements


def _new_template_problem(sim: SchedulerSimulation, pod: Pod, scope: MoveScope) -> str:
    """Return why the pods of a restart would violate their spread constraint, or "".

    With `matchLabelKeys: [pod-template-hash]`, old pods do not count, so the cordoned node can be
    an empty domain. That limits every other domain to `maxSkew` pods.
    """
    for rule in _without_honored_spread(pod).shape.spread:
        if HASH in rule.label_keys:
            eligible = [n for n in sim.nodes if not node_mismatch(n, pod.shape)]
            others = {n.labels.get(rule.key) for n in eligible if n.name != pod.node}
            has_empty_domain = any(n.labels.get(rule.key) not in others for n in eligible)
            if has_empty_domain and scope.controllers[pod.owner].replicas > rule.max_skew * len(
                others
            ):
                return f"its topology spread constraint on {rule.key} needs the cordoned node."
    return ""


def _without_honored_spread(pod: Pod) -> Pod:
    """Drop the spread constraints that ignore cordoned nodes (`nodeTaintsPolicy: Honor`), because
    `SchedulerSimulation.cordon` keeps the node's domain."""
    spread = tuple(s for s in pod.shape.spread if not s.honors_taints)
    if spread == pod.shape.spread:
        return pod
    return structs.replace(pod, shape=structs.replace(pod.shape, spread=spread))


def revert_placements(placed: Iterable[Pod], sim: SchedulerSimulation) -> None:
    """Return pods whose replacements were placed to their original nodes."""
    for pod in placed:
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
        code=Code.POD_UNSCHEDULABLE,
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
    assumed = [n for n in s.new if n.name not in known and not s.in_place]
    existing = [
        structs.replace(
            n, taints=(*n.taints, structs.replace(markers.UPGRADE_TAINT, effect="NoSchedule"))
        )
        if n.name in scope.wave_of
        else n
        for n in f.nodes
    ]
    if s.in_place:
        existing = [replacement_node(n, n.name) for n in f.nodes]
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
