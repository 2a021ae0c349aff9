"""Cases in which exactly one piece of evidence decides the health of a component."""

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, HealthCheck, Unread
from pawl.core.rules import diagnosis, health, outages, quorum
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import API_SERVER as API
from support.cluster_states import TAKEN_AT, cluster
from support.sim.step_context import Edit, edit, edited, lose_members

SCHEDULER = "kube-scheduler"
STACKED = cluster(stacked=True, control_plane_nodes=True)
HOSTS = ("cp-1", "cp-2", "cp-3")
NO_API = edited(STACKED, *(edit(edits.api_server, host, ready=False) for host in HOSTS))


def exited(host: str, component: str = "etcd") -> Edit:
    return edit(edits.installed, host, component, state="down")


def silent(host: str) -> Edit:
    return edit(edits.member, host, healthy=False, version=None)


@pytest.mark.parametrize(
    ("host", "changes", "expected"),
    [
        ("cp-1", [], False),
        ("cp-1", [silent("cp-3"), exited("cp-3")], True),
        ("cp-1", [exited("cp-3"), edit(edits.member, "cp-3", version=None)], False),
        ("cp-1", [exited("cp-3"), edit(edits.member, "cp-3", healthy=False)], False),
        ("worker-1", [edit(lose_members, "cp-2", "cp-3")], False),
    ],
)
def test_quorum_needs_a_voter_only_if_another_one_is_gone_and_does_not_respond(
    host: str, changes: list[Edit], expected: bool
) -> None:
    assert health.is_needed_for_quorum(edited(STACKED, *changes), host) is expected


def test_quorum_is_no_evidence_for_the_other_components_of_a_needed_member() -> None:
    state = edited(NO_API, silent("cp-3"), exited("cp-3"), exited("cp-1", API))
    assert health.assess(state, "cp-1", API).status == "down"


def test_kubelet_works_only_while_its_node_is_ready() -> None:
    found = health.assess(edits.node(STACKED, "worker-1", ready=False), "worker-1", "kubelet")
    assert (found.status, found.evidence) == ("unknown", "is not ready")


def test_unknown_host_has_no_stable_process() -> None:
    assert health.uptime(STACKED, "unknown", "etcd") == TAKEN_AT
    assert not health.is_stable(STACKED, "unknown", "etcd")


def test_restart_of_the_only_api_server_explains_only_the_exits_of_controllers() -> None:
    state = replace(STACKED, api_servers=STACKED.api_servers[1:2])
    state = edits.installed(state, "cp-2", API, since=TAKEN_AT)
    assert health.follows_restart(state, "cp-1", SCHEDULER, TAKEN_AT)
    assert not health.follows_restart(state, "cp-2", API, TAKEN_AT)


def test_unknown_start_time_explains_no_restart() -> None:
    assert not health.follows_restart(STACKED, "cp-1", API, 0.0)


def test_each_component_is_described_by_its_own_response() -> None:
    state = edits.controller(STACKED, SCHEDULER, "cp-1", version="1.35.0")
    assert "reports version 1.35.0" in str(
        health.unready_reason("cp-1", SCHEDULER, "1.36.0", state)
    )
    failing = (HealthCheck(name="ping", ok=False),)
    state = edited(STACKED, silent("cp-1"), edit(edits.api_server, "cp-1", checks=failing))
    assert health.assess(state, "cp-1", "etcd").evidence == "does not respond"


def test_api_is_not_down_while_a_server_is_ready_or_a_bare_quorum_remains() -> None:
    assert not outages.is_api_down(lose_members(NO_API, "cp-1"))
    drained = edited(NO_API, *(edit(edits.balancer, host, check="down") for host in HOSTS))
    drained = edits.balancer(drained, "cp-3", admin="drain")
    assert outages.is_api_down(drained)
    assert not outages.is_api_down(edits.api_server(drained, "cp-3", ready=True))


def test_etcd_without_known_members_explains_no_outage() -> None:
    assert not outages.lacks_dependency(replace(NO_API, members=(), hosts=()), "cp-1", API)


def test_stopped_component_is_not_in_a_crash_loop() -> None:
    stopped = edits.api_server(exited("cp-1", API)(STACKED), "cp-1", ready=False)
    assert outages.has_outage(stopped)
    assert diagnosis.crash_loop(stopped) is None


def test_only_its_own_response_shows_that_a_member_is_part_of_no_quorum() -> None:
    state = edited(NO_API, *map(silent, HOSTS), edit(edits.member, "cp-2", version="3.5.33"))
    unlisted = replace(
        state, members=(), unread=(Unread(source="etcd", why=".", endpoints=state.members),)
    )
    for each in (state, unlisted):
        assert quorum.may_break_quorum(each, "cp-1")
        assert not quorum.may_break_quorum(each, "cp-2")


def with_cluster_version(version: str | None) -> ClusterState:
    return edited(STACKED, *(edit(edits.member, host, cluster_version=version) for host in HOSTS))


def test_old_etcd_starts_unless_the_cluster_version_is_newer() -> None:
    assert old_binary_blocker(with_cluster_version("3.5.0"), "3.6.14", "3.5.33") is None
    assert old_binary_blocker(with_cluster_version("3.7.0"), "3.6.14", "3.6.4") is None


@pytest.mark.parametrize(
    ("version", "uptime", "is_permitted"),
    [("3.5.33", 60, True), ("3.5.33", 59, False), ("3.6.14", 60, False)],
)
def test_stable_member_of_the_old_minor_version_shows_that_the_cluster_version_has_not_risen(
    version: str, uptime: int, is_permitted: bool
) -> None:
    state = edited(with_cluster_version(None), exited("cp-1"), exited("cp-2"))
    state = edits.installed(state, "cp-3", "etcd", running_version=version, since=TAKEN_AT - uptime)
    assert (old_binary_blocker(state, "3.6.14", "3.5.33") is None) is is_permitted


def test_only_hosts_on_which_a_component_has_failed_are_listed() -> None:
    stopped = edits.api_server(exited("cp-1", API)(STACKED), "cp-1", ready=False)
    assert outages.failed_hosts(stopped, API) == ["cp-1"]
