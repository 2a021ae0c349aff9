"""Query the metrics server for each metric check and arrange the results for evaluation.

A failed query is always reported as an error and is never silently skipped. Historical data does
not change, so it is queried once and cached.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import anyio
import msgspec

from pawl.measure.gates import LAG, WINDOW, Gate
from pawl.measure.hypothesis import LEAST, same_minutes
from pawl.measure.placement import placed
from pawl.measure.promql import narrowed
from pawl.measure.reading import Reading
from pawl.measure.rules import Rule, judge_rule
from pawl.measure.series import (
    WHOLE,
    Line,
    Placed,
    Series,
    Sides,
    Split,
    arrange,
    grown,
    mean_of,
    pooled,
    week,
    within,
    young,
)
from pawl.model.errors import PawlError
from pawl.model.settings.metrics import MetricsConfig
from pawl.ports.metrics import Metrics

AT_ONCE = 4
"""Limit on concurrent queries, because the metrics server also has other clients."""
HOUR = 3600.0
WEEK = 7 * 24 * HOUR
WEEKS = 3
COARSE = 4
"""Historical data is only a baseline, so it is queried at four times the normal step."""
POINTS = 120
"""Maximum number of points in a pod placement query, regardless of the length of the run."""
ELDERS = 4
"""Number of old pods per workload whose early history serves as the control for a trend."""
LATELY = 1.0
"""A pod seen within this many seconds of the end of the range counts as still running."""
STARTS = (
    "max by (namespace, pod) (kube_pod_start_time) or "
    'max by (namespace, pod) (container_start_time_seconds{container!=""})'
)
SERVER_ALERTS = 'ALERTS{alertstate=~"pending|firing"}'


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """The nodes and the time range that metric checks compare. Times are Unix seconds.

    If there are no new nodes, only limits and alerting rules are evaluated, over all nodes.

    Attributes:
        new: Names of the upgraded nodes.
        old: Names of the other nodes, including those that have since been removed.
        since: When the evaluation of new nodes starts.
        begun: When the first change was made. Earlier data is the baseline.
        excused: Until when alerts about a host are expected, keyed by name and address. The value
            is infinity while a step is changing the host.
        turned: When each node that was upgraded in place got its new version.
    """

    new: frozenset[str]
    old: frozenset[str]
    since: float
    begun: float
    now: float
    excused: dict[str, float] = {}
    turned: dict[str, float] = {}


class Measured(msgspec.Struct, frozen=True, kw_only=True):
    """The data from one poll of the metrics server. `errors` describes the failed queries."""

    sides: tuple[Sides, ...]
    rules: tuple[Reading, ...]
    errors: tuple[str, ...]


class Measurer:
    """Collects the data for one cluster's metric checks.

    `window` is the longest period that is evaluated, in seconds.
    """

    def __init__(
        self,
        metrics: Metrics,
        config: MetricsConfig,
        gates: Sequence[Gate],
        rules: Sequence[Rule] = (),
        *,
        window: float = HOUR,
    ) -> None:
        self.gates = tuple(gates)
        self.rules = tuple(rules)
        self.metrics = metrics
        self._config = config
        self._window = window
        self._kept: dict[tuple[str, float, float, float], tuple[Series, ...]] = {}
        """Historical query results used by the current poll. The compared range moves with time, so
        results that a poll no longer uses are dropped."""
        self._before = self._kept
        self._weeks: dict[tuple[str, float], dict[str, tuple[Line, ...]]] = {}
        """Each group's time series from an earlier week, keyed by check name and start time."""
        self._busy = anyio.CapacityLimiter(AT_ONCE)

    @property
    def warm_up(self) -> float:
        """Return how many seconds after its start a pod is excluded from metric checks."""
        return self._config.warm_up

    async def measure(self, situation: Situation) -> Measured:
        """Query the data for all metric checks and evaluate the alerting rules.

        Failed queries are reported in the result's `errors` instead of being raised.
        """
        self._before, self._kept, self._weeks = self._kept, {}, {}
        now = situation.now
        since = self._whole(max(situation.since, now - self._window))
        baseline_end = self._whole(min(situation.begun, since))
        situation = msgspec.structs.replace(situation, since=since, begun=baseline_end)
        errors: list[str] = []
        pods: tuple[Placed, ...] = ()
        try:
            pods = await self.pods(baseline_end - HOUR, now)
            if pods and all(p.until < math.inf for p in pods):
                ago = now - max(p.until for p in pods)
                errors.append(
                    "pod placement: the query `metrics.placement` "
                    f"({self._config.placement}) has returned no data for {ago:.0f} s"
                )
        except PawlError as error:
            errors.append(f"pod placement: {error}")
        comparisons: list[list[Sides]] = [[] for _ in self.gates]
        rules: list[Reading] = []

        async def collect_check(index: int, gate: Gate) -> None:
            try:
                comparisons[index] = await self._sides(gate, situation, pods, errors)
            except PawlError as error:
                errors.append(f"metric check {gate.name}: {error}")

        async def check_server_rules() -> None:
            try:
                rules.extend(await self._judge_server_rules(situation))
            except PawlError as error:
                errors.append(f"alerting rules on the server: {error}")

        async def check_rule(rule: Rule) -> None:
            try:
                rules.append(await self._judge_rule(rule, situation))
            except PawlError as error:
                errors.append(f"rule {rule.name} of {rule.source}: {error}")

        async with anyio.create_task_group() as group:
            for index, gate in enumerate(self.gates):
                group.start_soon(collect_check, index, gate)
            for rule in self.rules:
                group.start_soon(check_rule, rule)
            if self._config.server_rules:
                group.start_soon(check_server_rules)
        return Measured(
            sides=tuple(s for batch in comparisons for s in batch),
            rules=tuple(sorted(rules, key=lambda r: r.gate)),
            errors=tuple(dict.fromkeys(errors)),
        )

    # -- queries -----------------------------------------------------------------------------------

    def _whole(self, at: float) -> float:
        return at - at % self._config.step

    def _promql(self, gate: Gate) -> str:
        return gate.query.replace(WINDOW, f"{self._config.rate_window:g}s")

    async def _range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        async with self._busy:
            return await self.metrics.range(query, start, end, step)

    async def _past(self, query: str, start: float, end: float) -> tuple[Series, ...]:
        """Run a cached range query over a past period, at reduced resolution."""
        return await self._once(query, start, end, self._config.step * COARSE)

    async def _once(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        key = (query, start, end, step)
        if key in self._before:
            self._kept[key] = self._before[key]
        elif key not in self._kept:
            self._kept[key] = await self._range(query, start, end, step)
        return self._kept[key]

    async def pods(self, start: float, end: float) -> tuple[Placed, ...]:
        """Return the node placement of every pod that ran between `start` and `end`."""
        query = self._config.placement
        step = self._config.step * COARSE
        step *= max(1, math.ceil((end - start) / step / POINTS))
        seen = await self._range(query, start, end, step)
        async with self._busy:
            current = await self.metrics.query(query, end)
            started = await self.metrics.query(STARTS, end)
        starts = {
            (s.labels.get("namespace", ""), s.labels.get("pod", "")): s.values[-1] for s in started
        }
        return placed((*seen, *current), starts, first=start, lately=end - LATELY)

    # -- metric checks -----------------------------------------------------------------------------

    async def _sides(
        self, gate: Gate, situation: Situation, pods: tuple[Placed, ...], errors: list[str]
    ) -> list[Sides]:
        all_nodes = frozenset(p.node for p in pods) | situation.new | situation.old
        comparing = bool(situation.new)
        if not comparing and gate.kind != "limit" and gate.by != "cluster":
            return []
        split = (
            Split(new=situation.new, old=situation.old, placed=pods, turned=situation.turned)
            if comparing
            else Split(new=all_nodes, old=frozenset(), placed=pods)
        )
        query = self._promql(gate)
        current = await self._range(query, situation.since, situation.now, self._config.step)
        past = await self._past(query, situation.begun - HOUR, situation.begun - self._config.step)
        if gate.by == "pod" and current and not pods:
            errors.append(
                f"metric check {gate.name}: pod placement is unknown because the query "
                f"`metrics.placement` ({self._config.placement}) returns no data"
            )
            return []
        groups = self._arranged(gate, current, split)
        unsplit = Split(new=all_nodes, old=frozenset(), placed=pods)
        before = {g: lines for g, (lines, _) in self._arranged(gate, past, unsplit).items()}
        if not groups and not before:
            return [Sides(gate=gate, group=WHOLE)]
        # A replaced member gets a new `instance` label, so a cluster-wide metric counts as missing
        # only when all of its series are gone.
        missing = before if gate.by == "pod" or not groups else {}
        comparisons = []
        for group in dict.fromkeys((*groups, *missing)):
            treated, control = groups.get(group, ((), ()))
            if not treated and not self._overdue(gate, group, bool(control), situation, pods):
                continue
            comparison = Sides(
                gate=gate,
                group=group,
                treated=treated,
                control=control,
                against="old nodes" if control else "none",
                before=before.get(group, ()),
            )
            if gate.kind == "trend" and treated:
                comparison = await self._same_age(comparison, query, situation, pods)
            elif gate.kind == "compare" and treated and not _met(comparison):
                comparison = await self._earlier_weeks(comparison, query, situation)
            comparisons.append(comparison)
        return comparisons

    def _arranged(
        self, gate: Gate, series: Sequence[Series], split: Split
    ) -> dict[str, tuple[tuple[Line, ...], tuple[Line, ...]]]:
        config = self._config
        warm_up = config.warm_up
        if gate.kind == "limit" and WINDOW in gate.query:
            warm_up += config.rate_window  # two samples can fail a limit, and rates look back
        return arrange(gate, series, split, node_label=config.node_label, warm_up=warm_up)

    def _overdue(
        self, gate: Gate, group: str, on_old: bool, situation: Situation, pods: Sequence[Placed]
    ) -> bool:
        """Return whether samples from new nodes should have arrived by now.

        `on_old` means that old nodes have samples. A workload with no pods on new nodes, or only
        recently started pods, is not overdue because it has not moved yet.
        """
        cutoff = situation.now - LAG * self._config.step - self._config.rate_window
        if gate.by != "pod":
            return situation.since <= cutoff
        started_before = cutoff - young(gate, self.warm_up)
        nodes = situation.new if on_old else situation.new | situation.old
        return any(
            p.workload == group
            and p.node in nodes
            and p.until == math.inf
            and p.since <= started_before
            for p in pods
        )

    # -- historical controls -----------------------------------------------------------------------

    async def _earlier_weeks(self, sides: Sides, query: str, situation: Situation) -> Sides:
        """Use the same hour of up to three earlier weeks as the control, scaled for growth."""
        gate, group = sides.gate, sides.group
        length = situation.now - situation.since
        control = []
        for number in range(1, WEEKS + 1):
            start = situation.since - number * WEEK
            lines = await self._then(gate, group, query, start - HOUR, start + self._window)
            hour = [within(line, start - HOUR, start) for line in lines]
            factor = grown(sides.before, hour)
            window = within(pooled(group, lines), start, start + length)
            if window.at:
                control.append(week(number, window, factor, number * WEEK))
        if not control:
            return sides
        return msgspec.structs.replace(sides, control=tuple(control), against="earlier weeks")

    async def _then(
        self, gate: Gate, group: str, query: str, start: float, end: float
    ) -> tuple[Line, ...]:
        """Return a group's time series from an earlier period, when its pods had other names."""
        if (gate.name, start) in self._weeks:
            return self._weeks[gate.name, start].get(group, ())
        series = await self._past(query, start, end)
        pods: tuple[Placed, ...] = ()
        if gate.by == "pod" and series:
            seen = await self._past(self._config.placement, start, end)
            pods = placed(seen, {}, first=start, lately=end)
        nodes = frozenset(p.node for p in pods)
        if gate.by == "node":
            nodes = frozenset(s.labels.get(self._config.node_label, "") for s in series)
        split = Split(new=nodes, old=frozenset(), placed=pods)
        groups = {g: new for g, (new, _) in self._arranged(gate, series, split).items()}
        self._weeks[gate.name, start] = groups
        return groups.get(group, ())

    async def _same_age(
        self, sides: Sides, query: str, situation: Situation, pods: Sequence[Placed]
    ) -> Sides:
        """Use the early history of pods on old nodes as the control for recently started pods.

        Pods that started before the upgrade keep the current pods on old nodes as their control.
        """
        if sides.gate.by != "pod":
            return sides
        workload_pods = [p for p in pods if p.workload == sides.group]
        start_times = [
            p.since
            for p in workload_pods
            if p.node in situation.new and p.since >= situation.begun - HOUR
        ]
        if not start_times:
            return sides
        first_start = max(min(start_times), situation.since - self.warm_up)
        old_pods = sorted(
            (p for p in workload_pods if p.node in situation.old and p.since > 0),
            key=lambda p: -p.since,
        )[:ELDERS]
        control = []
        for old_pod in old_pods:
            start = self._whole(old_pod.since)
            pod_query = narrowed(query, {"namespace": old_pod.namespace, "pod": old_pod.pod})
            if start + self._window > situation.now:
                series = await self._range(
                    pod_query, start, min(start + self._window, situation.now), self._config.step
                )
            else:
                series = await self._once(pod_query, start, start + self._window, self._config.step)
            pod_series = [
                s
                for s in series
                if s.labels.get("namespace") == old_pod.namespace
                and s.labels.get("pod") == old_pod.pod
            ]
            if pod_series:
                line = mean_of(f"{old_pod.node} at the same pod age", pod_series)
                offset = first_start - old_pod.since
                control.append(
                    Line(
                        subject=line.subject,
                        at=tuple(t + offset for t in line.at),
                        values=line.values,
                    )
                )
        if not control:
            return sides
        return msgspec.structs.replace(sides, control=tuple(control), against="same age")

    # -- alerting rules ----------------------------------------------------------------------------

    async def _judge_rule(self, rule: Rule, situation: Situation) -> Reading:
        step = self._config.step
        now = await self._range(rule.expr, situation.since, situation.now, step)
        past: tuple[Series, ...] = ()
        if now:
            past = await self._range(
                rule.expr, situation.begun - HOUR, situation.begun - step, step
            )
        return self._ruled(rule, now, past, situation)

    def _ruled(
        self, rule: Rule, now: Sequence[Series], past: Sequence[Series], situation: Situation
    ) -> Reading:
        return judge_rule(
            rule,
            now,
            past,
            step=self._config.step,
            excused=situation.excused,
            raised=rule.name in self._config.silenced_alerts,
            warm_up=self.warm_up,
        )

    async def _judge_server_rules(self, situation: Situation) -> list[Reading]:
        """Evaluate every alert that is pending or firing on the metrics server."""
        step = self._config.step
        now = await self._range(SERVER_ALERTS, situation.since, situation.now, step)
        past: tuple[Series, ...] = ()
        if now:
            past = await self._range(
                SERVER_ALERTS, situation.begun - HOUR, situation.begun - step, step
            )
        results = []
        for name in sorted({s.labels.get("alertname", "") for s in now}):
            if name in self._config.expected_alerts:
                continue
            alerts = [_one_state(s) for s in now if s.labels.get("alertname") == name]
            rule = Rule(
                name=name,
                expr=name,
                labels={"severity": alerts[0].labels.get("severity", "")},
                source="server",
            )
            before = [_one_state(s) for s in past if s.labels.get("alertname") == name]
            results.append(self._ruled(rule, _merged(alerts), _merged(before), situation))
        return results


def _met(sides: Sides) -> bool:
    """Return whether old nodes have enough samples from the same period as the new nodes."""
    return sum(len(line.at) for line in same_minutes(sides).control) >= LEAST


def _one_state(series: Series) -> Series:
    """Drop the `alertstate` label, so that pending and firing count as the same alert."""
    labels = {k: v for k, v in series.labels.items() if k not in ("alertstate", "__name__")}
    return Series(labels=labels, at=series.at, values=series.values)


def _merged(series: Sequence[Series]) -> list[Series]:
    by_labels: dict[tuple[tuple[str, str], ...], list[Series]] = {}
    for s in series:
        by_labels.setdefault(tuple(sorted(s.labels.items())), []).append(s)
    merged = []
    for duplicates in by_labels.values():
        line = mean_of("", duplicates)
        merged.append(Series(labels=duplicates[0].labels, at=line.at, values=line.values))
    return merged
