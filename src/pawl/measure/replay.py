"""Measure the false alarm rate of metric checks by replaying past windows without an upgrade.

In each window, a different subset of the nodes is treated as new, so every failure is a false
alarm. As in a real run, the window is evaluated repeatedly as it grows, and a failure counts only
if the next poll confirms it.

Zero false alarms in n windows only bounds the true rate to about 3 / n, so a minimum number of
windows is required.
"""

from __future__ import annotations

import hashlib
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from pawl.measure.gates import Gate
from pawl.measure.judge import judge
from pawl.measure.reading import Reading, sum_up
from pawl.measure.rules import Rule
from pawl.measure.series import WARM_UP, Line, Sides, within

SPAN = 1200.0
"""Length of one backtest window in seconds, equal to a canary soak including its warm-up."""
LOOK = 120.0
ENOUGH = 20
"""Minimum number of conclusive windows for a reliable false alarm rate."""
STALE = 30 * 24 * 3600.0
"""A backtest expires after a month, because workloads change over time."""


class Window(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one backtest window. An `outcome` of "fail" is a false alarm."""

    start: float
    end: float
    called_new: tuple[str, ...]
    outcome: Literal["pass", "fail", "inconclusive"]
    why: str
    failed: tuple[Reading, ...] = ()
    comparisons: int = 0


class History(msgspec.Struct, frozen=True, kw_only=True):
    """The results of a backtest. `gates` is the digest of the tested check configuration."""

    at: float
    gates: str
    windows: tuple[Window, ...]
    errors: tuple[str, ...] = ()

    @property
    def judged(self) -> int:
        return sum(w.outcome != "inconclusive" for w in self.windows)

    @property
    def alarms(self) -> int:
        return sum(w.outcome == "fail" for w in self.windows)

    @property
    def rate(self) -> float | None:
        """Return the fraction of conclusive windows with a false alarm, or None if there are
        none."""
        return self.alarms / self.judged if self.judged else None

    @property
    def by_gate(self) -> dict[str, int]:
        counts: Counter[str] = Counter()
        for w in self.windows:
            counts.update({r.gate for r in w.failed})
        return dict(counts.most_common())


def digest(gates: Sequence[Gate], rules: Sequence[Rule], more: object = None) -> str:
    """Hash the metric checks and alerting rules. A backtest is valid only for the same digest."""
    data = msgspec.json.encode([list(gates), list(rules), more], order="sorted")
    return hashlib.sha256(data).hexdigest()


def unproven(history: History | None, gates: str, allowed: float, now: float) -> str:
    """Return why the metric checks may not pause a run yet, or "" if their backtest is valid.

    Args:
        gates: The digest of the current check configuration.
        allowed: The highest acceptable false alarm rate, as a fraction.
    """
    hint = "run `pawl verify --history` to backtest them"
    if history is None:
        return f"the metric checks have not been backtested: {hint}."
    if history.gates != gates:
        return f"the metric checks have changed since the last backtest: {hint}."
    if now - history.at > STALE:
        days = (now - history.at) / 86400
        return f"the backtest of the metric checks is {days:.0f} days old: {hint}."
    if history.judged < ENOUGH:
        return (
            f"the metric checks were conclusive in only {history.judged} past windows, and "
            f"{ENOUGH} are needed for a reliable false alarm rate: {hint}."
        )
    if history.rate is not None and history.rate > allowed:
        return (
            f"the metric checks raised false alarms in {history.alarms} of {history.judged} past "
            f"windows ({history.rate:.1%}; the limit is {allowed:.1%}): relax "
            f"{', '.join(history.by_gate)} in metrics.gates, then backtest again."
        )
    return ""


def windows(now: float, count: int, days: float) -> list[tuple[float, float]]:
    """Return the (start, end) times of `count` windows spread evenly over the last `days` days."""
    spacing = days * 24 * 3600.0 / max(count, 1)
    ends = [now - i * spacing for i in range(count)]
    return [(end - SPAN, end) for end in ends if spacing >= SPAN or end == now]


def called_new(nodes: Sequence[str], turn: int) -> tuple[str, ...]:
    """Choose the nodes to treat as new, alternating between half of them and a single canary."""
    ordered = sorted(nodes)
    if len(ordered) < 2:
        return ()
    shuffled = random.Random(f"pawl/{turn}").sample(ordered, len(ordered))
    return tuple(sorted(shuffled[: 1 if turn % 2 else len(ordered) // 2]))


def replay(
    sides: Sequence[Sides],
    rules: Sequence[Reading],
    start: float,
    end: float,
    new: tuple[str, ...],
    errors: Sequence[str] = (),
    *,
    warm_up: float = WARM_UP,
) -> Window:
    """Evaluate one past window poll by poll, as a real run would."""
    before: dict[str, Reading] = {}
    last = None
    for now in _looks(start + warm_up, end):
        results = judge([_until(comparison, now) for comparison in sides])
        last = sum_up([*results, *rules], at=now, since=start, errors=errors)
        failed = {r.key: r for r in last.failed}
        confirmed = [r for key, r in failed.items() if key in before]
        if confirmed:
            return Window(
                start=start,
                end=end,
                called_new=new,
                outcome="fail",
                why=confirmed[0].why,
                failed=tuple(confirmed),
                comparisons=len(sides),
            )
        before = failed
    outcome: Literal["pass", "inconclusive"] = "pass"
    if last is None or last.verdict == "inconclusive":
        outcome = "inconclusive"
    return Window(
        start=start,
        end=end,
        called_new=new,
        outcome=outcome,
        why=last.why if last else "",
        comparisons=len(sides),
    )


def _looks(start: float, end: float) -> Iterator[float]:
    now = start + LOOK
    while now < end:
        yield now
        now += LOOK
    yield end


def _until(sides: Sides, now: float) -> Sides:
    def cut(lines: tuple[Line, ...]) -> tuple[Line, ...]:
        trimmed = (within(line, float("-inf"), now) for line in lines)
        return tuple(line for line in trimmed if line.at)

    return msgspec.structs.replace(sides, treated=cut(sides.treated), control=cut(sides.control))
