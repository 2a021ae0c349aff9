"""A permanent error at any effect leaves nothing out of service, or pawl lists what is."""

from typing import get_args

import pytest

from support.sim.errors import SCENARIOS, Mode, sweep
from support.sim.harness import virtual


@pytest.mark.full
@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("scenario", SCENARIOS)
@virtual
async def test_resume_abort_and_rollback_recover_from_every_error(
    scenario: str, mode: Mode
) -> None:
    assert await sweep(scenario, mode, exhaustive=True) == []
