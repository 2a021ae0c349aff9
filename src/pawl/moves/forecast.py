"""Predict what draining a plan's nodes will need, before the plan is made.

The plan itself resolves some obstacles, which gives a warning and perhaps a temporary change.
Others are a person's to decide and refuse the plan, with the ways that are open.

The scenario is the run's own: one node after the other. If nodes are replaced, each new one is
there first and all old ones are closed. In place, each takes pods again when it is back, so that
pods without another place wait for it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from pawl.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState, Unread
from pawl.model.findings import Finding, Severity
from pawl.model.planned_change import PlannedChange
from pawl.model.settings.pace import Pace
from pawl.model.version import Minor, Version, minor_of, stays_ahead
from pawl.model.version_table import UNHEALTHY_EVICTION_SINCE, WIDE_NODE_SKEW_SINCE
from pawl.moves.moves import WorkloadPlan
from pawl.moves.obstacles import Obstacle
from pawl.moves.planner import plan
from pawl.moves.scenario import Scenario, replace_all, successor
from pawl.workloads.facts import ZONE, Workloads

if TYPE_CHECKING:
    from pawl.model.plan import Target

SAID_ELSEWHERE = frozenset({"W101", "W102", "W109", "W113", "W116", "W119"})
"""Codes that a check of the state says in its own words (PAWL-W001 to W005), or that are
no matter of the plan."""
OBSERVED_KINDS = ("Deployment", "StatefulSet", "DaemonSet")
"""The kinds that PAWL-W003 reports. PAWL-W117 reports unhealthy workloads of other kinds."""


class NodeBound(NamedTuple):
    """The nodes that a workload's pods wait for, and the seconds that one pod needs to restart."""

    nodes: tuple[str, ...]
    restart_seconds: float


class DrainForecast(msgspec.Struct, frozen=True, kw_only=True):
    """`budgets`: the verdict on each budget ("namespace/name") that would never allow an eviction;
    `pods`: on each pod ("namespace/name") of two budgets. `down`: the workloads that miss pods
    while they move. `drain_seconds`: until each node's pods are Ready elsewhere, and have gone.
    `unread`: why nothing is known, and then nothing else is. `unread_objects`: single objects
    that could not be read, and that the forecast leaves out. `unhealthy`: the workloads that have
    pods that are not Ready, each with the Services that select it. `node_bound`: the workloads
    whose pods wait for their node."""

    budgets: dict[str, Obstacle] = {}
    pods: dict[str, Obstacle] = {}
    down: frozenset[str] = frozenset()
    drain_seconds: dict[str, float] = {}
    unhealthy: dict[str, tuple[str, ...]] = {}
    node_bound: dict[str, NodeBound] = {}
    others: tuple[Obstacle, ...] = ()
    temporary_changes: tuple[PlannedChange, ...] = ()
    unread: tuple[Unread, ...] = ()
    unread_objects: tuple[Unread, ...] = ()

    @property
    def known(self) -> bool:
        return not self.unread

    def findings(self) -> Iterator[Finding]:
        for o in self.others:
            yield o.finding()


def nodes_to_drain(state: ClusterState, target: Target) -> tuple[str, ...]:
    """Return the nodes whose kubelet the target changes."""
    if not target.kubernetes or (target.only and "nodes" not in target.only):
        return ()
    goal = Version.parse(target.kubernetes)
    runs = {n.name: Version.parse(n.kubelet) for n in state.nodes if n.kubelet}
    return tuple(
        n.name
        for n in state.nodes
        if (v := runs.get(n.name)) != goal
        and not (v and stays_ahead(v, goal, runs.values()))
        and target.pool in ("", state.pool_of(n))
    )


