"""Which fencing epochs reported by hosts are trusted."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pawl.core.model.facts.epochs import MAX_EPOCH, MAX_JUMP, highest, is_implausible

numbers = st.integers(min_value=0, max_value=1 << 40)


@pytest.mark.parametrize(
    ("known", "reported", "is_highest"),
    [
        (7, [], 7),
        (7, [7, 7, 6], 7),
        (7, [7, 7, 40_000], 40_000),  # written by a runner that could not reach the API
        (7, [7, 7, 8 + MAX_JUMP], 7),
        (7, [7, 7, 3_000_000_000], 7),
        (0, [500_000, 500_000, 3], 500_000),  # Lease and journal are lost
        (0, [500_000, 3, 3], 3),
        (7, [3_000_000_000], 7),
    ],
)
def test_highest_plausible_epoch_is_selected(
    known: int, reported: list[int], is_highest: int
) -> None:
    assert highest(known, reported) == is_highest


@given(known=st.integers(0, MAX_EPOCH), reported=st.lists(numbers, min_size=2), made_up=numbers)
def test_single_host_cannot_raise_the_epoch_beyond_the_maximum_jump(
    known: int, reported: list[int], made_up: int
) -> None:
    honest = highest(known, [min(e, MAX_EPOCH) for e in reported])
    with_it = highest(known, [*reported, made_up])
    assert known <= with_it <= MAX_EPOCH
    assert (
        with_it <= max(honest, max((e for e in reported if e <= MAX_EPOCH), default=0)) + MAX_JUMP
    )


@given(known=st.integers(0, MAX_EPOCH), reported=st.lists(numbers))
def test_only_implausible_epochs_are_ignored(known: int, reported: list[int]) -> None:
    found = highest(known, reported)
    assert all(e <= found or is_implausible(e, known) for e in reported)
