"""How far the API servers can return, and when that needs the readiness check."""

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, KubeadmState
from pawl.core.model.facts.groups import Group
from pawl.core.model.version import Minor
from pawl.core.rules import rollback_limits
from support.cluster_states import cluster
from support.sim.step_context import Edit, edit, edited

OLD, API = Minor(1, 36), "kube-apiserver"


def servers(*numbers: int, version: str = "1.37.0", emulates: str = "") -> Edit:
    def change(state: ClusterState) -> ClusterState:
        for host in (f"cp-{n}" for n in numbers):
            state = edits.api_server(state, host, version=version, emulation_version=emulates)
        return state

    return change


def grouped(state: ClusterState) -> ClusterState:
    state = replace(state, groups=(Group(name="g", role="control-plane", size=3),))
    return edits.host(state, "cp-1", group="g")


ALL, EMULATING = servers(1, 2, 3), servers(1, 2, 3, emulates="1.36")
NEW_KUBELET = edit(edits.node, "worker-1", kubelet="1.37.0")
NEW_CONTROLLER = edit(edits.controller, "kube-scheduler", "cp-1", version="1.37.0")
STOPPED = edit(edits.api_server_down, "cp-2")


def kubeadm(version: str) -> Edit:
    return edit(replace, kubeadm=KubeadmState(version=version))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([], False),
        ([NEW_KUBELET], False),
        ([ALL], True),
        ([EMULATING], False),
        ([EMULATING, edit(edits.node, "worker-1", kubelet=None)], False),
        ([EMULATING, NEW_KUBELET], True),
        ([servers(1, emulates="1.36"), NEW_KUBELET], True),
        ([EMULATING, kubeadm("1.37.0")], True),
        ([EMULATING, kubeadm("1.36.0"), NEW_KUBELET], False),
        ([servers(1)], False),
        ([servers(1, 2)], True),
        ([servers(1), NEW_CONTROLLER], True),
        ([servers(1), NEW_CONTROLLER, grouped], False),
        ([servers(1), grouped, lambda s: replace(s, api_servers=s.api_servers[:2])], False),
        ([servers(1), grouped, lambda s: replace(s, api_servers=s.api_servers[:1])], True),
        (
            [servers(1), STOPPED, edit(edits.installed, "cp-2", API, selected_version="1.37.0")],
            True,
        ),
        ([servers(1), STOPPED, edit(edits.installed, "cp-2", API, selected_version="")], False),
    ],
)
def test_only_a_finalized_upgrade_needs_the_readiness_check(
    changes: list[Edit], expected: bool
) -> None:
    assert rollback_limits.is_finalized(edited(cluster(), *changes), OLD) is expected


def floor(version: str) -> Edit:
    return edit(edits.api_server, "cp-3", min_compatibility_version=version)


FLOOR_FLAG = edit(edits.installed, "cp-2", API, flags=("--min-compatibility-version=kube=1.37",))


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ([ALL, floor("1.36")], None),
        ([EMULATING, floor("1.37")], None),
        ([servers(2, version="1.38.0")], "only one minor version"),
        ([ALL, floor("1.37")], "minimum compatibility version is 1.37"),
        ([ALL, FLOOR_FLAG], "minimum compatibility version is 1.37"),
    ],
)
def test_api_servers_return_only_to_a_version_that_reads_their_data(
    changes: list[Edit], reason: str | None
) -> None:
    found = rollback_limits.downgrade_blocker(edited(cluster(), *changes), OLD)
    assert found is None if reason is None else reason in str(found)