def forecast_drains(
    facts: Workloads,
    state: ClusterState,
    target: Target,
    *,
    pace: Pace | None = None,
    patience: float,
) -> DrainForecast:
    """Predict the obstacles and times of draining the nodes that the target changes.

    `patience`: seconds that a drain waits for one pod (policy.timeouts.eviction).
    """
    if facts.gaps:
        return DrainForecast(unread=facts.gaps)
    nodes = nodes_to_drain(state, target)
    if not nodes:
        return DrainForecast()
    replaced = target.node_strategy == "replace"
    made = plan(facts, _scenario(facts, nodes, target), pace=pace, patience=patience)
    moving = [w for w in made.workloads if w.moving]
    budgets: dict[str, Obstacle] = {}
    pods: dict[str, Obstacle] = {}
    unhealthy: dict[str, tuple[str, ...]] = {}
    others = []
    for o in made.obstacles:
        if o.code == "W101":
            worse = budgets.get(o.subject)
            if worse is None or worse.resolution:
                budgets[o.subject] = o
        elif o.code == "W102":
            pods.update({p.key: o for p in facts.pods if p.owner == o.workload})
        elif o.code == "W117":
            behind = made.graph.behind
            unhealthy[o.workload] = tuple(s for s in behind if o.workload in behind[s])
            if o.workload.split("/")[1] not in OBSERVED_KINDS:
                others.append(o)
        elif o.resolution == "always-allow" and not _can_evict_unhealthy_pods(state, target):
            remedy = "Fix the pods, or relax the PDB for the upgrade."
            blocker = {"resolution": "", "severity": Severity.BLOCKER, "remedy": remedy}
            others.append(msgspec.structs.replace(o, **blocker))
        elif o.code not in SAID_ELSEWHERE:
            others.append(o)
    restarts = {w.key: w.seconds for w in moving}
    if replaced:
        others += _zones_apart(facts, state, nodes, moving)
    return DrainForecast(
        budgets={k.removeprefix("PodDisruptionBudget "): o for k, o in budgets.items()},
        pods=pods,
        down=frozenset(w.key for w in moving if w.dip > 0 or w.method in ("wait", "decide")),
        drain_seconds={node: round(w.moving, 1) for w in made.waves for node in w.old},
        unhealthy=unhealthy,
        node_bound={
            o.workload: NodeBound(o.nodes, restarts[o.workload]) for o in others if o.nodes
        },
        others=tuple(others),
        temporary_changes=tuple(sorted(_changes_for(moving))),
        unread_objects=facts.unread,
    )


def _can_evict_unhealthy_pods(state: ClusterState, target: Target) -> bool:
    """Return whether the API supports `unhealthyPodEvictionPolicy` when the first node is drained.

    Nodes are drained after the control plane has reached the target. Kubelets with the narrow
    version skew are the exception: they must be upgraded before the API servers reach 1.27.
    """
    kubelets = [minor for node in state.nodes if (minor := minor_of(node.kubelet or ""))]
    if any(minor < WIDE_NODE_SKEW_SINCE for minor in kubelets):
        return False
    return Minor.parse(target.kubernetes) >= UNHEALTHY_EVICTION_SINCE


def _zones_apart(
    facts: Workloads, state: ClusterState, nodes: Sequence[str], moving: Sequence[WorkloadPlan]
) -> Iterator[Obstacle]:
    """Yield the workloads whose volumes lie in a zone that the next new machine may not be in: its
    provider is told the pool alone, and theirs lies in several zones."""
    pools = {n.name: state.pool_of(n) for n in state.nodes if n.name in nodes}
    zones: dict[str, set[str]] = defaultdict(set)
    for node in facts.nodes:
        if pools.get(node.name, CONTROL_PLANE_POOL) != CONTROL_PLANE_POOL and ZONE in node.labels:
            zones[pools[node.name]].add(node.labels[ZONE])
    apart = {p.owner for p in facts.pods if len(zones[pools.get(p.node, "")]) > 1}
    for w in moving:
        if w.zones and w.key in apart:
            yield Obstacle(
                code="W104",
                workload=w.key,
                message=f"has volumes in {' and '.join(w.zones)}, and a new machine of its pool "
                "may come in another zone.",
                remedy="Make a pool for each zone, or use --strategy nodes=in-place.",
            )


def unplanned_changes(
    plan_loosens: Sequence[PlannedChange], now: DrainForecast
) -> tuple[PlannedChange, ...]:
    """Return the temporary changes that are needed now and that the plan does not contain."""
    return tuple(x for x in now.temporary_changes if x not in plan_loosens)


def _scenario(facts: Workloads, nodes: Sequence[str], target: Target) -> Scenario:
    there = {n.name for n in facts.nodes}
    only = [n for n in nodes if n in there]
    if target.node_strategy == "replace":
        return replace_all(facts, version=target.kubernetes, only=only, surge=1)
    old = [n for n in facts.nodes if n.name in only]
    back = tuple(successor(n, f"{n.name} again") for n in old)
    return Scenario(old=tuple(n.name for n in old), new=back, surge=1, in_place=True)


def _changes_for(moving: Sequence[WorkloadPlan]) -> Iterator[PlannedChange]:
    for w in moving:
        restarts = w.method == "surge-restart"
        if restarts:
            yield PlannedChange(what="restart", workload=w.key)
        # Where its pods have come to be on several nodes by then, a restart would move too many.
        if restarts or "scale" in w.resolutions:
            yield PlannedChange(what="scale", workload=w.key)
        if "always-allow" in w.resolutions:
            yield PlannedChange(what="always-allow", workload=w.key)
