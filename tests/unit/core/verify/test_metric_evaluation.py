"""Metric evaluation on series with known properties. The benchmarks measure its error rate."""

import random
from collections.abc import Callable, Sequence

import pytest

from pawl.core.model.settings.metrics import MetricCheckConfig
from pawl.core.model.verification import MetricResult
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.checks import MetricCheck, effective_checks, format_value
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.analysis.series import (
    Line,
    MetricComparison,
    NodeSplit,
    PodPlacement,
    Series,
    group_series,
    growth_factor,
    weekly_control,
)

CHECKS = {g.name: g for g in CATALOG}
STEP = 15.0
APP = "shop/Deployment/web"


def noisy(rng: random.Random, level: float, spread: float = 0.05) -> Callable[[int], float]:
    return lambda i: level * (1 + rng.gauss(0, spread))


def line(subject: str, value: Callable[[int], float], count: int = 60, start: float = 0.0) -> Line:
    return Line(
        subject=subject,
        at=tuple(start + i * STEP for i in range(count)),
        values=tuple(value(i) for i in range(count)),
    )


def comparison(
    gate: str,
    treated: Sequence[Line],
    control: Sequence[Line],
    **more: object,
) -> MetricComparison:
    return MetricComparison(
        check=CHECKS[gate],
        group=APP,
        treatment=tuple(treated),
        control=tuple(control),
        control_type="old nodes",
        **more,  # type: ignore[arg-type]
    )


def evaluate_one(given: MetricComparison) -> MetricResult:
    (result,) = evaluate_checks([given])
    return result


def nodes(level: float, names: str, seed: int = 1, count: int = 60) -> list[Line]:
    rng = random.Random(f"{seed}{names}")
    return [line(n, noisy(rng, level), count) for n in names]


def test_equal_nodes_pass() -> None:
    result = evaluate_one(comparison("http-latency", nodes(0.1, "abc"), nodes(0.1, "xyz")))
    assert result.verdict == "pass"
    assert "100 ms" in result.why or "99" in result.why or "101" in result.why
    assert result.min_detectable_change is not None
    assert 0 < result.min_detectable_change < 0.2


def test_twenty_percent_more_latency_fails_with_both_numbers() -> None:
    result = evaluate_one(comparison("http-latency", nodes(0.12, "abc"), nodes(0.1, "xyz")))
    assert result.verdict == "fail"
    assert result.change == pytest.approx(0.2, abs=0.03)
    assert result.why.startswith(f"http latency of {APP} is 1")
    assert "on new nodes" in result.why
    assert "on old nodes (+" in result.why


def test_significant_difference_within_the_tolerance_passes() -> None:
    result = evaluate_one(
        comparison("http-latency", nodes(0.106, "abc", count=400), nodes(0.1, "xyz", 2, 400))
    )
    assert result.verdict == "pass"
    assert result.change == pytest.approx(0.06, abs=0.02)


def test_variance_between_nodes_makes_a_difference_inconclusive() -> None:
    """The samples alone look significant, but the old nodes range from 70 to 130 ms."""
    old = [*nodes(0.07, "w"), *nodes(0.09, "x"), *nodes(0.11, "y"), *nodes(0.13, "z")]
    result = evaluate_one(comparison("http-latency", nodes(0.125, "a"), old))
    assert result.verdict == "inconclusive"
    assert "not significant" in result.why


def test_one_bad_node_of_many_is_named() -> None:
    treated = [*nodes(0.1, "abcde"), *nodes(0.16, "f")]
    result = evaluate_one(comparison("http-latency", treated, nodes(0.1, "uvwxyz")))
    assert result.verdict == "fail"
    assert result.subject == "f"
    assert " on f" in result.why


def test_error_rate_rising_to_half_a_percent_fails() -> None:
    def errors(rng: random.Random, rate: float) -> Callable[[int], float]:
        return lambda i: sum(rng.random() < rate for _ in range(300)) / 300

    rng = random.Random(3)
    treated = [line(n, errors(rng, 0.005)) for n in "ab"]
    clean = [line(n, lambda i: 0.0) for n in "xyz"]
    assert evaluate_one(comparison("http-5xx", treated, clean)).verdict == "fail"
    assert evaluate_one(comparison("http-5xx", clean, clean)).verdict == "pass"


