"""Backtest the metric checks on past time windows in which no upgrade was running."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pawl.gates.measurements import Measurer, Situation
from pawl.measure import replay
from pawl.measure.replay import History, Window
from pawl.model.errors import PawlError


async def backtest(
    measurer: Measurer,
    *,
    digest: str,
    now: float,
    count: int,
    days: float,
    busy: Sequence[tuple[float, float]] = (),
    told: Callable[[Window], None] = lambda window: None,
) -> History:
    """Evaluate the metric checks on past time windows and count the false alarms.

    Args:
        digest: Identifies the check configuration under test.
        count: The number of windows, spread over the last `days` days.
        busy: The (start, end) times of real runs. Overlapping windows are skipped, because a
            failure in them may be a real regression.
        told: Called after each window is evaluated.
    """
    windows: list[Window] = []
    errors: list[str] = []
    for index, (start, end) in enumerate(replay.windows(now, count, days)):
        if any(a < end and start < b for a, b in busy):
            continue
        try:
            nodes = sorted({p.node for p in await measurer.pods(start, end)})
        except PawlError as error:
            errors.append(str(error))
            continue
        new = replay.called_new(nodes, index)
        data = await measurer.measure(
            Situation(
                new=frozenset(new),
                old=frozenset(nodes) - frozenset(new),
                since=start - measurer.warm_up,
                begun=start - measurer.warm_up,
                now=end,
            )
        )
        errors += data.errors
        window = replay.replay(
            data.sides,
            data.rules,
            start,
            end,
            new,
            data.errors,
            warm_up=measurer.warm_up,
        )
        windows.append(window)
        told(window)
    return History(
        at=now, gates=digest, windows=tuple(windows), errors=tuple(dict.fromkeys(errors))
    )
