"""Measure the false alarm rate of metric checks by replaying past windows without an upgrade.

In each window, a different subset of the nodes is treated as new, so every failure is a false
alarm. As in a real run, the window is evaluated repeatedly as it grows, and a failure counts only
if the next poll confirms it.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from pawl.core.model.verification import BacktestWindow, MetricResult
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.analysis.series import WARM_UP, Line, MetricComparison, within

WINDOW_SECONDS = 1200.0
"""The length in seconds of one past time window on which the metric checks are backtested. It
equals a canary soak including its warm-up."""
POLL_SECONDS = 120.0
MAX_FALSE_ALARM_RATE = 0.02
"""The maximum fraction of a backtest's time windows that may have a false alarm. Above this rate,
the backtest fails."""


def windows(now: float, count: int, days: float) -> list[tuple[float, float]]:
    """Return the (start, end) times of `count` windows spread evenly over the last `days` days."""
    spacing = days * 24 * 3600.0 / max(count, 1)
    ends = [now - i * spacing for i in range(count)]
    return [(end - WINDOW_SECONDS, end) for end in ends if spacing >= WINDOW_SECONDS or end == now]


def pick_new_nodes(nodes: Sequence[str], index: int) -> tuple[str, ...]:
    """Choose the nodes that a backtest of the metric checks treats as upgraded. Successive time
    windows alternate between half of the nodes and a single canary."""
    ordered = sorted(nodes)
    if len(ordered) < 2:
        return ()
    shuffled = random.Random(f"pawl/{index}").sample(ordered, len(ordered))
    return tuple(sorted(shuffled[: 1 if index % 2 else len(ordered) // 2]))


def replay(
    comparisons: Sequence[MetricComparison],
    rules: Sequence[MetricResult],
    start: float,
    end: float,
    new: tuple[str, ...],
    errors: Sequence[str] = (),
    *,
    warm_up: float = WARM_UP,
) -> BacktestWindow:
    """Evaluate the metric checks on one past time window, at each point at which a real run would
    have polled them."""
    before: dict[str, MetricResult] = {}
    last = None
    for now in _poll_times(start + warm_up, end):
        results = evaluate_checks([_truncate(comparison, now) for comparison in comparisons])
        last = summarize_results([*results, *rules], at=now, since=start, errors=errors)
        failed = {r.key: r for r in last.failed}
        confirmed = [r for key, r in failed.items() if key in before]
        if confirmed:
            return BacktestWindow(
                start=start,
                end=end,
                treated_as_new=new,
                outcome="fail",
                why=confirmed[0].why,
                failed=tuple(confirmed),
                comparisons=len(comparisons),
            )
        before = failed
    outcome: Literal["pass", "inconclusive"] = "pass"
    if last is None or last.verdict == "inconclusive":
        outcome = "inconclusive"
    return BacktestWindow(
        start=start,
        end=end,
        treated_as_new=new,
        outcome=outcome,
        why=last.why if last else "",
        comparisons=len(comparisons),
    )


def _poll_times(start: float, end: float) -> Iterator[float]:
    now = start + POLL_SECONDS
    while now < end:
        yield now
        now += POLL_SECONDS
    yield end


def _truncate(comparison: MetricComparison, now: float) -> MetricComparison:
    def cut(lines: tuple[Line, ...]) -> tuple[Line, ...]:
        trimmed = (within(line, float("-inf"), now) for line in lines)
        return tuple(line for line in trimmed if line.at)

    return msgspec.structs.replace(
        comparison, treatment=cut(comparison.treatment), control=cut(comparison.control)
    )
