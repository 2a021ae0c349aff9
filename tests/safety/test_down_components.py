"""A component counts as down only if something other than pawl's own request confirms it."""

from __future__ import annotations

from functools import partial

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, HealthCheck, Unread
from pawl.core.model.facts.groups import Group
from pawl.core.rules import down_components as down
from pawl.core.rules.down_components import API_SERVER as API
from support.cluster_states import TAKEN_AT, cluster
from support.sim.step_context import Edit, edit, edited

SCHEDULER = "kube-scheduler"
STACKED = cluster(stacked=True, control_plane_nodes=True)
CHECK_FAILS = edit(edits.balancer, "cp-1", check="down")
CLOSED = edit(edits.member, "cp-1", endpoint="closed")
NO_MEMBERS = edit(replace, members=())
installed = partial(edit, edits.installed, "cp-1")


def silent(component: str, *numbers: int) -> Edit:
    """Make a component fail pawl's requests on these hosts, by default on cp-1."""

    def change(state: ClusterState) -> ClusterState:
        for host in (f"cp-{n}" for n in numbers or (1,)):
            if component == "etcd":
                state = edits.member(state, host, healthy=False)
            elif component == API:
                state = edits.api_server(state, host, ready=False)
            else:
                state = edits.controller(state, component, host, healthy=False)
        return state

    return change


def checks(host: str = "cp-1", **results: bool) -> Edit:
    found = tuple(HealthCheck(name=name, ok=ok) for name, ok in results.items())
    return edit(edits.api_server, host, checks=found)


def ago(seconds: float) -> float:
    return TAKEN_AT - seconds


@pytest.mark.parametrize(
    ("component", "process", "changes", "is_down", "is_crashing"),
    [
        (API, {}, [], False, False),
        (API, {}, [CHECK_FAILS], True, False),
        (API, {}, [checks(ping=True, etcd=False)], True, False),
        (API, {}, [checks(ping=True)], False, False),
        (API, {}, [edit(replace, api_servers=(), balancer=())], False, False),
        (API, {"state": "failed"}, [], True, True),
        (API, {"state": "down", "since": ago(1)}, [], True, False),
        (API, {"state": ""}, [], False, False),
        (API, {"state": "failed", "stopped_by_pawl": True}, [], False, False),
        (API, {"state": "down"}, [edit(edits.host, "cp-1", reachable=False)], False, False),
        (API, {"state": "failed"}, [edit(edits.api_server, "cp-1", ready=True)], False, False),
        (API, {"state": "starting", "since": ago(59), "restarts": 1}, [], False, False),
        (API, {"state": "starting", "since": ago(60), "restarts": 1}, [], True, False),
        (API, {"state": "starting", "since": ago(1), "restarts": 2}, [], True, True),
        (API, {"since": ago(1), "restarts": 2}, [], True, False),
        (SCHEDULER, {"since": ago(1), "restarts": 2}, [CHECK_FAILS], False, False),
        (SCHEDULER, {"state": "starting", "since": ago(1), "restarts": 2}, [], True, True),
        ("etcd", {}, [CHECK_FAILS], False, False),
        ("etcd", {}, [CLOSED], True, False),
        ("etcd", {}, [NO_MEMBERS], False, False),
        ("etcd", {}, [NO_MEMBERS, edit(replace, etcd_access=False)], False, False),
    ],
)
def test_failed_request_alone_does_not_show_an_outage(
    component: str,
    process: dict[str, object],
    changes: list[Edit],
    is_down: bool,
    is_crashing: bool,
) -> None:
    state = edited(STACKED, silent(component), installed(component, **process), *changes)
    assert down.is_down(state, "cp-1", component) is is_down
    assert not down.is_down(state, "unknown", component)
    assert down.has_outage(state) is is_down
    assert down.is_crashing(state, "cp-1", component) is is_crashing


@pytest.mark.parametrize(
    ("kubelet", "works"),
    [
        ({}, True),
        ({"restarts": 1, "since": ago(1)}, True),
        ({"restarts": 2, "since": ago(60)}, True),
        ({"restarts": 2, "since": ago(59)}, False),
        ({"restarts": 2, "state": "starting"}, False),
    ],
)
def test_kubelet_that_keeps_exiting_starts_no_static_pod(
    kubelet: dict[str, object], works: bool
) -> None:
    state = edited(STACKED, installed("kubelet", **kubelet), installed(API, pod=True))
    assert down.has_kubelet(state, "cp-1") is works
    assert not down.has_crashed_kubelet(state, "cp-1")
    assert not down.has_crashed_kubelet(replace(state, nodes=()), "cp-1")
    assert down.has_crashed_kubelet(edits.node(state, "cp-1", ready=False), "cp-1") is not works
    assert not down.lacks_kubelet(installed("etcd", state="down")(state), "cp-1")
    assert down.lacks_kubelet(installed(API, state="down")(state), "cp-1") is not works
    assert not down.has_kubelet(installed("kubelet", state="down")(state), "cp-1")


def in_group(host: str) -> Edit:
    group = Group(name="g", role="control-plane", size=1)
    return lambda state: edits.host(replace(state, groups=(group,)), host, group="g")


