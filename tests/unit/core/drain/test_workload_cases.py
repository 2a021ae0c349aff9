"""Properties of the whole catalog in tests/cases/workloads. Each case is also tested through the
CLI."""

import pytest

from pawl.core.drain.planning.move_plan import MovePlan
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.scenario import replace_all
from support.cases import Case, cases
from support.workloads import cluster_of

CASES = cases("workloads")


def planned(case: Case) -> MovePlan:
    facts = cluster_of(case.path.read_text())
    expected_unread = [line for line in case.lines("expect") if line.startswith("not read ")]
    assert len(facts.unread) == len(expected_unread), facts.unread
    return plan_pod_moves(facts, replace_all(facts))


def test_catalog_covers_every_permanent_blocker() -> None:
    """There are at least 30 cases, and every code that can block indefinitely appears in one."""
    lines = [line for case in CASES for line in case.lines("expect")]
    assert len(CASES) >= 30
    assert {line.split()[0] for line in lines if "forever" in line} >= {
        "W101", "W103", "W104", "W105", "W106", "W107", "W109", "W110",
    }  # fmt: skip


@pytest.mark.parametrize("case", CASES, ids=lambda c: c.path.stem)
def test_each_pod_moves_once_to_a_new_node(case: Case) -> None:
    made = planned(case)
    pods = [m.pod for m in made.moves]
    assert len(pods) == len(set(pods))
    old = {name for wave in made.waves for name in wave.old}
    assert all(m.source in old and m.target not in old for m in made.moves)
