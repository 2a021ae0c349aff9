"""Definition of a metric check: a query, the direction of a regression, and its thresholds.

There are three kinds:

- compare: Compares new nodes with old nodes over the same period. If no old node is left, or the
  metric is cluster-wide, the control is the same hour of earlier weeks.
- trend: Detects a value that keeps rising on new nodes but not on old nodes, such as a leak.
- limit: Detects two consecutive samples beyond a fixed threshold.

A difference is a regression only if it exceeds both the relative and the absolute threshold.
"""

from collections.abc import Mapping

import msgspec

from pawl.core.model.settings.metrics import (
    By,
    Direction,
    Kind,
    MetricCheckConfig,
    MetricsConfig,
    Statistic,
    Unit,
)

WINDOW = "$window"
"""Placeholder in a query for the range used in rate calculations."""
LAG_STEPS = 3
"""The number of Prometheus query steps (resolution intervals) by which a metric may be late before
it is reported as missing."""
MAX_LOOKBACK_SECONDS = 3600.0
"""The longest time range that one evaluation of the metric checks covers."""


def first_sample_deadline(metrics: MetricsConfig) -> float:
    """Return how many seconds after a pod starts its metrics must be available.

    This is the sum of the warm-up, one rate window and the allowed lag.
    """
    return metrics.warm_up + metrics.rate_window + LAG_STEPS * metrics.step


class MetricCheck(msgspec.Struct, frozen=True, kw_only=True):
    """A check of one Prometheus metric for regressions during an upgrade.

    Attributes:
        query: PromQL, evaluated as a range query.
        by: How results are grouped. "pod" requires the labels namespace and pod, and averages a
            workload's pods on each node. "node" requires the label node.
            "cluster" accepts any labels and evaluates each series separately.
        ratio: The highest allowed treatment/control ratio. For a trend, the allowed growth per
            hour.
        ratio_down: The lowest allowed treatment/control ratio.
        min_change: The absolute threshold for a difference, in the query's unit.
        limit: The threshold of a limit check, in the query's unit.
        statistic: How samples are aggregated. Use "mean" if most samples are zero, as with errors.
        spread: The expected difference between identical nodes, as a fraction of the value.
        required: Whether missing data blocks the run even if the metric has never existed.
    """

    name: str
    kind: Kind
    query: str
    by: By = "pod"
    direction: Direction = "up"
    ratio: float = 1.25
    ratio_down: float = 0.5
    min_change: float = 0.0
    limit: float = 0.0
    statistic: Statistic = "median"
    spread: float = 0.05
    unit: Unit = "ratio"
    required: bool = False
    why: str = ""

    @property
    def title(self) -> str:
        return self.name.replace("-", " ")

    def violates_limit(self, value: float) -> bool:
        """Return whether a metric value is beyond this check's fixed threshold."""
        return value < self.limit if self.direction == "down" else value > self.limit


def effective_checks(
    builtin: tuple[MetricCheck, ...], overrides: Mapping[str, MetricCheckConfig]
) -> tuple[MetricCheck, ...]:
    """Apply the user's overrides and custom checks to the built-in metric checks.

    Raises:
        ValueError: The configuration is invalid. The message lists one problem per line.
    """
    known = {g.name: g for g in builtin}
    problems: list[str] = []
    for name, change in overrides.items():
        values = {
            f.name: value
            for f in msgspec.structs.fields(change)
            if f.name != "enabled" and (value := getattr(change, f.name)) is not None
        }
        if not change.enabled:
            if known.pop(name, None) is None:
                problems.append(f"metrics.checks.{name}: cannot be disabled: no such check exists")
        elif name in known:
            known[name] = msgspec.structs.replace(known[name], **values)
        elif not change.query or change.kind is None:
            problems.append(
                f"metrics.checks.{name}: is not a built-in check ({', '.join(known)}), so it "
                "needs `kind` and `query`"
            )
        else:
            known[name] = MetricCheck(**{"name": name, "required": True, **values})
    problems += [p for g in known.values() for p in _problems(g)]
    if problems:
        raise ValueError("\n".join(problems))
    return tuple(known.values())


def _problems(gate: MetricCheck) -> list[str]:
    setting = f"metrics.checks.{gate.name}"
    found = []
    if gate.kind != "limit" and gate.ratio <= 1:
        found.append(f"{setting}.ratio: {gate.ratio:g} allows no difference; use a value above 1")
    if gate.kind != "limit" and gate.direction != "up" and not 0 < gate.ratio_down < 1:
        found.append(f"{setting}.ratio_down: must be between 0 and 1, not {gate.ratio_down:g}")
    if gate.kind == "limit" and gate.direction == "both":
        found.append(f"{setting}.direction: must be up or down for a limit, not both")
    if gate.kind == "trend" and (gate.direction != "up" or gate.by == "cluster"):
        found.append(f"{setting}: a trend needs `direction: up` and `by: pod` or `by: node`")
    return found


def format_value(value: float, unit: Unit) -> str:
    """Format a metric value with its unit, such as "231 ms", "0.5 %" or "312 MiB"."""
    size = abs(value)
    match unit:
        case "s":
            return f"{value:.2f} s" if size >= 1 else f"{value * 1000:.3g} ms"
        case "ratio":
            return f"{value * 100:.3g} %"
        case "bytes":
            for name, scale in (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10)):
                if size >= scale:
                    return f"{value / scale:.4g} {name}"
            return f"{value:.0f} B"
        case "cores":
            return f"{value * 1000:.3g} mCPU" if size < 1 else f"{value:.3g} CPU"
        case "1/s":
            return f"{value:.3g}/s"
        case "count":
            return f"{value:.4g}"