@pytest.mark.parametrize(
    ("host", "changes", "expected"),
    [
        ("cp-1", [silent(API), CHECK_FAILS], True),
        ("cp-1", [silent(API), installed(API, state="failed")], True),
        ("cp-1", [silent(API)], False),
        ("cp-1", [CHECK_FAILS], False),
        ("cp-1", [silent(API), CHECK_FAILS, NO_MEMBERS], False),
        ("cp-1", [silent(API), CHECK_FAILS, edit(replace, groups=())], False),
        ("etcd-1", [edit(edits.etcd_down, "etcd-1")], False),
        ("etcd-1", [edit(edits.member, "etcd-1", endpoint="closed")], True),
    ],
)
def test_machine_is_down_only_by_its_own_fault(
    host: str, changes: list[Edit], expected: bool
) -> None:
    assert down.is_machine_down(edited(cluster(), in_group(host), *changes), host) is expected


def each(change: object, *numbers: int, **fields: object) -> list[Edit]:
    assert callable(change)
    return [edit(change, f"cp-{n}", **fields) for n in numbers]


ALL_SILENT, NO_BALANCER = silent(API, 1, 2, 3), edit(replace, balancer=())


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([], False),
        (each(edits.balancer, 1, 2, 3, check="down"), True),
        (each(edits.balancer, 1, 2, check="down"), False),
        ([CHECK_FAILS, *each(edits.balancer, 2, 3, admin="drain")], True),
        (each(edits.balancer, 1, 2, 3, admin="drain"), False),
        ([NO_BALANCER, *(checks(f"cp-{n}", ping=False) for n in (1, 2, 3))], True),
        ([NO_MEMBERS, edit(replace, etcd_access=False)], False),
        ([CLOSED], False),
        (each(edits.member, 1, 2, endpoint="closed"), True),
        (
            [*each(edits.member, 1, 2, endpoint="closed"), *each(edits.api_server, 3, ready=True)],
            False,
        ),
    ],
)
def test_api_is_down_only_if_no_client_can_use_it(changes: list[Edit], expected: bool) -> None:
    assert down.is_api_down(edited(STACKED, ALL_SILENT, *changes)) is expected


LOCAL_ETCD = installed(API, flags=("--etcd-servers=https://127.0.0.1:2379",))
LOCAL_API = edit(edits.host, "cp-1", api_server_urls={SCHEDULER: "https://127.0.0.1:6443"})
NO_ACCESS = edit(replace, members=(), etcd_access=False)


@pytest.mark.parametrize(
    ("component", "changes", "expected"),
    [
        ("etcd", [silent("etcd", 1, 2, 3), ALL_SILENT], False),
        (API, [silent("etcd")], False),
        (API, [LOCAL_ETCD], False),
        (API, [silent("etcd"), LOCAL_ETCD], True),
        (API, [silent("etcd", 2, 3)], True),
        (API, [NO_ACCESS, checks(etcd=True, ping=False)], False),
        (API, [NO_ACCESS, checks("cp-2", ping=True, etcd=False)], True),
        (SCHEDULER, [silent(API)], False),
        (SCHEDULER, [LOCAL_API], False),
        (SCHEDULER, [silent(API), LOCAL_API], True),
        (SCHEDULER, [ALL_SILENT], True),
    ],
)
def test_outage_of_a_dependency_explains_another_one(
    component: str, changes: list[Edit], expected: bool
) -> None:
    assert down.lacks_dependency(edited(STACKED, *changes), "cp-1", component) is expected


def test_members_are_derived_from_the_endpoints_or_hosts_without_a_member_list() -> None:
    state, endpoints = NO_MEMBERS(cluster()), cluster().members[:1]
    assert down.hosts_of(state, "etcd") == ["etcd-1", "etcd-2", "etcd-3"]
    unread = Unread(source="a", why="."), Unread(source="b", why=".", endpoints=endpoints)
    assert down.hosts_of(replace(state, unread=unread), "etcd") == ["etcd-1"]
    assert down.hosts_of(replace(state, etcd_access=False), "etcd") == []


def test_crash_loop_names_the_root_cause() -> None:
    def crash(state: ClusterState, name: str, *numbers: int) -> ClusterState:
        failed = (edit(edits.installed, f"cp-{n}", name, state="failed") for n in numbers)
        return edited(state, silent(name, *numbers), *failed)

    describe, everywhere = down.describe_crash_loop, crash(STACKED, SCHEDULER, 1, 2, 3)
    assert describe(STACKED) is None
    assert describe(crash(STACKED, API, 2)) == f"{API} is in a crash loop on cp-2."
    assert describe(crash(STACKED, API, 2), everywhere=True) is None
    assert SCHEDULER in str(describe(everywhere, everywhere=True))
    assert describe(ALL_SILENT(everywhere)) is None


def test_hosts_of_a_controller_exclude_those_of_the_other_controller() -> None:
    kept = (c for c in STACKED.controllers if c.component != SCHEDULER or c.host == "cp-2")
    assert down.hosts_of(replace(STACKED, controllers=tuple(kept)), SCHEDULER) == ["cp-2"]
