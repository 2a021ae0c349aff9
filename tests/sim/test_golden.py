"""What users read, word for word: plans, the lines of runs, reports and refusals.

After a change that is meant: `make golden`, and read the difference before it is committed.
"""

from __future__ import annotations

import pytest

from support.sim.scenarios import GOLDEN, STORIES, run_story


@pytest.mark.parametrize("name", STORIES)
def test_what_users_read_is_what_was_reviewed(name: str) -> None:
    kept = {p.name: p.read_text() for p in (GOLDEN / name).glob("*")}
    assert run_story(name) == kept, f"write it anew with: make golden, and review {GOLDEN / name}"


def test_every_kept_story_is_still_told() -> None:
    assert {p.name for p in GOLDEN.iterdir() if p.is_dir()} == set(STORIES)
