"""A retry of `pawl upgrade` continues only a run that does the requested work."""

import pytest

from pawl.app.planning.goal import Goal
from support.sites import healthy_cluster_plan


@pytest.mark.parametrize(
    ("goal", "expected"),
    [
        (Goal(kubernetes="1.37", etcd="3.6"), True),
        (Goal(kubernetes="v1.37.0", etcd="3.6.14"), True),
        (Goal(kubernetes="1.37", etcd="3.6.1"), False),
        (Goal(kubernetes="1.37", etcd="keep"), False),
        (Goal(etcd="3.6"), False),
        (Goal(kubernetes="1.37", etcd="3.6", releases={"1.37": "1.37.1"}), False),
        (Goal(kubernetes="1.37", etcd="3.6", nodes=("worker-1",)), False),
    ],
)
def test_goal_matches_only_a_plan_with_the_same_target(goal: Goal, expected: bool) -> None:
    assert goal.matches(healthy_cluster_plan()) == expected
