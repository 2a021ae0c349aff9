"""Results of metric checks: one result per check and group, and an overall evaluation."""

from collections.abc import Sequence

from pawl.core.model.verification import MetricEvaluation, MetricResult, Verdict

WORST_FIRST: tuple[Verdict, ...] = ("fail", "inconclusive", "pass", "absent")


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
