"""The clock offset of a host does not depend on how long the host takes to respond."""

import pytest

from pawl.core.adapters.hosts.reader import parse
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig


@pytest.mark.parametrize(("clock", "offset"), [(103, 0), (108.2, 0.2), (99.8, -0.2), (113, 5)])
def test_slow_response_does_not_count_as_clock_skew(clock: float, offset: float) -> None:
    host = HostConfig(name="slow", address="192.0.2.1", roles=("worker",))
    found = parse(host, f"clock\t{clock}\nend\n", LayoutConfig(), before=100, after=108)
    assert found.clock_offset == offset
