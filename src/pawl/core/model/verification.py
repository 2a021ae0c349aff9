"""The results of metric checks, backtests and verification packs, as the journal stores them."""

from collections import Counter
from typing import Literal

import msgspec

from pawl.core.model.settings.metrics import Kind, Unit

Control = Literal["old nodes", "same age", "earlier weeks", "none"]
Verdict = Literal["pass", "fail", "inconclusive", "absent"]
Phase = Literal["before", "during", "after"]


class Curve(msgspec.Struct, frozen=True, kw_only=True):
    """A time series downsampled for a chart by averaging adjacent samples."""

    subject: str
    at: tuple[float, ...]
    values: tuple[float, ...]


class MetricResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one metric check for one group, such as a workload.

    Attributes:
        why: An explanation that includes the measured values.
        subject: The worst node, if the failure does not affect the whole group.
        treatment: The value on new nodes in `unit`, or None if there is no data.
        control: The value of the control in `unit`, or None if there is no data.
        p: The p-value before the correction for multiple tests.
        q: The p-value after that correction.
        min_detectable_change: The smallest relative change that this data could have detected.
        preexisting: Whether the problem already existed before the upgrade.
        has_lost_data: Whether only the old nodes or the time before the upgrade have samples.
    """

    check: str
    group: str
    kind: Kind
    unit: Unit
    verdict: Verdict
    why: str
    control_type: Control = "none"
    subject: str = ""
    treatment: float | None = None
    control: float | None = None
    p: float | None = None
    q: float | None = None
    samples: tuple[int, int] = (0, 0)
    min_detectable_change: float | None = None
    preexisting: bool = False
    has_lost_data: bool = False
    required: bool = False
    limit: float | None = None
    new: Curve | None = None
    old: Curve | None = None

    @property
    def key(self) -> str:
        return f"{self.check}/{self.group}"

    @property
    def change(self) -> float | None:
        """Return the metric's change on new nodes relative to the control group, where 0.2 means 20
        % higher."""
        if self.treatment is None or self.control is None or not self.control:
            return None
        return self.treatment / self.control - 1


class MetricEvaluation(msgspec.Struct, frozen=True, kw_only=True):
    """The results of all metric checks at one point in time, with an overall verdict.

    `errors` lists the failed queries. An evaluation with errors never passes.
    """

    at: float
    since: float
    verdict: Verdict
    why: str
    results: tuple[MetricResult, ...] = ()
    errors: tuple[str, ...] = ()

    @property
    def lacks_data(self) -> bool:
        """Return whether a query failed, no check has data, or a check has lost all its data."""
        present = [r for r in self.results if r.verdict != "absent"]
        working = {r.check for r in present if not r.has_lost_data}
        return bool(self.errors) or not present or any(r.check not in working for r in present)

    @property
    def failed(self) -> tuple[MetricResult, ...]:
        return tuple(r for r in self.results if r.verdict == "fail")


class BacktestWindow(msgspec.Struct, frozen=True, kw_only=True):
    """The result of backtesting the metric checks on one past time window without an upgrade. An
    `outcome` of "fail" is a false alarm."""

    start: float
    end: float
    treated_as_new: tuple[str, ...]
    outcome: Literal["pass", "fail", "inconclusive"]
    why: str
    failed: tuple[MetricResult, ...] = ()
    comparisons: int = 0


class BacktestResult(msgspec.Struct, frozen=True, kw_only=True):
    """The results of backtesting the metric checks on past data."""

    at: float
    windows: tuple[BacktestWindow, ...]
    errors: tuple[str, ...] = ()

    @property
    def conclusive_windows(self) -> int:
        return sum(w.outcome != "inconclusive" for w in self.windows)

    @property
    def alarms(self) -> int:
        return sum(w.outcome == "fail" for w in self.windows)

    @property
    def rate(self) -> float | None:
        """Return the fraction of conclusive backtest time windows in which the metric checks raised
        a false alarm, or None if no window was conclusive."""
        return self.alarms / self.conclusive_windows if self.conclusive_windows else None

    @property
    def by_gate(self) -> dict[str, int]:
        counts: Counter[str] = Counter()
        for w in self.windows:
            counts.update({r.check for r in w.failed})
        return dict(counts.most_common())


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one verification check. `output` is the end of its command's output."""

    check: str
    phase: Phase
    verdict: Literal["pass", "fail", "error"]
    why: str
    seconds: float = 0.0
    output: str = ""