def test_single_burst_of_errors_passes() -> None:
    treated = [line(n, lambda i: 0.03 if i == 20 else 0.0) for n in "ab"]
    result = evaluate_one(comparison("http-5xx", treated, [line(n, lambda i: 0.0) for n in "xyz"]))
    assert result.verdict == "pass"


def test_decrease_fails_if_the_check_is_configured_for_it() -> None:
    result = evaluate_one(comparison("http-traffic", nodes(2.0, "abc"), nodes(10.0, "xyz")))
    assert result.verdict == "fail"
    assert (
        evaluate_one(comparison("http-traffic", nodes(30.0, "abc"), nodes(10.0, "xyz"))).verdict
        == "pass"
    )
    assert evaluate_one(comparison("cpu", nodes(2.0, "abc"), nodes(1.0, "xyz"))).verdict == "fail"
    assert evaluate_one(comparison("cpu", nodes(0.2, "abc"), nodes(1.0, "xyz"))).verdict == "fail"


def test_too_few_samples_are_inconclusive_with_a_reason() -> None:
    result = evaluate_one(comparison("http-latency", nodes(0.2, "a", count=5), nodes(0.1, "xyz")))
    assert result.verdict == "inconclusive"
    assert "too few samples" in result.why
    assert "5 on new nodes" in result.why


def test_result_is_inconclusive_without_a_control_group() -> None:
    result = evaluate_one(comparison("http-latency", nodes(0.2, "a"), []))
    assert result.verdict == "inconclusive"
    assert "no history to compare with" in result.why


def test_data_missing_only_on_new_nodes_is_inconclusive() -> None:
    gone = evaluate_one(comparison("http-latency", [], nodes(0.1, "xyz")))
    never = evaluate_one(comparison("http-latency", [], []))
    assert gone.verdict == "inconclusive"
    assert "has data on old nodes but not on new nodes" in gone.why
    assert never.verdict == "absent"


def test_preexisting_regression_is_recorded_but_passes() -> None:
    def given(now: float, then: float, old_nodes_before: float) -> MetricComparison:
        before = [*nodes(then, "ab", 9), *nodes(old_nodes_before, "xyz", 9)]
        return comparison("http-latency", nodes(now, "ab"), nodes(0.1, "xyz"), before=before)

    result = evaluate_one(given(0.2, 0.2, 0.1))
    assert result.verdict == "pass"
    assert result.preexisting
    assert "not counted as a regression" in result.why
    assert evaluate_one(given(0.3, 0.2, 0.1)).verdict == "fail", "it got worse during the upgrade"
    assert evaluate_one(given(0.2, 0.2, 0.2)).verdict == "fail", (
        "all nodes were equally slow an hour ago"
    )


def test_control_is_compared_over_the_same_time_range() -> None:
    """Latency was three times higher before the new pods started, which must not mask a
    regression."""
    rng = random.Random(5)

    def stepped(i: int) -> float:
        return (0.3 if i < 60 else 0.1) * (1 + rng.gauss(0, 0.05))

    treated = [line(n, noisy(rng, 0.12), 60, start=60 * STEP) for n in "abc"]
    result = evaluate_one(
        comparison("http-latency", treated, [line(n, stepped, 120) for n in "xyz"])
    )
    assert result.verdict == "fail"
    assert result.control == pytest.approx(0.1, abs=0.01)


# -- trends ------------------------------------------------------------------------------------

MIB = 1024.0 * 1024.0


def memory(rng: random.Random, *, leak: float = 0.0, fills: float = 0.0) -> Callable[[int], float]:
    import math

    def value(i: int) -> float:
        cache = -0.2 * math.exp(-i * STEP / fills) if fills else 0.0
        return 400 * MIB * (1 + leak * i * STEP / 3600 + cache + rng.gauss(0, 0.004))

    return value


