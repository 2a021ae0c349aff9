"""Computes the impact of workload moves on pods from watch events, without any I/O.

Pass in each event with its arrival time; the results cover the whole measurement. A pod counts as
serving while it is Ready and not terminating, which is when a Service sends it new connections.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any


@dataclass
class Pod:
    name: str
    app: str
    node: str = ""
    ready: bool = False
    leaving: bool = False
    new: bool = False
    """Whether the pod was created after the measurement started."""
    began: float = 0.0
    ready_at: float | None = None
    asked_at: float | None = None
    """The time at which the pod's deletion was requested."""
    ended: bool = False

    @property
    def serves(self) -> bool:
        return self.ready and not self.leaving


@dataclass
class Movement:
    """Pod availability statistics for a workload move. Apps are identified by the `app` label.

    Attributes:
        old: The nodes being removed.
        desired: The desired number of replicas, by app.
        budgets: The number of healthy pods that the PDB requires, by app.
        surging: The apps that support surge pods.
    """

    old: frozenset[str]
    desired: dict[str, int]
    budgets: dict[str, int]
    surging: frozenset[str]
    began: float
    pods: dict[str, Pod] = field(default_factory=dict)
    missing: dict[str, float] = field(default_factory=lambda: defaultdict(float))
    """Pod-seconds of missing replicas (desired minus ready), by app."""
    gaps: list[tuple[float, float, str]] = field(default_factory=list)
    """(start, end, app) for each interval in which replicas were missing."""
    breaches: list[str] = field(default_factory=list)
    back: list[str] = field(default_factory=list)
    """The pods that were rescheduled onto an old node."""
    peak: int = 0
    seconds: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """Seconds from each new pod's first event until it was Ready, by app."""
    ends: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """Seconds from each old pod's deletion request until its containers exited, by app.

    The pod object and its node can outlive the containers.
    """
    moving: int = 0
    starts: int = 0
    _at: float = 0.0
    _breached: set[str] = field(default_factory=set)

    def first(self, items: list[dict[str, Any]]) -> None:
        """Record the pods that exist at the start of the measurement."""
        self._at = self.began
        for item in items:
            self._take(self.began, item, new=False)
        self.moving = sum(p.node in self.old and p.app in self.desired for p in self.pods.values())

    def event(self, at: float, kind: str, item: dict[str, Any]) -> None:
        """Process one watch event ("ADDED", "MODIFIED" or "DELETED")."""
        self.until(at)
        if kind == "DELETED":
            if (gone := self.pods.pop(item["metadata"]["uid"], None)) is not None:
                self._ended(at, gone)
        else:
            self._take(at, item, new=True)
        self._look(at)

    def until(self, at: float) -> None:
        """Advance the time to `at` with no pod changes, accumulating missing replicas."""
        span, self._at = max(0.0, at - self._at), max(at, self._at)
        for app, wanted in self.desired.items():
            short = max(0, wanted - self.serving(app))
            self.missing[app] += span * short
            if span and short:
                self.gaps.append((at - span, at, app))

    def serving(self, app: str) -> int:
        return sum(p.app == app and p.serves for p in self.pods.values())

    def _take(self, at: float, item: dict[str, Any], *, new: bool) -> None:
        meta, status = item["metadata"], item.get("status", {})
        pod = self.pods.get(meta["uid"])
        if pod is None:
            app = (meta.get("labels") or {}).get("app", "")
            pod = self.pods[meta["uid"]] = Pod(meta["name"], app, new=new, began=at)
        node = item.get("spec", {}).get("nodeName", "")
        if node and not pod.node:
            pod.node = node
            if pod.new:
                self.starts += 1
                if node in self.old:
                    self.back.append(f"{pod.name} on {node}")
        pod.leaving = bool(meta.get("deletionTimestamp"))
        if pod.leaving and pod.asked_at is None:
            pod.asked_at = at
        if status.get("phase") in ("Succeeded", "Failed"):
            self._ended(at, pod)
        conditions = status.get("conditions") or ()
        pod.ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
        if pod.ready and pod.ready_at is None:
            pod.ready_at = at
            if pod.new:
                self.seconds[pod.app].append(at - pod.began)

    def _ended(self, at: float, pod: Pod) -> None:
        if not (pod.new or pod.ended) and pod.asked_at is not None:
            pod.ended = True
            self.ends[pod.app].append(at - pod.asked_at)

    def _look(self, at: float) -> None:
        flying = sum(p.new and p.ready_at is None and not p.leaving for p in self.pods.values())
        self.peak = max(self.peak, flying)
        for app, least in self.budgets.items():
            healthy = self.serving(app)
            if healthy < least and app not in self._breached:
                self.breaches.append(
                    f"{app} had {healthy} of {least} healthy after {at - self.began:.1f} s"
                )
            (self._breached.add if healthy < least else self._breached.discard)(app)

    # -- results

    @property
    def dip(self) -> float:
        """Return the pod-seconds of missing replicas for apps that support surge pods."""
        return sum(s for app, s in self.missing.items() if app in self.surging)

    @property
    def amplification(self) -> float:
        return self.starts / self.moving if self.moving else 0.0
