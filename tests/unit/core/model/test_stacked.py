"""Components that stop together on a stacked control plane node, and half-completed upgrades."""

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
        ("https://[half-an-address", False),  # host output is untrusted
        ("", False),
    ],
)
def test_api_server_that_uses_only_the_local_etcd_member_is_detected(
    servers: str, alone: bool
) -> None:
    state = cluster(stacked=True)
    member = state.members[0]
    flags = (f"--etcd-servers={servers}",)
    state = edits.installed(state, member.host, "kube-apiserver", flags=flags)
    assert stacked.is_only_etcd_endpoint(member.host, state) is alone


def test_new_package_with_the_old_kubelet_running_is_half_complete() -> None:
    """Otherwise an abort would leave the new package to take effect at the next kubelet restart."""
    state = cluster(stacked=True, control_plane_nodes=True)
    action = UpgradeControlPlaneNode(
        node="cp-1", host="cp-1", source="1.36.0", target="1.37.0", changes=()
    )
    assert not action.is_half_complete(state)
    assert action.is_half_complete(
        edits.installed(state, "cp-1", "kubelet", selected_version="1.37.0")
    )
