"""No fault at any destructive action of any layout or driver violates a safety property."""

import pytest

from support.sim.gate_sweep import SCENARIOS, sweep
from support.sim.harness import virtual


@pytest.mark.full
@pytest.mark.parametrize("scenario", SCENARIOS)
@virtual
async def test_every_action_is_refused_after_every_fault(scenario: str) -> None:
    assert await sweep(scenario, exhaustive=True) == []
