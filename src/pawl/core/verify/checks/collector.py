"""Query the metrics server for each metric check and arrange the results for evaluation.

A failed query is always reported as an error and is never silently skipped. Historical data does
not change, so it is queried once and cached.
"""

import math
from collections.abc import Mapping, Sequence

import anyio
import msgspec

from pawl.core.model.errors import PawlError
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.verification import MetricResult
from pawl.core.ports.metrics import Metrics
from pawl.core.verify.analysis.checks import LAG_STEPS, MAX_LOOKBACK_SECONDS, WINDOW, MetricCheck
from pawl.core.verify.analysis.hypothesis import MIN_SAMPLES, align_control
from pawl.core.verify.analysis.limits import Period, without_violations_during
from pawl.core.verify.analysis.placement import pod_placements, stays_on_node
from pawl.core.verify.analysis.promql import add_matchers
from pawl.core.verify.analysis.rules import NodeAlertFilter, Rule, evaluate_rule
from pawl.core.verify.analysis.series import (
    CLUSTER_GROUP,
    Line,
    MetricComparison,
    NodeSplit,
    PodPlacement,
    Series,
    group_series,
    growth_factor,
    mean_of,
    pooled,
    warm_up_seconds,
    weekly_control,
    within,
)

MAX_CONCURRENT_QUERIES = 4
"""Limit on concurrent queries, because the metrics server also has other clients."""
HOUR = 3600.0
WEEK = 7 * 24 * HOUR
BASELINE_WEEKS = 3
BASELINE_STEP_FACTOR = 4
"""The multiple of the normal query step at which historical metrics are queried. They only serve as
a baseline, so a lower resolution is enough."""
MAX_PLACEMENT_POINTS = 120
"""Maximum number of points in a pod placement query, regardless of the length of the run."""
MAX_CONTROL_PODS = 4
"""The number of old pods per workload whose metrics from shortly after their start serve as the
baseline for a growth trend in new pods."""
STILL_RUNNING_SECONDS = 1.0
"""A pod whose last sample is within this many seconds of the end of the queried time range counts
as still running."""
POD_START_QUERY = (
    "max by (namespace, pod) (kube_pod_start_time) or "
    'max by (namespace, pod) (container_start_time_seconds{container!=""})'
)
SERVER_ALERTS = 'ALERTS{alertstate=~"pending|firing"}'


class ComparisonScope(msgspec.Struct, frozen=True, kw_only=True):
    """The nodes and the time range that metric checks compare. Times are Unix seconds.

    If there are no new nodes, only limits and alerting rules are evaluated, over all nodes.

    Attributes:
        new: Names of the upgraded nodes.
        old: Names of the other nodes, including those that have since been removed.
        since: When the evaluation of new nodes starts.
        begun: When the first change was made. Earlier data is the baseline.
        alerts_expected_until: Until when alerts about a host are expected, keyed by name and
            address. The value is infinity while a step is changing the host.
        upgraded_at: When each node that was upgraded in place got its new version.
        api_outages: The periods of the steps for which the plan announces an API outage.
        restarts: The periods of the steps that restart components, keyed by host and node name.
            An unfinished step has no end.
    """

    new: frozenset[str]
    old: frozenset[str]
    since: float
    begun: float
    now: float
    alerts_expected_until: dict[str, float] = {}
    upgraded_at: dict[str, float] = {}
    api_outages: Sequence[Period] = ()
    restarts: Mapping[str, Sequence[Period]] = {}


class CollectedMetrics(msgspec.Struct, frozen=True, kw_only=True):
    """The data from one poll of the metrics server. `errors` describes the failed queries."""

    comparisons: tuple[MetricComparison, ...]
    rules: tuple[MetricResult, ...]
    errors: tuple[str, ...]


