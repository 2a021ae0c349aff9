"""Invalid output from one host is ignored and never stops pawl from reading the other hosts."""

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
def test_arbitrary_host_output_is_parsed_without_an_error(
    lines: list[tuple[str, list[str]]],
) -> None:
    out = "\n".join("\t".join([key, *fields]) for key, fields in lines)
    assert parse(H1, out, LayoutConfig(), 1.0, 2.0).reachable


@pytest.mark.parametrize("clock", ["nan", "inf", "", "soon"])
def test_invalid_clock_value_gives_no_offset(clock: str) -> None:
    assert parse(H1, f"clock\t{clock}", LayoutConfig(), 1.0, 2.0).clock_offset is None


def test_oversized_epoch_is_ignored() -> None:
    assert parse(H1, f"epoch\t{'9' * 5000}", LayoutConfig(), 1.0, 2.0).epoch == 0
