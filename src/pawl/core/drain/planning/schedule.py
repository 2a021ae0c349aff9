"""Simulates when each pod starts moving during a drain, under the concurrency limits that are
configured in `policy.pace`.

Moves run concurrently under four limits: pod starts in total, pods per workload, reconnecting
clients per dependency, and image pulls per registry. A workload starts after its dependencies have
settled and all earlier categories of workloads are Ready. Among the eligible workloads, the one
with the longest critical path starts first. This is list scheduling, which is within a factor of 2
- 1/m of the optimum (Graham, 1969).
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from pawl.core.drain.inventory.facts import FrozenStruct
from pawl.core.drain.planning.predicted_times import PULL_SECONDS, MoveTimes
from pawl.core.model.settings.pace import Pace


class MoveBatch(MoveTimes, frozen=True, kw_only=True):
    """The pod moves of one workload off one group of nodes that are drained together.

    Each move occupies a slot of every applicable limit until its replacement pod is Ready.

    Attributes:
        rank: The workload's category. Lower ranks move first.
        moves: The number of pods to move.
        max_concurrent: The number of pods that may move concurrently.
        after: The workloads that must be Ready first. Those that are also in `dependencies` must
            have settled.
        dependencies: The workloads that this workload connects to.
        pulls: The number of moves, counted from the first, that pull an image from `registry`.
    """

    workload: str
    rank: int
    moves: int
    max_concurrent: int
    after: tuple[str, ...] = ()
    dependencies: tuple[str, ...] = ()
    registry: str = ""
    pulls: int = 0

    @property
    def unthrottled_seconds(self) -> float:
        """The seconds until the workload's last replacement pod is Ready, if no other workload
        delays its pod moves."""
        return math.ceil(self.moves / self.max_concurrent) * self.seconds


class _BatchState:
    """The simulated progress of one workload's pod moves off one group of nodes that are drained
    together."""

    __slots__ = ("done", "in_flight", "job", "left", "pulls", "queued", "woken_by")

    def __init__(self, job: MoveBatch) -> None:
        self.job = job
        self.left = job.moves
        self.pulls = job.pulls
        self.done = self.in_flight = 0
        self.queued = False
        self.woken_by = ""


class Schedule(FrozenStruct, frozen=True, kw_only=True):
    """The start time of each pod move by workload, and the total duration, in seconds."""

    starts: dict[str, tuple[float, ...]]
    seconds: float
    peak: int
    """The highest number of concurrent pod starts."""


def schedule(
    jobs: Sequence[MoveBatch], pace: Pace, clients: Mapping[str, int], cap: int = 0
) -> Schedule:
    """Simulate the pod moves of a drain under all concurrency limits, until the last old pod has
    terminated.

    Args:
        jobs: The batches, sorted by rank and with dependencies first.
        pace: Concurrency limits.
        clients: The number of client pods of each dependency.
        cap: The limit on concurrent pod starts, or 0 to derive it from `pace`.
    """
    return _Simulator(jobs, pace, clients, cap).run()


class _Simulator:
    """A discrete-event simulation of pod moves.

    A workload that is blocked by a limit waits in that limit's queue. When a slot becomes free, the
    waiting workloads are tried in order of urgency until one takes it.
    """

    def __init__(
        self, jobs: Sequence[MoveBatch], pace: Pace, clients: Mapping[str, int], cap: int
    ) -> None:
        self.pace = pace
        self.states = {j.workload: _BatchState(j) for j in jobs if j.moves}
        self.starts: dict[str, list[float]] = {w: [] for w in self.states}
        self.cap = cap or pace.starts(sum(j.moves for j in jobs))
        self.waiting, self.dependents = _wait_graph(list(self.states.values()))
        self.remaining = _critical_path_seconds(jobs, self.dependents)
        self.limit: dict[str, int] = {}
        for j in jobs:
            for p in j.dependencies:
                self.limit[p] = pace.clients(clients.get(p, 1))
            self.limit[f"pull {j.registry}"] = pace.max_pulls
        self.used: Counter[str] = Counter()
        self.parked: dict[str, list[tuple[float, str]]] = defaultdict(list)
        self.queue: list[tuple[float, str]] = []
        self.events: list[tuple[float, int, str, str]] = []
        self.sequence = itertools.count()
        self.clock = self.end = 0.0
        self.in_flight = self.peak = self.settled = 0

    def run(self) -> Schedule:
        for workload, count in self.waiting.items():
            if not count:
                self._enqueue(workload)
        while True:
            self._start_all()
            if not self.events:
                break
            self.clock, _, event, workload = heapq.heappop(self.events)
            match event:
                case "pulled":
                    self._free(f"pull {self.states[workload].job.registry}")
                case "end":
                    self._finish_move(self.states[workload])
                case "whole":
                    self.settled += 1
                    self._unblock_dependents(workload, settled=False)
                case _:
                    self._unblock_dependents(workload, settled=True)
        assert self.settled == len(self.states), "a batch is waiting for an event that never occurs"
        return Schedule(
            starts={w: tuple(starts) for w, starts in self.starts.items()},
            seconds=self.end,
            peak=self.peak,
        )

    def _unblock_dependents(self, workload: str, *, settled: bool) -> None:
        """Unblock the workloads that wait for this one in the simulated drain. Those that depend on
        it are only unblocked once it has stayed Ready long enough (`settled`)."""
        for other in self.dependents.get(workload, ()):
            if (workload in self.states[other].job.dependencies) is settled:
                self.waiting[other] -= 1
                if not self.waiting[other]:
                    self._enqueue(other)

    def _add_event(self, seconds: float, event: str, workload: str) -> None:
        heapq.heappush(self.events, (self.clock + seconds, next(self.sequence), event, workload))

    def _enqueue(self, workload: str, woken: str = "") -> None:
        s = self.states[workload]
        if s.left and not s.queued and s.in_flight < s.job.max_concurrent:
            s.queued, s.woken_by = True, woken
            heapq.heappush(self.queue, (-self.remaining[workload], workload))
        elif woken:
            self._wake(woken)

    def _wake(self, cap: str) -> None:
        """Enqueue the most urgent workload that is blocked by the concurrency limit `cap`, if that
        limit has a free slot."""
        if self.parked[cap] and self.used[cap] < self.limit[cap]:
            self._enqueue(heapq.heappop(self.parked[cap])[1], cap)

    def _free(self, cap: str) -> None:
        self.used[cap] -= 1
        self._wake(cap)

    def _exhausted_limit(self, s: _BatchState) -> str | None:
        for p in s.job.dependencies:
            if self.used[p] >= self.limit[p]:
                return p
        pull = f"pull {s.job.registry}"
        return pull if s.pulls and self.used[pull] >= self.limit[pull] else None

    def _start_all(self) -> None:
        while self.queue and self.in_flight < self.cap:
            urgency, workload = heapq.heappop(self.queue)
            s = self.states[workload]
            s.queued, woken = False, s.woken_by
            if cap := self._exhausted_limit(s):
                heapq.heappush(self.parked[cap], (urgency, workload))
                if woken and woken != cap:
                    self._wake(woken)
                continue
            self._start(s)
            self._enqueue(workload)
            if woken:
                self._wake(woken)

    def _start(self, s: _BatchState) -> None:
        workload = s.job.workload
        s.left -= 1
        s.in_flight += 1
        self.in_flight += 1
        self.peak = max(self.peak, self.in_flight)
        self.used.update(s.job.dependencies)
        if s.pulls:
            s.pulls -= 1
            self.used[f"pull {s.job.registry}"] += 1
            self._add_event(min(PULL_SECONDS, s.job.seconds), "pulled", workload)
        self.starts[workload].append(self.clock)
        self.end = max(self.end, self.clock + max(s.job.seconds, s.job.gone))
        self._add_event(s.job.seconds, "end", workload)

    def _finish_move(self, s: _BatchState) -> None:
        s.in_flight -= 1
        s.done += 1
        self.in_flight -= 1
        for p in s.job.dependencies:
            self._free(p)
        self._enqueue(s.job.workload)
        if s.done == s.job.moves:
            self._add_event(0.0, "whole", s.job.workload)
            self._add_event(self.pace.settle, "settled", s.job.workload)


def _wait_graph(states: Sequence[_BatchState]) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Return the number of prerequisites of each workload, and the workloads that wait for each.

    Every workload also waits for all workloads of the previous rank.
    """
    here = {s.job.workload for s in states}
    by_rank: dict[int, list[str]] = defaultdict(list)
    for s in states:
        by_rank[s.job.rank].append(s.job.workload)
    ranks = sorted(by_rank)
    before = {r: ranks[i - 1] for i, r in enumerate(ranks) if i}
    waiting: dict[str, int] = {}
    dependents: dict[str, list[str]] = defaultdict(list)
    for s in states:
        needs = {a for a in s.job.after if a in here}
        if s.job.rank in before:
            needs |= set(by_rank[before[s.job.rank]])
        waiting[s.job.workload] = len(needs)
        for need in needs:
            dependents[need].append(s.job.workload)
    return waiting, dependents


def dependency_levels(jobs: Sequence[MoveBatch]) -> dict[str, int]:
    """Return each workload's level in the drain order: 0 if it waits for no other workload,
    otherwise one more than the highest level among those that it waits for.

    `jobs` must be sorted by rank and with dependencies first.
    """
    waiting, dependents = _wait_graph([_BatchState(j) for j in jobs if j.moves])
    level = dict.fromkeys(waiting, 0)
    for workload in level:
        for other in dependents.get(workload, ()):
            level[other] = max(level[other], level[workload] + 1)
    return level


def _critical_path_seconds(
    jobs: Sequence[MoveBatch], dependents: Mapping[str, Iterable[str]]
) -> dict[str, float]:
    """Return, for each workload, the longest time from when its pods start moving until all
    workloads that depend on it have moved (the critical path)."""
    left: dict[str, float] = {}
    for j in reversed(jobs):
        after = max((left.get(d, 0.0) for d in dependents.get(j.workload, ())), default=0.0)
        left[j.workload] = j.unthrottled_seconds + after
    return left
