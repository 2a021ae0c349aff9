"""Time series types, and their grouping by workload, by node, and into new and old nodes."""

import math
import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from pawl.core.model.plural import counted
from pawl.core.model.verification import Control
from pawl.core.verify.analysis.checks import MetricCheck

CLUSTER_GROUP = "the cluster"
WARM_UP = 120.0
"""Seconds after its start during which a pod is not evaluated (default of `metrics.warm_up`)."""
TREND_WARM_UP_FACTOR = 2.5
"""The factor by which a new pod's warm-up period is extended for metric checks that look for steady
growth, so that its caches have mostly filled before it is evaluated."""


class Series(msgspec.Struct, frozen=True, kw_only=True):
    """A labeled time series. `at` holds ascending Unix timestamps, and no value is NaN."""

    labels: dict[str, str]
    at: tuple[float, ...]
    values: tuple[float, ...]


class Line(msgspec.Struct, frozen=True, kw_only=True):
    """A metric's time series for one node, or for one earlier week that serves as a baseline."""

    subject: str
    at: tuple[float, ...]
    values: tuple[float, ...]


class PodPlacement(msgspec.Struct, frozen=True, kw_only=True):
    """The node that a pod ran on, and the period during which it ran there.

    `workload` has the form "shop/Deployment/web". `until` is when the pod was last seen, or
    infinity if it is still running. A rescheduled StatefulSet pod keeps its name, so it has two
    placements.
    """

    namespace: str
    pod: str
    node: str
    workload: str
    since: float
    until: float = math.inf


class NodeSplit(msgspec.Struct, frozen=True, kw_only=True):
    """The new nodes, the old nodes, and the placement of pods on them.

    `upgraded_at` holds the time of each in-place upgrade. Before that time, the node counts as old.
    """

    new: frozenset[str]
    old: frozenset[str]
    placements: tuple[PodPlacement, ...] = ()
    upgraded_at: dict[str, float] = {}

    @property
    def nodes(self) -> frozenset[str]:
        return self.new | self.old

    def parts(self, node: str, series: Series) -> Iterator[tuple[bool, Series]]:
        """Yield the parts of a node's time series from after and before its in-place upgrade, as
        (is_new, series) pairs. The series of any other node is yielded whole."""
        upgrade_time = self.upgraded_at.get(node) if node in self.new else None
        if upgrade_time is None:
            yield node in self.new, series
        else:
            yield True, between(series, upgrade_time, math.inf)
            yield False, between(series, -math.inf, upgrade_time)


class MetricComparison(msgspec.Struct, frozen=True, kw_only=True):
    """The data that one metric check compares for a workload, the nodes, or the whole cluster.

    `treatment` holds the series of new nodes. `before` holds the baseline from before the upgrade,
    which is used to recognize existing problems. `is_recovering` means that the latest sample of a
    limit check violates the limit because of a restart by pawl.
    """

    check: MetricCheck
    group: str
    treatment: tuple[Line, ...] = ()
    control: tuple[Line, ...] = ()
    control_type: Control = "none"
    before: tuple[Line, ...] = ()
    is_recovering: bool = False


def finite(at: Iterable[float], values: Iterable[float]) -> tuple[tuple[float, ...], ...]:
    """Return (timestamps, values) without NaN and extreme values.

    NaN means missing data and must not be treated as zero. Values of magnitude 1e30 or more are not
    real measurements and could overflow in later calculations.
    """
    pairs = [(t, v) for t, v in zip(at, values, strict=True) if abs(v) < 1e30]
    return tuple(t for t, _ in pairs), tuple(v for _, v in pairs)


