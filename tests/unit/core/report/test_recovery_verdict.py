"""The verdict of a rollback states each result once, and the notes name every subject."""

from pawl.core.model.outages import Recovery
from pawl.core.report.end_state import recovery_indicator, recovery_notes


def test_subjects_with_the_same_result_share_a_sentence() -> None:
    records = [
        Recovery(subject="etcd on cp-1", before_upgrade="healthy", status="recovered", at=5.0),
        Recovery(subject="etcd on cp-2", before_upgrade="unknown", status="recovered", at=9.0),
        *(Recovery(subject=f"shop/Rollout/{name}", before_upgrade="unknown") for name in "abcdef"),
    ]
    indicator = recovery_indicator(records, 0.0)
    assert indicator is not None
    assert (indicator.value, indicator.description) == (
        "6",
        "shop/Rollout/a, shop/Rollout/b, shop/Rollout/c, shop/Rollout/d and 2 more are still down, "
        "and their health before the upgrade is unknown. "
        "etcd on cp-1, etcd on cp-2 recovered after at most 9 s",
    )
    (note,) = recovery_notes(records, 0.0)
    assert "shop/Rollout/e, shop/Rollout/f are still down" in note
