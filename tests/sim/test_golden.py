"""Compares plans, run output, reports and errors with the golden files in tests/golden.

After an intended change, run `make golden` and review the diff before you commit it.
"""

import pytest

from support.sim.scenarios import GOLDEN, SCENARIOS, run_scenario


@pytest.mark.parametrize("name", SCENARIOS)
def test_output_matches_the_golden_files(name: str) -> None:
    expected = {p.name: p.read_text() for p in (GOLDEN / name).glob("*")}
    assert run_scenario(name) == expected, f"run `make golden` and review {GOLDEN / name}"


def test_every_golden_directory_has_a_scenario() -> None:
    assert {p.name for p in GOLDEN.iterdir() if p.is_dir()} == set(SCENARIOS)