def group_series(
    gate: MetricCheck,
    series: Sequence[Series],
    split: NodeSplit,
    *,
    warm_up: float = WARM_UP,
) -> dict[str, tuple[tuple[Line, ...], tuple[Line, ...]]]:
    """Group query results by workload or node into (series on new nodes, series on old nodes).

    Samples from a pod's warm-up period are dropped, as are series of unknown pods and nodes.
    """
    if gate.by == "cluster":
        return {
            _name(s, alone=len(series) == 1): (
                (Line(subject=_name(s, alone=False), at=s.at, values=s.values),),
                (),
            )
            for s in series
        }
    gathered: dict[tuple[str, str, bool], list[Series]] = {}
    if gate.by == "node":
        for s in series:
            if (node := s.labels.get("node", "")) in split.nodes:
                for new, part in split.parts(node, s):
                    gathered.setdefault(("nodes", node, new), []).append(part)
    else:
        pods: dict[tuple[str, str], list[PodPlacement]] = {}
        for p in sorted(split.placements, key=lambda p: p.since):
            pods.setdefault((p.namespace, p.pod), []).append(p)
        for s in series:
            placements = pods.get((s.labels.get("namespace", ""), s.labels.get("pod", "")), [])
            for i, placement in enumerate(placements):
                if placement.node in split.nodes:
                    end = placements[i + 1].since if i + 1 < len(placements) else math.inf
                    warmed_up = between(s, placement.since + warm_up_seconds(gate, warm_up), end)
                    for new, part in split.parts(placement.node, warmed_up):
                        gathered.setdefault((placement.workload, placement.node, new), []).append(
                            part
                        )
    groups: dict[str, tuple[list[Line], list[Line]]] = {}
    for (group, node, new), parts in sorted(gathered.items()):
        line = mean_of(node, parts)
        if line.at:
            groups.setdefault(group, ([], []))[0 if new else 1].append(line)
    return {g: (tuple(new), tuple(old)) for g, (new, old) in groups.items()}


def warm_up_seconds(gate: MetricCheck, warm_up: float) -> float:
    """Return how many seconds after its start a pod is excluded from this metric check."""
    return warm_up * (TREND_WARM_UP_FACTOR if gate.kind == "trend" else 1.0)


def _name(series: Series, *, alone: bool) -> str:
    """Return a display name for one time series from a cluster-wide query, built from its labels if
    it has any."""
    labels = ",".join(f"{k}={v}" for k, v in sorted(series.labels.items()) if k != "__name__")
    return CLUSTER_GROUP if alone or not labels else labels


def between(series: Series, start: float, end: float) -> Series:
    """Return the part of a series from `start` (inclusive) to `end` (exclusive)."""
    kept = [(t, v) for t, v in zip(series.at, series.values, strict=True) if start <= t < end]
    return Series(
        labels=series.labels, at=tuple(t for t, _ in kept), values=tuple(v for _, v in kept)
    )


def mean_of(subject: str, series: Sequence[Series]) -> Line:
    """Average several series at each timestamp where at least one of them has a value."""
    if len(series) == 1:
        return Line(subject=subject, at=series[0].at, values=series[0].values)
    at: dict[float, list[float]] = {}
    for s in series:
        for t, v in zip(s.at, s.values, strict=True):
            at.setdefault(t, []).append(v)
    times = sorted(at)
    return Line(
        subject=subject, at=tuple(times), values=tuple(statistics.fmean(at[t]) for t in times)
    )


MAX_GROWTH_FACTOR = 2.0
"""The maximum factor by which an earlier week's metric values are scaled up or down to account for
growth since then. A larger change is not ordinary growth."""


def growth_factor(now_before: Sequence[Line], then_before: Sequence[Line]) -> float:
    """Estimate how much a metric has grown since an earlier week, or return 1.0 if unknown.

    The factor compares the hour before each period, which corrects for daily and seasonal load.
    """
    now = [v for line in now_before for v in line.values]
    then = [v for line in then_before for v in line.values]
    if not now or not then:
        return 1.0
    a, b = statistics.fmean(now), statistics.fmean(then)
    if a <= 0 or b <= 0:
        return 1.0
    return min(max(a / b, 1 / MAX_GROWTH_FACTOR), MAX_GROWTH_FACTOR)


def weekly_control(number: int, line: Line, factor: float, offset_seconds: float) -> Line:
    """Turn a metric's time series from an earlier week into a baseline for the present, by scaling
    it by `factor` and shifting it in time."""
    return Line(
        subject=f"{counted(number, 'week')} ago",
        at=tuple(t + offset_seconds for t in line.at),
        values=tuple(v * factor for v in line.values),
    )


def pooled(subject: str, lines: Sequence[Line]) -> Line:
    return mean_of(subject, [Series(labels={}, at=line.at, values=line.values) for line in lines])


def within(line: Line, start: float, end: float) -> Line:
    """Return the points from `start` to `end`, both included."""
    a, b = bisect_left(line.at, start), bisect_right(line.at, end)
    return Line(subject=line.subject, at=line.at[a:b], values=line.values[a:b])
