"""The limits on leaving unavailable workers out of a plan."""

import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.planning.planner import plan
from pawl.core.rules.excluded_workers import exclude
from support.cluster_states import cluster, config

TARGET = Target(kubernetes="1.37.0")


def with_down(workers: int, down: int) -> ClusterState:
    state = cluster(workers=workers)
    for number in range(1, down + 1):
        state = edits.node(state, f"worker-{number}", ready=False)
    return state


@pytest.mark.parametrize(
    ("workers", "setting", "limit"), [(9, 0, 0), (10, 0, 1), (200, 0, 10), (3, 2, 2), (30, 1, 3)]
)
def test_number_of_skipped_workers_is_limited(workers: int, setting: int, limit: int) -> None:
    limits = LimitConfig(max_quarantined=setting)
    assert len(exclude(with_down(workers, limit), TARGET, limits).workers) == limit
    too_many = exclude(with_down(workers, limit + 1), TARGET, limits)
    assert too_many.workers == ()
    assert f"set policy.limits.max_quarantined to {limit + 1}" in too_many.refusal


def test_worker_that_would_violate_the_skew_policy_blocks_the_plan() -> None:
    state = edits.node(with_down(10, 1), "worker-1", kubelet="1.33.0", kube_proxy="1.33.0")
    with pytest.raises(Refused, match=r"PAWL-N001 node worker-1.*violate the version skew policy"):
        plan(state, TARGET, config(state))


def test_control_plane_node_is_never_skipped() -> None:
    state = edits.node(cluster(workers=10, control_plane_nodes=True), "cp-1", ready=False)
    assert exclude(state, TARGET, LimitConfig(), planned=()).apply(state).node("cp-1")


def test_nothing_is_skipped_while_the_nodes_cannot_be_read() -> None:
    state = replace(with_down(10, 1), unread=(Unread(source="nodes", why="timed out"),))
    assert exclude(state, TARGET, LimitConfig()).workers == ()
