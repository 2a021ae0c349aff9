"""The report's comparison of the cluster before and after a run."""

from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState, Node, Unread
from pawl.core.report.inventory import compare


def test_node_is_unknown_rather_than_absent_if_the_api_was_down() -> None:
    empty = ClusterState(cluster="test", taken_at=0.0)
    after = replace(empty, nodes=(Node(name="worker-1"),))
    broken = replace(empty, unread=(Unread(source="nodes", why="connection refused"),))
    assert [row.before for row in compare(empty, after)] == ["absent"]
    assert [row.before for row in compare(broken, after)] == [None]
    assert [row.after for row in compare(after, empty)] == ["absent"]
    assert [row.after for row in compare(after, broken)] == [None]
