"""What stops together on a control plane, and when that is half done."""

from __future__ import annotations

import pytest

from pawl.core.model.actions import UpgradeControlPlaneNode
from pawl.core.model.facts import edits, stacked
from support.cluster_states import cluster


@pytest.mark.parametrize(
    ("servers", "alone"),
    [
        ("https://127.0.0.1:2379", True),
        ("https://[::1]:2379", True),
        ("https://127.0.0.1:2379,https://198.18.9.9:2379", False),
        ("https://[half-an-address", False),  # a host may say anything
        ("", False),
    ],
)
def test_an_api_server_that_asks_the_member_beside_it_alone(servers: str, alone: bool) -> None:
    state = cluster(stacked=True)
    member = state.members[0]
    flags = (f"--etcd-servers={servers}",)
    state = edits.installed(state, member.host, "kube-apiserver", flags=flags)
    assert stacked.is_only_etcd_endpoint(member, state) is alone


def test_a_new_package_under_the_old_kubelet_is_half_done() -> None:
    """Else an abort would leave it there, for whatever starts the kubelet next."""
    state = cluster(stacked=True, control_plane_nodes=True)
    action = UpgradeControlPlaneNode(
        node="cp-1", host="cp-1", source="1.36.0", target="1.37.0", changes=()
    )
    assert not action.is_half_complete(state)
    assert action.is_half_complete(edits.installed(state, "cp-1", "kubelet", chosen="1.37.0"))
