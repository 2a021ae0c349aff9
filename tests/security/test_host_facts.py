"""A host may say anything: it is a fact or none, and never the end of a reading of all hosts."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pawl.core.adapters.hosts.reader import parse
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig

H1 = HostConfig(name="h1", address="198.18.0.1", roles=("etcd",))
KEYS = ("clock", "epoch", "cgroup", "disk", "unit", "staged", "current", "certificate", "boot-id")
values = st.lists(st.text(max_size=8) | st.sampled_from(["9" * 5000, "nan", "-1", "\u00b2"]))


@given(st.lists(st.tuples(st.sampled_from(KEYS), values)))
def test_no_answer_of_a_host_ends_the_reading(lines: list[tuple[str, list[str]]]) -> None:
    out = "\n".join("\t".join([key, *told]) for key, told in lines)
    assert parse(H1, out, LayoutConfig(), 1.0, 2.0).reachable


@pytest.mark.parametrize("clock", ["nan", "inf", "", "soon"])
def test_a_clock_that_tells_no_time_is_not_right(clock: str) -> None:
    assert parse(H1, f"clock\t{clock}", LayoutConfig(), 1.0, 2.0).clock_offset is None


def test_an_epoch_of_five_thousand_digits() -> None:
    assert parse(H1, f"epoch\t{'9' * 5000}", LayoutConfig(), 1.0, 2.0).epoch == 0
