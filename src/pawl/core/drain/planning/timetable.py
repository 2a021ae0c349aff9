"""Predicts when each pod starts moving, and how long it takes to drain each group of nodes."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec import structs

from pawl.core.drain.inventory.constraints import PASSIVE_METHODS
from pawl.core.drain.inventory.facts import Pod
from pawl.core.drain.planning.methods import MethodChoice
from pawl.core.drain.planning.move_plan import Move, Wave
from pawl.core.drain.planning.predicted_times import (
    ATTACH_SECONDS,
    BOOT_SECONDS,
    MACHINE_REMOVAL_SECONDS,
    MoveTimes,
)
from pawl.core.drain.planning.schedule import MoveBatch, Schedule, schedule
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.facts.images import registry_of
from pawl.core.model.settings.pace import Pace


@dataclass(slots=True)
class Timetable:
    """Predicts the timing of node drains, one group of nodes (a wave) after another. `plan` stores
    the results in `moves` and `waves`."""

    scope: MoveScope
    decisions: Mapping[str, MethodChoice]
    nodes: Mapping[str, str]
    """The node on which each moving pod's replacement is placed, keyed by pod."""
    times: Mapping[str, MoveTimes]
    """Workload -> the predicted durations of one pod move."""
    pace: Pace
    moves: list[Move] = field(default_factory=list)
    waves: list[Wave] = field(default_factory=list)
    jobs: list[tuple[MoveBatch, ...]] = field(default_factory=list)
    """The pod moves for each group of nodes that are drained together (a wave), grouped by
    workload."""
    _pulled: set[tuple[str, str]] = field(default_factory=set)
    """The (node, image) pairs for which an earlier pod move has already pulled the image."""

    def plan(self) -> None:
        existing = {n.name for n in self.scope.facts.nodes}
        for i, (a, b) in enumerate(self.scope.scenario.waves()):
            self._plan_wave(i, a, b, existing)
        self.moves.sort(key=lambda m: (m.wave, m.start, m.tier, m.workload, m.pod))

    def _plan_wave(self, i: int, a: int, b: int, existing: set[str]) -> None:
        """Plan wave `i`, which drains the scenario's nodes from index `a` up to `b`."""
        clients, cap = self.scope.clients, self.pace.starts(len(self.nodes))
        moving_workloads = {
            key: moving_pods
            for key, pods in self.scope.waves[i].items()
            if self.decisions[key].method not in PASSIVE_METHODS
            and (moving_pods := [p for p in pods if p.key in self.nodes])
        }
        known: dict[str, frozenset[str]] = {}
        jobs = [
            self._batch(key, moving_pods, self._prerequisites(key, moving_workloads, known))
            for key, moving_pods in moving_workloads.items()
        ]
        self.jobs.append(tuple(jobs))
        simulated = schedule(jobs, self.pace, clients, cap)
        self.moves += [
            m for j in jobs for m in self._moves(i, j, moving_workloads[j.workload], simulated)
        ]
        old, new = self.scope.scenario.old[a:b], self.scope.scenario.new[a:b]
        boot = BOOT_SECONDS if any(n.name not in existing for n in new) else 0.0
        # A node attaches its volumes one at a time, which the schedule does not simulate.
        volumes = sum(
            len(p.claims) for moving_pods in moving_workloads.values() for p in moving_pods
        )
        per_node = math.ceil(volumes / max(1, len(self.scope.remaining_nodes) + b))
        moving = max(simulated.seconds, per_node * ATTACH_SECONDS)
        self.waves.append(
            Wave(
                old=old,
                new=tuple(n.name for n in new),
                moves=sum(j.moves for j in jobs),
                move_seconds=moving,
                seconds=boot + MACHINE_REMOVAL_SECONDS + moving,
                peak=simulated.peak,
            )
        )

    def _moves(
        self, wave: int, job: MoveBatch, pods: Sequence[Pod], simulated: Schedule
    ) -> list[Move]:
        return [
            Move(
                pod=p.key,
                uid=p.uid,
                workload=job.workload,
                method=self.decisions[job.workload].method,
                source=p.node,
                target=self.nodes[p.key],
                wave=wave,
                tier=self.scope.positions[job.workload].tier,
                start=start,
                seconds=job.seconds,
            )
            for p, start in zip(pods, sorted(simulated.starts[job.workload]), strict=True)
        ]

    def _prerequisites(
        self, key: str, moving_workloads: Mapping[str, object], known: dict[str, frozenset[str]]
    ) -> frozenset[str]:
        """Return the workloads on the nodes being drained together that must move before the
        workload `key`.

        Dependencies are followed through workloads that do not move in the wave. Workloads in one
        cycle share a tier and do not wait for each other. The search is iterative because chains
        can be long.
        """
        places, work = self.scope.positions, [key]
        while work:
            top = work[-1]
            after = [a for a in places[top].after if a not in places[top].group]
            through = [a for a in after if a not in moving_workloads and a not in known]
            if through:
                work += through
                continue
            work.pop()
            known[top] = frozenset(
                w for a in after for w in ((a,) if a in moving_workloads else known[a])
            )
        return known[key]

    def _batch(self, key: str, moving_pods: Sequence[Pod], after: frozenset[str]) -> MoveBatch:
        images = self.scope.controllers[key].shape.images
        needs = {(self.nodes[p.key], image) for p in moving_pods for image in images} - self._pulled
        self._pulled |= needs
        return MoveBatch(
            workload=key,
            rank=self.scope.positions[key].rank,
            moves=len(moving_pods),
            max_concurrent=self.decisions[key].max_concurrent,
            after=tuple(sorted(after)),
            dependencies=tuple(sorted(self.scope.dependencies[key])),
            registry=registry_of(images[0] if images else ""),
            pulls=len({node for node, _ in needs}),
            **structs.asdict(self.times[key]),
        )
