"""Detecting when an etcd member has computed the hash of its data."""

import pytest

from pawl.core.model.facts.compaction import COMPACTIONS_METRIC, REVISION_METRIC, hashed_revision


@pytest.mark.parametrize(
    ("times", "ready"),
    [("2", 1234567), ("7", 1234567), ("1", 0), ("0", 0)],
    ids=["twice since its start", "often", "only once: what it wrote last is not in it", "never"],
)
def test_hash_is_ready_after_two_compactions(times: str, ready: int) -> None:
    metrics = (
        f"# HELP {REVISION_METRIC} The revision\n{REVISION_METRIC} "
        f"1.234567e+06\n{COMPACTIONS_METRIC} {times}\nup 1\n"
    )
    assert hashed_revision(metrics) == ready


def test_member_without_compaction_metrics_has_no_hash() -> None:
    assert hashed_revision("up 1\n") == 0