class MetricsCollector:
    """Collects the data for one cluster's metric checks.

    `window` is the longest period that is evaluated, in seconds.
    """

    def __init__(
        self,
        metrics: Metrics,
        config: MetricsConfig,
        gates: Sequence[MetricCheck],
        rules: Sequence[Rule] = (),
        *,
        window: float = MAX_LOOKBACK_SECONDS,
    ) -> None:
        self.gates = tuple(gates)
        self.rules = tuple(rules)
        self.metrics = metrics
        self._config = config
        self._window = window
        self._cache: dict[tuple[str, float, float, float], tuple[Series, ...]] = {}
        """The cached results of historical metric queries that the current poll uses. The compared
        time range keeps moving, so results that a poll no longer uses are dropped."""
        self._previous_cache = self._cache
        self._weeks: dict[tuple[str, float], dict[str, tuple[Line, ...]]] = {}
        """The cached metrics of each workload or other group from an earlier week, keyed by check
        name and start time."""
        self._baselines: dict[str, tuple[float, dict[str, tuple[Line, ...]]]] = {}
        """The end of each check's baseline, and its lines by group. A Prometheus without a
        persistent volume loses this data when its node is drained."""
        self._limiter = anyio.CapacityLimiter(MAX_CONCURRENT_QUERIES)

    @property
    def warm_up(self) -> float:
        """Return how many seconds after its start a pod is excluded from metric checks."""
        return self._config.warm_up

    async def collect(self, scope: ComparisonScope) -> CollectedMetrics:
        """Query the data for all metric checks and evaluate the alerting rules.

        Failed queries are reported in the result's `errors` instead of being raised.
        """
        self._previous_cache, self._cache, self._weeks = self._cache, {}, {}
        now = scope.now
        since = self._align_to_step(max(scope.since, now - self._window))
        baseline_end = self._align_to_step(min(scope.begun, since))
        scope = msgspec.structs.replace(scope, since=since, begun=baseline_end)
        errors: list[str] = []
        pods: tuple[PodPlacement, ...] = ()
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
        comparisons: list[list[MetricComparison]] = [[] for _ in self.gates]
        rules: list[MetricResult] = []
        by_node = NodeAlertFilter(pods, scope.new | scope.old, scope.alerts_expected_until)

        async def collect_check(index: int, gate: MetricCheck) -> None:
            try:
                comparisons[index] = await self._comparisons(gate, scope, pods, errors)
            except PawlError as error:
                errors.append(f"metric check {gate.name}: {error}")

        async def check_server_rules() -> None:
            try:
                rules.extend(await self._check_server_rules(scope, by_node))
            except PawlError as error:
                errors.append(f"alerting rules on the server: {error}")

        async def check_rule(rule: Rule) -> None:
            try:
                rules.append(await self._check_rule(rule, scope, by_node))
            except PawlError as error:
                errors.append(f"rule {rule.name} of {rule.source}: {error}")

        async with anyio.create_task_group() as group:
            for index, gate in enumerate(self.gates):
                group.start_soon(collect_check, index, gate)
            for rule in self.rules:
                group.start_soon(check_rule, rule)
            if self._config.server_rules:
                group.start_soon(check_server_rules)
        return CollectedMetrics(
            comparisons=tuple(s for batch in comparisons for s in batch),
            rules=tuple(sorted(rules, key=lambda r: r.check)),
            errors=tuple(dict.fromkeys(errors)),
        )

    # -- queries -----------------------------------------------------------------------------------

    def _align_to_step(self, at: float) -> float:
        return at - at % self._config.step

    def _promql(self, gate: MetricCheck) -> str:
        return gate.query.replace(WINDOW, f"{self._config.rate_window:g}s")

    async def _range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        async with self._limiter:
            return await self.metrics.range(query, start, end, step)

    async def _historical_range(self, query: str, start: float, end: float) -> tuple[Series, ...]:
        """Run a cached range query over a past period, at reduced resolution."""
        return await self._cached_range(query, start, end, self._config.step * BASELINE_STEP_FACTOR)

    async def _cached_range(
        self, query: str, start: float, end: float, step: float
    ) -> tuple[Series, ...]:
        key = (query, start, end, step)
        if key in self._previous_cache:
            self._cache[key] = self._previous_cache[key]
        elif key not in self._cache:
            self._cache[key] = await self._range(query, start, end, step)
        return self._cache[key]

    async def pods(self, start: float, end: float) -> tuple[PodPlacement, ...]:
        """Return the node placement of every pod that ran between `start` and `end`."""
        query = self._config.placement
        step = self._config.step * BASELINE_STEP_FACTOR
        step *= max(1, math.ceil((end - start) / step / MAX_PLACEMENT_POINTS))
        seen = await self._range(query, start, end, step)
        async with self._limiter:
            current = await self.metrics.query(query, end)
            started = await self.metrics.query(POD_START_QUERY, end)
        starts = {
            (s.labels.get("namespace", ""), s.labels.get("pod", "")): s.values[-1] for s in started
        }
        return pod_placements(
            (*seen, *current), starts, range_start=start, running_after=end - STILL_RUNNING_SECONDS
        )

    # -- metric checks -----------------------------------------------------------------------------

    async def _comparisons(
        self,
        gate: MetricCheck,
        scope: ComparisonScope,
        pods: tuple[PodPlacement, ...],
        errors: list[str],
    ) -> list[MetricComparison]:
        all_nodes = frozenset(p.node for p in pods) | scope.new | scope.old
        comparing = bool(scope.new)
        if not comparing and gate.kind != "limit" and gate.by != "cluster":
            return []
        split = (
            NodeSplit(new=scope.new, old=scope.old, placements=pods, upgraded_at=scope.upgraded_at)
            if comparing
            else NodeSplit(new=all_nodes, old=frozenset(), placements=pods)
        )
        query = self._promql(gate)
        current = await self._range(query, scope.since, scope.now, self._config.step)
        past = await self._historical_range(
            query, scope.begun - HOUR, scope.begun - self._config.step
        )
        if gate.by == "pod" and current and not pods:
            errors.append(
                f"metric check {gate.name}: pod placement is unknown because the query "
                f"`metrics.placement` ({self._config.placement}) returns no data"
            )
            return []
        groups = self._group_series(gate, current, split)
        unsplit = NodeSplit(new=all_nodes, old=frozenset(), placements=pods)
        before = {g: lines for g, (lines, _) in self._group_series(gate, past, unsplit).items()}
        ended, remembered = self._baselines.get(gate.name, (None, {}))
        before |= remembered if ended == scope.begun else {}
        self._baselines[gate.name] = scope.begun, before
        if not groups and not before:
            return [MetricComparison(check=gate, group=CLUSTER_GROUP)]
        # A replaced member gets a new `instance` label, so a cluster-wide metric counts as missing
        # only when all of its series are gone.
        missing = before if gate.by == "pod" or not groups else {}
        comparisons = []
        for group in dict.fromkeys((*groups, *missing)):
            treated, control = groups.get(group, ((), ()))
            if not treated and not self._is_overdue(gate, group, bool(control), scope, pods):
                continue
            comparison = MetricComparison(
                check=gate,
                group=group,
                treatment=treated,
                control=control,
                control_type="old nodes" if control else "none",
                before=before.get(group, ()),
            )
            if gate.kind == "limit":
                comparison = self._without_planned_restarts(comparison, scope)
            elif gate.kind == "trend" and treated:
                comparison = await self._with_same_age_control(comparison, query, scope, pods)
            elif gate.kind == "compare" and treated and not _has_concurrent_control(comparison):
                comparison = await self._with_weekly_control(comparison, query, scope)
            comparisons.append(comparison)
        return comparisons

    def _without_planned_restarts(
        self, comparison: MetricComparison, scope: ComparisonScope
    ) -> MetricComparison:
        """Remove the violations of a limit that the run's own restarts explain.

        An API outage can affect any metric. A host's restart affects the pods that a drain leaves
        on it. After the step, they have as long to recover as a new pod has to warm up.
        """
        gate, grace = comparison.check, self.warm_up + self._config.rate_window
        restarts = scope.restarts if gate.by == "pod" and stays_on_node(comparison.group) else {}

        def filtered(line: Line) -> Line:
            steps = (*scope.api_outages, *restarts.get(line.subject, ()))
            return without_violations_during(gate, line, [(a, b + grace) for a, b in steps])

        treatment = tuple(map(filtered, comparison.treatment))
        recent = scope.now - LAG_STEPS * self._config.step
        return msgspec.structs.replace(
            comparison,
            treatment=treatment,
            control=tuple(map(filtered, comparison.control)),
            is_recovering=any(
                line != kept and line.at[-1] >= recent and gate.violates_limit(line.values[-1])
                for line, kept in zip(comparison.treatment, treatment, strict=True)
            ),
        )

    def _group_series(
        self, gate: MetricCheck, series: Sequence[Series], split: NodeSplit
    ) -> dict[str, tuple[tuple[Line, ...], tuple[Line, ...]]]:
        config = self._config
        warm_up = config.warm_up
        if gate.kind == "limit" and WINDOW in gate.query:
            warm_up += config.rate_window  # two samples can fail a limit, and rates look back
        return group_series(gate, series, split, warm_up=warm_up)

    def _is_overdue(
        self,
        gate: MetricCheck,
        group: str,
        on_old: bool,
        scope: ComparisonScope,
        pods: Sequence[PodPlacement],
    ) -> bool:
        """Return whether metric samples from the new nodes should have arrived by now.

        `on_old` means that old nodes have samples. A workload with no pods on new nodes, or only
        recently started pods, is not overdue because it has not moved yet.
        """
        cutoff = scope.now - LAG_STEPS * self._config.step - self._config.rate_window
        if gate.by != "pod":
            return scope.since <= cutoff
        started_before = cutoff - warm_up_seconds(gate, self.warm_up)
        nodes = scope.new if on_old else scope.new | scope.old
        return any(
            p.workload == group
            and p.node in nodes
            and p.until == math.inf
            and p.since <= started_before
            for p in pods
        )

    # -- historical controls -----------------------------------------------------------------------

    async def _with_weekly_control(
        self, comparison: MetricComparison, query: str, scope: ComparisonScope
    ) -> MetricComparison:
        """Use the metrics from the same hour in up to three earlier weeks as the baseline for a
        metric check, scaled for growth since then."""
        gate, group = comparison.check, comparison.group
        length = scope.now - scope.since
        control = []
        for number in range(1, BASELINE_WEEKS + 1):
            start = scope.since - number * WEEK
            lines = await self._historical_lines(
                gate, group, query, start - HOUR, start + self._window
            )
            hour = [within(line, start - HOUR, start) for line in lines]
            factor = growth_factor(comparison.before, hour)
            window = within(pooled(group, lines), start, start + length)
            if window.at:
                control.append(weekly_control(number, window, factor, number * WEEK))
        if not control:
            return comparison
        return msgspec.structs.replace(
            comparison, control=tuple(control), control_type="earlier weeks"
        )

    async def _historical_lines(
        self, gate: MetricCheck, group: str, query: str, start: float, end: float
    ) -> tuple[Line, ...]:
        """Return the time series of a workload or other group from an earlier period, when its pods
        had other names."""
        if (gate.name, start) in self._weeks:
            return self._weeks[gate.name, start].get(group, ())
        series = await self._historical_range(query, start, end)
        pods: tuple[PodPlacement, ...] = ()
        if gate.by == "pod" and series:
            seen = await self._historical_range(self._config.placement, start, end)
            pods = pod_placements(seen, {}, range_start=start, running_after=end)
        nodes = frozenset(p.node for p in pods)
        if gate.by == "node":
            nodes = frozenset(s.labels.get("node", "") for s in series)
        split = NodeSplit(new=nodes, old=frozenset(), placements=pods)
        groups = {g: new for g, (new, _) in self._group_series(gate, series, split).items()}
        self._weeks[gate.name, start] = groups
        return groups.get(group, ())

    async def _with_same_age_control(
        self,
        comparison: MetricComparison,
        query: str,
        scope: ComparisonScope,
        pods: Sequence[PodPlacement],
    ) -> MetricComparison:
        """Use the metrics of pods on old nodes from shortly after their start as the baseline for
        recently started pods.

        Pods that started before the upgrade keep the current pods on old nodes as their control.
        """
        if comparison.check.by != "pod":
            return comparison
        workload_pods = [p for p in pods if p.workload == comparison.group]
        start_times = [
            p.since for p in workload_pods if p.node in scope.new and p.since >= scope.begun - HOUR
        ]
        if not start_times:
            return comparison
        first_start = max(min(start_times), scope.since - self.warm_up)
        old_pods = sorted(
            (p for p in workload_pods if p.node in scope.old and p.since > 0),
            key=lambda p: -p.since,
        )[:MAX_CONTROL_PODS]
        control = []
        for old_pod in old_pods:
            start = self._align_to_step(old_pod.since)
            pod_query = add_matchers(query, {"namespace": old_pod.namespace, "pod": old_pod.pod})
            if start + self._window > scope.now:
                series = await self._range(
                    pod_query, start, min(start + self._window, scope.now), self._config.step
                )
            else:
                series = await self._cached_range(
                    pod_query, start, start + self._window, self._config.step
                )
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
            return comparison
        return msgspec.structs.replace(comparison, control=tuple(control), control_type="same age")

    # -- alerting rules ----------------------------------------------------------------------------

    async def _check_rule(
        self, rule: Rule, scope: ComparisonScope, by_node: NodeAlertFilter
    ) -> MetricResult:
        step = self._config.step
        now = await self._range(rule.expr, scope.since, scope.now, step)
        past: tuple[Series, ...] = ()
        if now:
            past = await self._range(rule.expr, scope.begun - HOUR, scope.begun - step, step)
        return self._evaluate_rule(rule, now, past, scope, by_node)

    def _evaluate_rule(
        self,
        rule: Rule,
        now: Sequence[Series],
        past: Sequence[Series],
        scope: ComparisonScope,
        by_node: NodeAlertFilter,
    ) -> MetricResult:
        return evaluate_rule(
            rule,
            [by_node.drop_expected(series) for series in now],
            past,
            step=self._config.step,
            expected_until=scope.alerts_expected_until,
            expected_for_any_host=rule.name in self._config.silenced_alerts,
            warm_up=self.warm_up,
        )

    async def _check_server_rules(
        self, scope: ComparisonScope, by_node: NodeAlertFilter
    ) -> list[MetricResult]:
        """Evaluate every alert that is pending or firing on the metrics server."""
        step = self._config.step
        now = await self._range(SERVER_ALERTS, scope.since, scope.now, step)
        past: tuple[Series, ...] = ()
        if now:
            past = await self._range(SERVER_ALERTS, scope.begun - HOUR, scope.begun - step, step)
        results = []
        for name in sorted({s.labels.get("alertname", "") for s in now}):
            if name in self._config.expected_alerts:
                continue
            alerts = [_without_alert_state(s) for s in now if s.labels.get("alertname") == name]
            rule = Rule(
                name=name,
                expr=name,
                labels={"severity": alerts[0].labels.get("severity", "")},
                source="server",
            )
            before = [_without_alert_state(s) for s in past if s.labels.get("alertname") == name]
            results.append(
                self._evaluate_rule(
                    rule, _merge_by_labels(alerts), _merge_by_labels(before), scope, by_node
                )
            )
        return results


def _has_concurrent_control(comparison: MetricComparison) -> bool:
    """Return whether old nodes have enough samples from the same period as the new nodes."""
    return sum(len(line.at) for line in align_control(comparison).control) >= MIN_SAMPLES


def _without_alert_state(series: Series) -> Series:
    """Drop the `alertstate` label, so that pending and firing count as the same alert."""
    labels = {k: v for k, v in series.labels.items() if k not in ("alertstate", "__name__")}
    return Series(labels=labels, at=series.at, values=series.values)


def _merge_by_labels(series: Sequence[Series]) -> list[Series]:
    by_labels: dict[tuple[tuple[str, str], ...], list[Series]] = {}
    for s in series:
        by_labels.setdefault(tuple(sorted(s.labels.items())), []).append(s)
    merged = []
    for duplicates in by_labels.values():
        line = mean_of("", duplicates)
        merged.append(Series(labels=duplicates[0].labels, at=line.at, values=line.values))
    return merged
