"""Backtest the metric checks on past time windows in which no upgrade was running."""

from collections.abc import Callable, Sequence

from pawl.core.model.errors import PawlError
from pawl.core.model.verification import BacktestResult, BacktestWindow
from pawl.core.verify.analysis import replay
from pawl.core.verify.checks.collector import ComparisonScope, MetricsCollector


async def backtest(
    measurer: MetricsCollector,
    *,
    now: float,
    count: int,
    days: float,
    busy: Sequence[tuple[float, float]] = (),
    on_window: Callable[[BacktestWindow], None] = lambda window: None,
) -> BacktestResult:
    """Evaluate the metric checks on past time windows and count the false alarms.

    Args:
        count: The number of windows, spread over the last `days` days.
        busy: The (start, end) times of real runs. Overlapping windows are skipped, because a
            failure in them may be a real regression.
        on_window: Called after each window is evaluated.
    """
    windows: list[BacktestWindow] = []
    errors: list[str] = []
    for index, (start, end) in enumerate(replay.windows(now, count, days)):
        if any(a < end and start < b for a, b in busy):
            continue
        try:
            nodes = sorted({p.node for p in await measurer.pods(start, end)})
        except PawlError as error:
            errors.append(str(error))
            continue
        new = replay.pick_new_nodes(nodes, index)
        data = await measurer.collect(
            ComparisonScope(
                new=frozenset(new),
                old=frozenset(nodes) - frozenset(new),
                since=start - measurer.warm_up,
                begun=start - measurer.warm_up,
                now=end,
            )
        )
        errors += data.errors
        window = replay.replay(
            data.comparisons,
            data.rules,
            start,
            end,
            new,
            data.errors,
            warm_up=measurer.warm_up,
        )
        windows.append(window)
        on_window(window)
    return BacktestResult(at=now, windows=tuple(windows), errors=tuple(dict.fromkeys(errors)))