def leaking(
    new: dict[str, float], old: dict[str, float], against: str = "same age", count: int = 80
) -> MetricComparison:
    rng = random.Random(8)
    return MetricComparison(
        check=CHECKS["memory-leak"],
        group=APP,
        treatment=tuple(line(n, memory(rng, **new), count) for n in "abc"),
        control=tuple(line(n, memory(rng, **old), count) for n in "wxyz"),
        control_type=against,  # type: ignore[arg-type]
    )


def test_leak_is_found_by_comparing_pods_of_the_same_age() -> None:
    result = evaluate_one(leaking({"leak": 0.3, "fills": 200}, {"fills": 200}))
    assert result.verdict == "fail"
    assert "grows by" in result.why
    assert "at the same pod age" in result.why


def test_filling_cache_is_not_a_leak() -> None:
    assert evaluate_one(leaking({"fills": 300}, {"fills": 300})).verdict == "pass"


def test_trend_needs_more_data_without_same_age_pods_and_does_not_block() -> None:
    early = evaluate_one(leaking({"fills": 300}, {}, against="old nodes"))
    assert early.verdict == "absent"
    assert "40 min" in early.why
    late = evaluate_one(leaking({"leak": 0.3}, {}, against="old nodes", count=170))
    assert late.verdict == "fail"
    assert (
        evaluate_one(leaking({"fills": 300}, {}, against="old nodes", count=170)).verdict == "pass"
    )


# -- limits ------------------------------------------------------------------------------------


def bounded(gate: str, values: Sequence[float], before: Sequence[float] = ()) -> MetricComparison:
    def own(given: Sequence[float]) -> tuple[Line, ...]:
        return (line("etcd-1", lambda i: given[i], len(given)),) if given else ()

    return MetricComparison(
        check=CHECKS[gate], group="instance=etcd-1", treatment=own(values), before=own(before)
    )


def test_limit_needs_two_samples_in_a_row() -> None:
    assert evaluate_one(bounded("etcd-fsync", [0.1, 0.9, 0.1, 0.9, 0.1])).verdict == "pass"
    failed = evaluate_one(bounded("etcd-fsync", [0.1, 0.9, 0.8, 0.1]))
    assert failed.verdict == "fail"
    assert "900 ms, above 500 ms, 2 samples in a row" in failed.why
    assert "instance=etcd-1" in failed.why


def test_lower_limit_is_enforced() -> None:
    assert evaluate_one(bounded("etcd-leader", [1, 1, 0, 0])).verdict == "fail"
    assert evaluate_one(bounded("etcd-leader", [1, 1, 0, 1])).verdict == "pass"


def test_limit_exceeded_before_the_run_passes_until_it_gets_worse() -> None:
    known = evaluate_one(bounded("etcd-fsync", [0.8] * 5, before=[0.7] * 5))
    assert known.verdict == "pass"
    assert known.preexisting
    assert evaluate_one(bounded("etcd-fsync", [1.8] * 5, before=[0.7] * 5)).verdict == "fail"


def test_brief_spike_before_the_run_does_not_excuse_an_outage() -> None:
    """Most samples are healthy in both periods, so the typical values alone would match."""
    baseline = [0.0] * 200 + [0.015] * 2
    assert (
        evaluate_one(bounded("api-errors", [0.0] * 200 + [0.4] * 12, before=baseline)).verdict
        == "fail"
    )
    assert evaluate_one(
        bounded("api-errors", [0.0] * 200 + [0.016] * 12, before=baseline)
    ).preexisting


def test_problem_shared_with_old_nodes_is_not_a_regression() -> None:
    given = comparison("not-ready", [line("a", lambda i: 1.0, 5)], [line("x", lambda i: 1.0, 5)])
    result = evaluate_one(given)
    assert result.verdict == "pass"
    assert result.preexisting
    assert "this also occurs on x" in result.why


# -- multiple comparisons and the overall verdict --


