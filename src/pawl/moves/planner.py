"""The planner of moves: pure and deterministic, from facts and a scenario.

All old nodes are closed before the first move, so a pod that leaves one can only land on a node
that stays: each pod that must move starts exactly once. With fewer new nodes at a time than old
ones the moves come in waves, and the order holds inside each wave.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pawl.model.findings import Severity
from pawl.model.settings.pace import Pace
from pawl.moves.describe import described
from pawl.moves.in_place import node_bound_obstacles
from pawl.moves.leaving import Leaving
from pawl.moves.methods import Decision, decide
from pawl.moves.moves import MovePlan
from pawl.moves.obstacles import DEGRADED_REMEDY, Obstacle, order
from pawl.moves.predicted_times import predicted
from pawl.moves.scenario import Scenario
from pawl.moves.scheduler.find_places import find_places
from pawl.moves.timetable import Timetable
from pawl.workloads.facts import Workloads
from pawl.workloads.webhooks import DEADLOCK, DEADLOCK_REMEDY, blocks_own_backend


def plan(
    facts: Workloads, scenario: Scenario, *, pace: Pace | None = None, patience: float = 900.0
) -> MovePlan:
    """Return how, when and in which order each pod leaves the old nodes.

    `patience`: seconds that a drain waits for one pod (policy.timeouts.eviction).
    """
    pace = pace or Pace()
    leaving = Leaving(facts, scenario)
    around = leaving.surroundings(patience)

    def decided(key: str, no_place: str = "") -> Decision:
        moving = leaving.moving[key]
        together = len({leaving.wave_of[p.node] for p in moving}) == 1
        every = leaving.every[key]
        return decide(leaving.controllers[key], moving, every, around, no_place, together=together)

    decisions = {key: decided(key) for key in leaving.places}
    found = find_places(leaving, decisions, around)
    for key, why in found.one_at_a_time.items():
        decisions[key] = decided(key, f"A second pod has no place: {why}")
    times = {}
    for key, d in decisions.items():
        moving = leaving.moving[key]
        claims = len(moving[0].claims) if moving else 0
        c, every = leaving.controllers[key], leaving.every[key]
        times[key] = predicted(c, d.method, every, claims, pace)
    timetable = Timetable(leaving, decisions, found.nodes, times, pace)
    timetable.plan()
    obstacles = [o for d in decisions.values() for o in d.obstacles]
    if scenario.in_place:
        obstacles += node_bound_obstacles(leaving, decisions, around)
    else:
        obstacles += found.obstacles
    obstacles += _webhook_deadlocks(leaving, decisions)
    obstacles += [*_degraded(leaving), *_misnamed(leaving.graph.misnamed)]
    return MovePlan(
        workloads=tuple(described(leaving, d, around, times[k]) for k, d in decisions.items()),
        moves=tuple(timetable.moves),
        waves=tuple(timetable.waves),
        obstacles=tuple(sorted(dict.fromkeys(obstacles), key=order)),
        graph=leaving.graph,
        starts_cap=pace.starts(len(timetable.moves)),
        clients=leaving.clients,
        jobs=tuple(timetable.jobs),
    )


def _webhook_deadlocks(leaving: Leaving, decisions: Mapping[str, Decision]) -> Iterable[Obstacle]:
    """Yield the webhooks that would reject the replacement of their only backend.

    A surge does not resolve this, because a drain falls back to eviction when it cannot surge.
    """
    for hook in leaving.facts.hooks:
        owners = leaving.graph.behind.get(hook.service, ())
        pods = [p for key in owners for p in leaving.every.get(key, ()) if p.ready]
        if len({p.node for p in pods}) != 1 or pods[0].node not in leaving.wave_of:
            continue
        name = pods[0].namespace
        namespace = leaving.facts.namespaces.get(name, {"kubernetes.io/metadata.name": name})
        evicted = all(decisions[p.owner].method != "stay" for p in pods)
        if evicted and blocks_own_backend(hook, namespace, [p.labels for p in pods]):
            yield Obstacle(
                code="W109",
                subject=f"webhook {hook.name}",
                workload=pods[0].owner,
                forever=True,
                message=DEADLOCK.format(service=hook.service, node=pods[0].node),
                remedy=DEADLOCK_REMEDY,
            )


def _degraded(leaving: Leaving) -> Iterable[Obstacle]:
    """Yield a warning for each workload that has pods that are not Ready.

    The pods of a Job need not be Ready, so a Job counts only if none of its pods can run.
    """
    for key, pods in leaving.every.items():
        sick = [p for p in pods if not p.ready and not p.terminating]
        kind = leaving.controllers[key].kind
        if not sick or kind == "Pod" or (kind == "Job" and not all(p.waiting for p in pods)):
            continue
        first = sick[0]
        state = first.waiting or ("not scheduled" if not first.node else "not Ready")
        yield Obstacle(
            code="W117",
            workload=key,
            message=f"{len(sick)} of {len(pods)} pods are not Ready already "
            f"({first.key}: {state}).",
            remedy=DEGRADED_REMEDY,
            severity=Severity.WARNING,
        )


def _misnamed(annotations: Iterable[str]) -> Iterable[Obstacle]:
    for said in annotations:
        workload, _, message = said.partition(" ")
        yield Obstacle(
            code="W116",
            subject=workload,
            message=message,
            remedy="Correct the annotation: namespace/Kind/name.",
            severity=Severity.WARNING,
        )
