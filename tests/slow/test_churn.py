"""Ordinary application changes never pause a simulated upgrade."""

import pytest

from support.sim.churn import assert_churn_causes_no_pause
from support.sim.harness import virtual


@pytest.mark.full
@pytest.mark.parametrize("seed", range(200))
@virtual
async def test_ordinary_churn_does_not_pause_a_run(seed: int) -> None:
    await assert_churn_causes_no_pause(seed)