def test_multiple_comparisons_are_corrected() -> None:
    """A p-value of about 0.01 is significant alone, but not as one of forty tests."""
    weak = comparison("http-latency", nodes(0.117, "a", 4, 16), nodes(0.1, "wxyz", 4, 16))
    (alone,) = evaluate_checks([weak])
    assert alone.p is not None
    assert 0.0005 < alone.p < 0.02
    assert alone.verdict == "fail"
    quiet = [
        comparison("http-latency", nodes(0.1, "abc", s), nodes(0.1, "xyz", s))
        for s in range(20, 60)
    ]
    assert evaluate_checks([weak, *quiet])[0].verdict == "inconclusive"


def make_result(gate: str, group: str, verdict: str, **more: object) -> MetricResult:
    return MetricResult(
        check=gate, group=group, kind="compare", unit="s", verdict=verdict,  # type: ignore[arg-type]
        why=f"{gate} of {group}: {verdict}.", **more,  # type: ignore[arg-type]
    )  # fmt: skip


@pytest.mark.parametrize(
    ("readings", "errors", "verdict"),
    [
        ([], (), "inconclusive"),
        ([("a", "x", "absent")], (), "inconclusive"),
        ([("a", "x", "pass"), ("b", "x", "absent")], (), "pass"),
        ([("a", "x", "pass"), ("b", "x", "inconclusive")], (), "inconclusive"),
        ([("a", "x", "pass"), ("a", "y", "pass"), ("a", "z", "inconclusive")], (), "pass"),
        ([("a", "x", "pass"), ("a", "y", "inconclusive"), ("a", "z", "inconclusive")], (),
         "inconclusive"),
        ([("a", "x", "fail"), ("b", "x", "inconclusive")], ("lost",), "fail"),
        ([("a", "x", "pass")], ("lost",), "inconclusive"),
    ],
)  # fmt: skip
def test_results_combine_into_an_overall_verdict(
    readings: list[tuple[str, str, str]], errors: tuple[str, ...], verdict: str
) -> None:
    made = [make_result(*r) for r in readings]
    assert summarize_results(made, at=1.0, since=0.0, errors=errors).verdict == verdict


def test_required_check_without_data_is_inconclusive() -> None:
    made = [make_result("a", "x", "pass"), make_result("b", "x", "absent", required=True)]
    assert summarize_results(made, at=1.0, since=0.0).verdict == "inconclusive"


def test_accepted_failure_does_not_fail_again() -> None:
    made = [make_result("a", "x", "fail"), make_result("b", "x", "pass")]
    assert summarize_results(made, at=1.0, since=0.0).verdict == "fail"
    assert summarize_results(made, at=1.0, since=0.0, accepted=frozenset({"a/x"})).verdict == "pass"


# -- grouping series --


def series(pod: str, value: float, count: int = 20) -> Series:
    return Series(
        labels={"namespace": "shop", "pod": pod},
        at=tuple(i * STEP for i in range(count)),
        values=(value,) * count,
    )


def test_pods_are_grouped_by_workload_and_node_after_warm_up() -> None:
    split = NodeSplit(
        new=frozenset({"n1"}),
        old=frozenset({"o1"}),
        placements=(
            PodPlacement(namespace="shop", pod="web-1", node="n1", workload=APP, since=0.0),
            PodPlacement(namespace="shop", pod="web-2", node="n1", workload=APP, since=60.0),
            PodPlacement(namespace="shop", pod="web-3", node="o1", workload=APP, since=-9999.0),
            PodPlacement(namespace="shop", pod="lost", node="elsewhere", workload=APP, since=0.0),
        ),
    )
    made = group_series(
        CHECKS["cpu"],
        [series("web-1", 1.0), series("web-2", 3.0), series("web-3", 5.0), series("lost", 9.0),
         series("unknown", 9.0)],
        split,
    )  # fmt: skip
    (treated,), (control,) = made[APP]
    assert treated.subject == "n1"
    assert treated.at[0] == 120.0
    assert treated.values[0] == 1.0  # web-2 is still warming up
    assert treated.values[treated.at.index(180.0)] == 2.0
    assert control.values == (5.0,) * 20


