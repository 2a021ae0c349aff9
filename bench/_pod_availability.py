"""Compute the impact of workload moves on pods from watch events, without any I/O.

Pass in each event with its arrival time; the results cover the whole measurement. A pod counts as
serving while it is Ready and not terminating, which is when a Service sends it new connections.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any


@dataclass
class Pod:
    name: str
    app: str
    node: str = ""
    ready: bool = False
    terminating: bool = False
    new: bool = False
    """Whether the pod was created after the measurement started."""
    started_at: float = 0.0
    ready_at: float | None = None
    deleted_at: float | None = None
    """The time at which the pod's deletion was requested."""
    exited: bool = False

    @property
    def is_serving(self) -> bool:
        return self.ready and not self.terminating


@dataclass
class PodAvailability:
    """Pod availability statistics for a workload move. Apps are identified by the `app` label.

    Attributes:
        old_nodes: The nodes being removed.
        desired: The desired number of replicas, by app.
        min_healthy: The number of healthy pods that the PDB requires, by app.
        surging: The apps that support surge pods.
    """

    old_nodes: frozenset[str]
    desired: dict[str, int]
    min_healthy: dict[str, int]
    surging: frozenset[str]
    started_at: float
    pods: dict[str, Pod] = field(default_factory=dict)
    missing: dict[str, float] = field(default_factory=lambda: defaultdict(float))
    """Pod-seconds of missing replicas (desired minus ready), by app."""
    gaps: list[tuple[float, float, str]] = field(default_factory=list)
    """(start, end, app) for each interval in which replicas were missing."""
    pdb_violations: list[str] = field(default_factory=list)
    moved_to_old_nodes: list[str] = field(default_factory=list)
    """The pods that were rescheduled onto an old node."""
    peak_starts: int = 0
    startup_seconds: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """Seconds from each new pod's first event until it was Ready, by app."""
    shutdown_seconds: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """Seconds from each old pod's deletion request until its containers exited, by app.

    The pod object and its node can outlive the containers.
    """
    pods_to_move: int = 0
    starts: int = 0
    _at: float = 0.0
    _violating_apps: set[str] = field(default_factory=set)

    def record_initial_pods(self, items: list[dict[str, Any]]) -> None:
        """Record the pods that exist at the start of the measurement."""
        self._at = self.started_at
        for item in items:
            self._update_pod(self.started_at, item, new=False)
        self.pods_to_move = sum(
            p.node in self.old_nodes and p.app in self.desired for p in self.pods.values()
        )

    def record_event(self, at: float, kind: str, item: dict[str, Any]) -> None:
        """Process one pod watch event ("ADDED", "MODIFIED" or "DELETED") received at `at`."""
        self.advance_to(at)
        if item["metadata"]["name"].startswith("pawl-image-check-"):
            return  # A test copy runs no code.
        if kind == "DELETED":
            if (deleted := self.pods.pop(item["metadata"]["uid"], None)) is not None:
                self._record_exit(at, deleted)
        else:
            self._update_pod(at, item, new=True)
        self._check_limits(at)

    def advance_to(self, at: float) -> None:
        """Advance the time to `at` with no pod changes, accumulating missing replicas."""
        span, self._at = max(0.0, at - self._at), max(at, self._at)
        for app, desired in self.desired.items():
            shortfall = max(0, desired - self.serving(app))
            self.missing[app] += span * shortfall
            if span and shortfall:
                self.gaps.append((at - span, at, app))

    def serving(self, app: str) -> int:
        return sum(p.app == app and p.is_serving for p in self.pods.values())

    def _update_pod(self, at: float, item: dict[str, Any], *, new: bool) -> None:
        meta, status = item["metadata"], item.get("status", {})
        pod = self.pods.get(meta["uid"])
        if pod is None:
            app = (meta.get("labels") or {}).get("app", "")
            pod = self.pods[meta["uid"]] = Pod(meta["name"], app, new=new, started_at=at)
        node = item.get("spec", {}).get("nodeName", "")
        if node and not pod.node:
            pod.node = node
            if pod.new:
                self.starts += 1
                if node in self.old_nodes:
                    self.moved_to_old_nodes.append(f"{pod.name} on {node}")
        pod.terminating = bool(meta.get("deletionTimestamp"))
        if pod.terminating and pod.deleted_at is None:
            pod.deleted_at = at
        if status.get("phase") in ("Succeeded", "Failed"):
            self._record_exit(at, pod)
        conditions = status.get("conditions") or ()
        pod.ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
        if pod.ready and pod.ready_at is None:
            pod.ready_at = at
            if pod.new:
                self.startup_seconds[pod.app].append(at - pod.started_at)

    def _record_exit(self, at: float, pod: Pod) -> None:
        if not (pod.new or pod.exited) and pod.deleted_at is not None:
            pod.exited = True
            self.shutdown_seconds[pod.app].append(at - pod.deleted_at)

    def _check_limits(self, at: float) -> None:
        starting = sum(
            p.new and p.ready_at is None and not p.terminating for p in self.pods.values()
        )
        self.peak_starts = max(self.peak_starts, starting)
        for app, minimum in self.min_healthy.items():
            healthy = self.serving(app)
            if healthy < minimum and app not in self._violating_apps:
                self.pdb_violations.append(
                    f"{app} had {healthy} of {minimum} required pods after "
                    f"{at - self.started_at:.1f} s"
                )
            (self._violating_apps.add if healthy < minimum else self._violating_apps.discard)(app)

    # -- results

    @property
    def lost_pod_seconds(self) -> float:
        """Return the pod-seconds of missing replicas for apps that support surge pods."""
        return sum(s for app, s in self.missing.items() if app in self.surging)

    @property
    def amplification(self) -> float:
        """Return the pod starts per pod that had to move. The ideal value is 1."""
        return self.starts / self.pods_to_move if self.pods_to_move else 0.0
