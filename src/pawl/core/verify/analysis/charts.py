"""Small charts of a metric check result: a terminal sparkline, and an SVG for the report."""

import math
from collections.abc import Sequence
from pathlib import Path

from pawl.core.model.page import render_template
from pawl.core.model.verification import Curve, MetricResult
from pawl.core.verify.analysis import robust
from pawl.core.verify.analysis.checks import format_value

BARS = "▁▂▃▄▅▆▇█"
WIDTH, HEIGHT = 320.0, 72.0


def sparkline(values: Sequence[float], low: float, high: float, width: int) -> str:
    """Return a text sparkline of the values, with at most `width` bars on a scale from `low` to
    `high`."""
    if not values:
        return ""
    length = max(1, math.ceil(len(values) / width))
    span = (high - low) or 1.0
    last = len(BARS) - 1
    return "".join(
        BARS[min(last, max(0, round((v - low) / span * last)))]
        for v in robust.blocks(values, length)
    )


def bounds(result: MetricResult) -> tuple[float, float]:
    """Return the chart's y-axis range, which includes zero unless all values are far above it."""
    curves = [c for c in (result.new, result.old) if c is not None and c.values]
    values = [v for c in curves for v in c.values]
    if result.limit is not None:
        values.append(result.limit)
    if not values:
        return 0.0, 1.0
    low, high = min(values), max(values)
    return (min(low, 0.0), high) if low < 0.7 * high or low < 0 else (low - (high - low), high)


def text(result: MetricResult, width: int = 16) -> str:
    """Render sparklines for new and old nodes on the same scale, such as "▅▅▆▇ / ▃▃▃▃"."""
    low, high = bounds(result)
    new = sparkline(result.new.values, low, high, width) if result.new else ""
    old = sparkline(result.old.values, low, high, width) if result.old else ""
    return f"{new} / {old}" if old else new


def svg(result: MetricResult) -> str:
    """Render the series of new and old nodes as SVG, with CSS classes `new`, `old` and `bound`."""
    curves = [(c, css) for c, css in ((result.old, "old"), (result.new, "new")) if c is not None]
    if not curves:
        return ""
    low, high = bounds(result)
    start = min(c.at[0] for c, _ in curves if c.at)
    end = max(c.at[-1] for c, _ in curves if c.at)
    limit_y = None if result.limit is None else f"{_y(result.limit, low, high):.1f}"
    polylines = []
    for line, css in curves:
        points = " ".join(
            f"{_x(t, start, end):.1f},{_y(v, low, high):.1f}"
            for t, v in zip(line.at, line.values, strict=True)
        )
        polylines.append((css, points, _tooltip(line, result)))
    return render_template(
        Path(__file__).parent / "templates" / "chart.svg",
        width=f"{WIDTH:.0f}",
        height=f"{HEIGHT:.0f}",
        label=f"{result.check} of {result.group}: {result.verdict}",
        limit_y=limit_y,
        polylines=polylines,
    )


def _x(at: float, start: float, end: float) -> float:
    return (at - start) / ((end - start) or 1.0) * WIDTH


def _y(value: float, low: float, high: float) -> float:
    return HEIGHT - 4 - (value - low) / ((high - low) or 1.0) * (HEIGHT - 8)


def _tooltip(line: Curve, result: MetricResult) -> str:
    top = format_value(max(line.values), result.unit) if line.values else ""
    return f"{line.subject}: up to {top}"
