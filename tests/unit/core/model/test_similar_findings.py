"""Findings shared by many objects are merged, and differing findings are kept separate."""

import pytest

from pawl.core.model.errors import Refused
from pawl.core.model.similar_findings import merge_reasons


def test_hundred_nodes_make_one_line() -> None:
    down = [f"PAWL-N001 node worker-{i}: is not Ready. Look at worker-{i}." for i in range(1, 101)]
    assert merge_reasons(down) == [
        "PAWL-N001 node worker-1 and 99 more (worker-2, worker-3, worker-4 …): is not Ready. Look "
        "at worker-1."
    ]
    refused = Refused(down)
    assert len(refused.reasons) == 100
    assert str(refused).count("\n") == 1


def test_findings_with_different_locations_are_merged() -> None:
    flags = [f"PAWL-U001 kubelet on {n} ({n}:/x.env:{i}): has --x." for i, n in enumerate("abc")]
    (merged,) = merge_reasons(flags)
    assert merged == "PAWL-U001 kubelet on a (a:/x.env:0) and 2 more (b, c): has --x."


def test_one_cause_is_reported_once_for_all_affected_sources() -> None:
    """Regression test: an API outage filled the screen with one line per unread list."""
    why = "could not be read: https://a:6443 cannot be reached: Connection refused."
    down = [f"PAWL-H001 {what}: {why}" for what in ("nodes", "disruption budgets", "pods")]
    scans = [f"PAWL-S000 scan of {what}: {why}" for what in ("live/jobs", "helm/secrets")]
    assert merge_reasons([*down, *scans]) == [
        f"PAWL-H001 nodes and 2 more (disruption budgets, pods): {why}",
        f"PAWL-S000 scan of live/jobs and 1 more (helm/secrets): {why}",
    ]


def test_findings_with_different_measurements_are_merged() -> None:
    off = ["PAWL-H005 host a: is +90.0 s off.", "PAWL-H005 host b: is -4.2 s off."]
    assert merge_reasons(off) == ["PAWL-H005 host a and 1 more (b): is +90.0 s off."]


@pytest.mark.parametrize(
    "different",
    [
        ("PAWL-N001 node a: is not Ready.", "PAWL-N002 node b: is not Ready."),
        ("PAWL-E003 member a: raised NOSPACE.", "PAWL-E003 member b: raised CORRUPT."),
        ("PAWL-C014 kubectl on a: is 1.34.", "PAWL-C014 kubectl on b: is 1.33."),
        ("PAWL-H003 certificate /a on cp: expires in 1 days.",
         "PAWL-H003 certificate /b on cp: expires in 1 days."),
        ("PAWL-E003 member a: waits 3 s.", "PAWL-E003 member a: waits 4 s."),
        ("nothing is known of a", "nothing is known of b"),
    ],
)  # fmt: skip
def test_different_findings_stay_separate(different: tuple[str, str]) -> None:
    assert merge_reasons(different) == list(different)


def test_reason_without_a_subject_is_printed_unchanged() -> None:
    reason = "PAWL-P008 The plan has no step x. Run `pawl rollback` to list the rollback paths."
    assert Refused([reason]).args[0] == f"refused:\n  - {reason}"