def test_warm_up_is_configurable_and_longer_for_trends() -> None:
    web = PodPlacement(namespace="shop", pod="web-1", node="n1", workload=APP, since=0.0)
    split = NodeSplit(new=frozenset({"n1"}), old=frozenset(), placements=(web,))
    for gate, first in (("cpu", 60.0), ("memory-leak", 135.0)):
        made = group_series(CHECKS[gate], [series("web-1", 1.0)], split, warm_up=54.0)
        (treated,), _ = made[APP]
        assert treated.at[0] == first, gate


def test_cluster_level_series_form_their_own_groups() -> None:
    none = NodeSplit(new=frozenset(), old=frozenset())
    bare = Series(labels={}, at=(0.0,), values=(1.0,))
    instances = [Series(labels={"instance": n}, at=(0.0,), values=(1.0,)) for n in ("e1", "e2")]
    assert list(group_series(CHECKS["api-errors"], [bare], none)) == ["the cluster"]
    assert list(group_series(CHECKS["etcd-fsync"], instances, none)) == [
        "instance=e1",
        "instance=e2",
    ]


def test_earlier_week_is_scaled_by_the_hour_before() -> None:
    before_now, before_then = nodes(130.0, "a"), nodes(100.0, "a")
    factor = growth_factor(before_now, before_then)
    assert factor == pytest.approx(1.3, abs=0.05)
    moved = weekly_control(2, line("x", lambda i: 10.0, 3), factor, 1000.0)
    assert moved.subject == "2 weeks ago"
    assert moved.at == (1000.0, 1015.0, 1030.0)
    assert moved.values[0] == pytest.approx(13, abs=0.5)
    assert growth_factor(nodes(1000.0, "a"), nodes(1.0, "a")) == 2.0
    assert growth_factor([], before_then) == 1.0


# -- declarations ------------------------------------------------------------------------------


def test_checks_can_be_overridden_disabled_and_added() -> None:
    made = effective_checks(
        CATALOG,
        {
            "http-latency": MetricCheckConfig(ratio=1.5, required=True),
            "cpu": MetricCheckConfig(enabled=False),
            "queue": MetricCheckConfig(
                kind="limit", query="sum(queue_length)", by="cluster", limit=9.0
            ),
        },
    )
    by_name = {g.name: g for g in made}
    assert by_name["http-latency"].ratio == 1.5
    assert by_name["http-latency"].min_change == CHECKS["http-latency"].min_change
    assert "cpu" not in by_name
    assert by_name["queue"].required
    assert by_name["queue"].limit == 9.0


def test_all_check_config_errors_are_reported_together() -> None:
    with pytest.raises(ValueError, match="metrics") as caught:
        effective_checks(
            CATALOG,
            {
                "mine": MetricCheckConfig(query="up"),
                "http-latncy": MetricCheckConfig(enabled=False),
                "cpu": MetricCheckConfig(ratio=0.9),
            },
        )
    lines = str(caught.value).splitlines()
    assert len(lines) == 3
    assert "needs `kind` and `query`" in lines[0]
    assert "cannot be disabled" in lines[1]
    assert "ratio" in lines[2]


@pytest.mark.parametrize("gate", CATALOG, ids=lambda g: g.name)
def test_built_in_checks_are_valid(gate: MetricCheck) -> None:
    assert effective_checks((gate,), {}) == (gate,)
    assert gate.query.count("(") == gate.query.count(")")
    assert gate.query.count("{") == gate.query.count("}")


@pytest.mark.parametrize(
    ("value", "unit", "text"),
    [(0.231, "s", "231 ms"), (1.5, "s", "1.50 s"), (0.005, "ratio", "0.5 %"),
     (312 * MIB, "bytes", "312 MiB"), (0.25, "cores", "250 mCPU"), (3, "count", "3")],
)  # fmt: skip
def test_values_are_formatted_for_display(value: float, unit: str, text: str) -> None:
    assert format_value(value, unit) == text  # type: ignore[arg-type]
