"""Tests the detection of a kubelet that is installed but has not started."""

import pytest
from msgspec.structs import replace

from pawl.core.decision.leftovers import has_unstarted_kubelet
from pawl.core.model.actions import UpgradeNode
from pawl.core.model.facts.cluster import Installed
from support.cluster_states import cluster


@pytest.mark.parametrize(("running", "expected"), [("", True), ("1.99.0", False)])
def test_node_version_counts_only_if_the_host_reports_none(running: str, expected: bool) -> None:
    """A host reports no version for a replaced binary, and the Node object lags after a restart."""
    state = cluster()
    kubelet = Installed(
        component="kubelet", state="up", running_version=running, selected_version="1.99.0"
    )
    state = replace(state, hosts=tuple(replace(h, installed=(kubelet,)) for h in state.hosts))
    node = state.nodes[0]
    action = UpgradeNode(node=node.name, source=node.kubelet or "", target="1.99.0")
    assert has_unstarted_kubelet(action, state) == expected
