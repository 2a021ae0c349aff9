"""The throttle halves and doubles its limit, between 1 and the plan's cap."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pawl.core.drain.planning.throttle import (
    BACKOFF_INTERVAL_SECONDS,
    MIN_BATCH,
    PodStart,
    Throttle,
)


def start(workload: str = "shop/Deployment/web", since: float = 0.0, **fields: object) -> PodStart:
    return PodStart(workload=workload, since=since, **fields)  # type: ignore[arg-type]


def test_global_and_per_workload_limits_are_enforced() -> None:
    throttle = Throttle(2)
    assert throttle.start_blocker("a", 1, {}) is None
    throttle.begin("1", start("a"))
    assert "a has reached its limit of concurrent moves (1)" in throttle.start_blocker("a", 1, {})
    assert throttle.start_blocker("b", 1, {}) is None
    throttle.begin("2", start("b"))
    assert (
        throttle.start_blocker("c", 9, {})
        == "2 pods are already starting (the limit of `policy.pace.max_starts_ratio`)"
    )
    throttle.finish("1", 1.0)
    assert throttle.start_blocker("c", 9, {}) is None
    assert throttle.peak == 2


def test_dependency_limits_new_clients_and_blocks_them_while_unhealthy() -> None:
    throttle = Throttle(9)
    needs = {"clients of redis": 2, "clients of kafka": 9}
    for key in "12":
        assert throttle.start_blocker("a", 9, needs) is None
        throttle.begin(key, start("a", needs=tuple(needs)))
    assert (
        throttle.start_blocker("b", 9, needs)
        == "the limit on concurrent clients of redis is reached (2)"
    )
    assert throttle.start_blocker("b", 9, {"clients of postgres": 1}) is None
    throttle.finish("1", 1.0)
    assert throttle.start_blocker("b", 9, needs, "redis-0 is not Ready") == "redis-0 is not Ready"


def test_repeated_begin_and_unknown_finish_are_ignored() -> None:
    throttle = Throttle(2)
    throttle.begin("1", start(since=1.0))
    throttle.begin("1", start(since=5.0))
    assert throttle.starting["1"].since == 1.0
    throttle.finish("9", 1.0)
    throttle.forget(["1", "9"])
    assert throttle.starting == {}


def test_backoff_halves_once_per_interval_and_recovers_after_clean_batches() -> None:
    throttle = Throttle(8)
    for at in (0.0, 0.1, BACKOFF_INTERVAL_SECONDS - 0.1):
        throttle.slow_down("the API is throttling requests", at)
    assert throttle.allowed == 4
    throttle.slow_down("again", BACKOFF_INTERVAL_SECONDS)
    assert (throttle.allowed, throttle.why) == (2, "again")
    at, completed = 10.0, 0
    while throttle.allowed < 8:
        throttle.begin("x", start(since=at, expected=1.0))
        throttle.finish("x", at + 1.0)
        completed += 1
    assert completed == 2 * MIN_BATCH
    assert throttle.why == ""


@pytest.mark.parametrize(("slow", "allowed"), [(5, 100), (49, 100), (50, 50), (100, 50)])
def test_only_a_large_share_of_slow_starts_triggers_backoff(slow: int, allowed: int) -> None:
    throttle = Throttle(100)
    for number in range(100):
        throttle.begin(str(number), start(str(number), expected=3.0))
    for number in range(100):  # The slow pods finish last, one after another.
        throttle.finish(str(number), 5.9 if number < 100 - slow else 6.1 + number)
    assert throttle.allowed == allowed
    assert ("started slowly" in throttle.why) == (allowed < 100)


def test_lasting_overload_reduces_the_limit_to_one() -> None:
    throttle = Throttle(64)
    for at in range(0, 700, 10):
        throttle.begin("x", start(since=at, expected=3.0))
        throttle.finish("x", at + 10)
    assert throttle.allowed == 1


@given(
    st.integers(1, 40),
    st.lists(st.tuples(st.sampled_from(["begin", "land", "cut"]), st.integers(0, 9)), max_size=80),
)
def test_allowance_stays_within_bounds(cap: int, steps: list[tuple[str, int]]) -> None:
    throttle, at = Throttle(cap), 0.0
    for verb, key in steps:
        at += 1.0
        if verb == "begin" and not throttle.start_blocker("w", 99, {}):
            throttle.begin(str(key), start("w", at, expected=2.0))
            assert len(throttle.starting) <= throttle.allowed
        elif verb == "land":
            throttle.finish(str(key), at)
        elif verb == "cut":
            throttle.slow_down("x", at)
        assert 1 <= throttle.allowed <= cap


@pytest.mark.parametrize(("startup", "allowed"), [(30.0, 6), (50.0, 3)])
def test_waiting_for_later_moves_of_the_workload_is_not_a_slow_start(
    startup: float, allowed: int
) -> None:
    """The pods start 15 s apart, and the workload is Ready again when its last pod is."""
    throttle = Throttle(6)
    for key, since in (("0", -15.0), ("1", 0.0), ("2", 15.0), ("3", 30.0)):
        throttle.begin(key, start(since=since, expected=20.0))
    throttle.begin("4", start("other", since=45.0))
    for key in "0123":
        throttle.finish(key, 30.0 + startup)
    assert throttle.allowed == allowed


@pytest.mark.parametrize(
    ("expected", "slow", "allowed"), [(4.0, 2, 16), (4.0, 3, 8), (5.0, 8, 16), (0.0, 8, 16)]
)
def test_limit_recovers_if_at_most_a_quarter_of_the_pods_start_slowly(
    expected: float, slow: int, allowed: int
) -> None:
    """A start is slow if it takes more than twice a known time."""
    throttle = Throttle(32)
    for now in (-20, -10):
        throttle.slow_down("overload", now)
    for number in range(8):
        throttle.begin("a", start(expected=expected))
        throttle.finish("a", 10.0 if number < slow else 1.0)
    assert (throttle.allowed, throttle.why) == (allowed, "overload")


def test_wait_names_the_reason_for_a_reduced_limit() -> None:
    throttle = Throttle(2)
    throttle.begin("a", PodStart(workload="a", since=0))
    throttle.slow_down("the API server is busy", 0)
    assert "(the API server is busy)" in str(throttle.start_blocker("b", 1, {}))


def test_starts_before_a_slowdown_do_not_count_toward_the_recovery() -> None:
    throttle = Throttle(4)
    for number in range(MIN_BATCH):
        if number == MIN_BATCH - 1:
            throttle.slow_down("overload", 0.0)
        throttle.begin("a", start(expected=1.0))
        throttle.finish("a", 1.0)
    assert throttle.allowed == 2
