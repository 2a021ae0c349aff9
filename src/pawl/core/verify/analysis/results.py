"""Results of metric checks: one result per check and group, and an overall evaluation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import msgspec

from pawl.core.model.settings.metrics import Kind, Unit
from pawl.core.verify.analysis.curve import Curve
from pawl.core.verify.analysis.series import Control

Verdict = Literal["pass", "fail", "inconclusive", "absent"]
WORST_FIRST: tuple[Verdict, ...] = ("fail", "inconclusive", "pass", "absent")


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
    def failed(self) -> tuple[MetricResult, ...]:
        return tuple(r for r in self.results if r.verdict == "fail")


MIN_COVERAGE = 0.5
"""Fraction of workloads that need a conclusive result for a metric check to be conclusive. This
prevents one new pod without history or peers from blocking the whole cluster."""


def summarize_results(
    results: Sequence[MetricResult],
    *,
    at: float,
    since: float,
    errors: Sequence[str] = (),
    accepted: frozenset[str] = frozenset(),
) -> MetricEvaluation:
    """Combine the results of all metric checks into one verdict.

    `accepted` holds the keys (check/group) of failures that an operator acknowledged by resuming.
    They are still recorded but no longer affect the verdict.
    """
    active = [r for r in results if r.key not in accepted]
    failed = [r for r in active if r.verdict == "fail"]
    verdict: Verdict
    if failed:
        worst = min(failed, key=lambda r: r.q if r.q is not None else 0.0)
        more = f" And {len(failed) - 1} more." if len(failed) > 1 else ""
        verdict, why = "fail", f"{worst.why}{more}"
    elif errors:
        verdict, why = "inconclusive", f"the metrics are unavailable: {errors[0]}"
    elif inconclusive := _inconclusive_reasons(active):
        more = f" And {len(inconclusive) - 1} more." if len(inconclusive) > 1 else ""
        verdict, why = "inconclusive", f"{inconclusive[0]}{more}"
    elif not any(r.verdict == "pass" for r in active):
        verdict = "inconclusive"
        why = "no metric check has data, and missing data never counts as a pass."
        if results and len(active) < len(results) and not active:
            verdict, why = "pass", "an operator has accepted all results."
    else:
        passed = sum(r.verdict == "pass" for r in active)
        gates = len({r.check for r in active if r.verdict == "pass"})
        verdict, why = "pass", f"{gates} metric checks passed, over {passed} comparisons."
    return MetricEvaluation(
        at=at, since=since, verdict=verdict, why=why, results=tuple(results), errors=tuple(errors)
    )


def _inconclusive_reasons(results: Sequence[MetricResult]) -> list[str]:
    """Return one explanation for each metric check that is inconclusive."""
    found = []
    for gate in dict.fromkeys(r.check for r in results):
        check_results = [r for r in results if r.check == gate]
        inconclusive = [r for r in check_results if r.verdict == "inconclusive"]
        absent = [r for r in check_results if r.verdict == "absent" and r.required]
        passed = sum(r.verdict == "pass" for r in check_results)
        if absent:
            found.append(absent[0].why)
        elif inconclusive and passed < MIN_COVERAGE * (passed + len(inconclusive)):
            found.append(inconclusive[0].why)
    return found
