"""The health model: pawl's own failed request never shows that a component is down."""

from functools import partial

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, HealthCheck, Unread
from pawl.core.model.facts.groups import Group
from pawl.core.rules import diagnosis, health, outages
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import API_SERVER as API
from support.cluster_states import TAKEN_AT, cluster
from support.sim.step_context import Edit, edit, edited, lose_members

SCHEDULER = "kube-scheduler"
STACKED = cluster(stacked=True, control_plane_nodes=True)
CHECK_FAILS = edit(edits.balancer, "cp-1", check="down")
CLOSED = edit(edits.member, "cp-1", endpoint="closed", version=None)
DISCONNECTED = edit(edits.member, "cp-1", is_connected=False)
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


UNREACHABLE = edit(edits.host, "cp-1", reachable=False)
NO_SSH = edit(edits.host, "cp-1", reachable=False, ssh=False)
LOOPING = {"state": "starting", "since": ago(1), "restarts": 2}


@pytest.mark.parametrize(
    ("component", "process", "changes", "expected"),
    [
        (API, {}, [], "unknown: is not ready"),
        (API, {}, [edit(edits.api_server, "cp-1", version=None)], "unknown: does not respond"),
        (API, {}, [CHECK_FAILS], "down: is not ready, and fails the load balancer's health check"),
        (API, {}, [checks(ping=True, etcd=False)], "down: is not ready (etcd)"),
        (API, {}, [checks(ping=True)], "unknown: is not ready"),
        (API, {}, [edit(replace, api_servers=(), balancer=())], "unknown: does not respond"),
        (API, {"since": ago(59)}, [CHECK_FAILS], "unknown: is not ready"),
        (API, {"state": "failed"}, [], "down: is in a crash loop"),
        (API, {"state": "failed"}, [UNREACHABLE], "unknown: is not ready"),
        (API, {"state": "failed"}, [edit(replace, hosts=())], "unknown: is not ready"),
        (API, {"state": "down", "since": ago(1)}, [], "down: is not running"),
        (API, {"state": ""}, [], "unknown: is not ready"),
        (API, {"state": "failed", "stopped_by_pawl": True}, [], "down: was stopped by pawl"),
        (API, {"state": "down"}, [UNREACHABLE], "unknown: is not ready"),
        (API, {"state": "down"}, [NO_SSH], "unknown: is not ready"),
        (API, LOOPING, [NO_SSH], "down: is in a crash loop"),
        (
            API,
            {"state": "failed"},
            [edit(edits.api_server, "cp-1", ready=True)],
            "healthy: is healthy",
        ),
        (API, {"state": "starting", "since": ago(59), "restarts": 1}, [], "unknown: is not ready"),
        (
            API,
            {"state": "starting", "since": ago(60), "restarts": 1},
            [],
            "down: is still starting",
        ),
        (API, LOOPING, [], "down: is in a crash loop"),
        (API, {"since": ago(1), "restarts": 2}, [], "unstable: has crashed recently (2 restarts)"),
        (SCHEDULER, {}, [CHECK_FAILS], "unknown: is not ready"),
        (SCHEDULER, LOOPING, [], "down: is in a crash loop"),
        ("etcd", {}, [CHECK_FAILS], "unknown: cannot serve a linearizable read"),
        ("etcd", {}, [CLOSED], "unknown: does not respond"),
        ("etcd", {}, [DISCONNECTED], "unknown: cannot serve a linearizable read"),
        (
            "etcd",
            {},
            [CLOSED, DISCONNECTED],
            "down: does not respond, and the other members have lost contact with it",
        ),
        ("etcd", {}, [NO_MEMBERS], "unknown: does not respond"),
        ("etcd", {}, [NO_MEMBERS, edit(replace, etcd_access=False)], "unknown: does not respond"),
    ],
)
def test_failed_request_alone_does_not_show_an_outage(
    component: str, process: dict[str, object], changes: list[Edit], expected: str
) -> None:
    state = edited(STACKED, silent(component), installed(component, **process), *changes)
    found = health.assess(state, "cp-1", component)
    assert f"{found.status}: {found.evidence}" == expected
    assert found.is_crashing is ("crash loop" in expected)
    assert found.is_reliable is (found.status == "healthy")
    has_failed = found.status in ("down", "unstable") and "pawl" not in expected
    assert found.has_failed is has_failed
    assert outages.has_outage(state) is has_failed
    assert health.assess(state, "unknown", component).status == "unknown"


@pytest.mark.parametrize("process", [{"state": "failed"}, {"state": "down"}, LOOPING, {}])
@pytest.mark.parametrize(
    ("proof", "status"),
    [
        ([], "unknown"),
        ([silent("etcd", 2)], "unknown"),
        ([silent(API, 1, 2, 3)], "unknown"),
        ([silent("etcd", 2), silent(API, 1, 2, 3)], "down"),
    ],
)
def test_quorum_that_needs_a_member_contradicts_that_it_is_down(
    process: dict[str, object], proof: list[Edit], status: str
) -> None:
    third = edit(edits.member, "cp-3", healthy=False, version=None)
    state = edited(STACKED, silent("etcd"), CLOSED, DISCONNECTED, third, *proof)
    state = installed("etcd", **process)(state)
    assert health.assess(state, "cp-1", "etcd").status == "down"  # The third member may vote.
    for gone in (
        edit(edits.member, "cp-3", is_connected=False),
        edit(edits.installed, "cp-3", "etcd", state="down"),
        edit(edits.installed, "cp-3", "etcd", **LOOPING),
    ):
        assert health.assess(gone(state), "cp-1", "etcd").status == status


def started(component: str, seconds_ago: float, host: str = "cp-1") -> Edit:
    return edit(edits.installed, host, component, since=ago(seconds_ago))


def keep(field: str, count: int) -> Edit:
    return lambda state: replace(state, **{field: getattr(state, field)[:count]})


FLAPPING = {"restarts": 2, "since": ago(30)}
USES_LOCAL_API = edit(edits.host, "cp-1", api_server_urls={SCHEDULER: "https://127.0.0.1:6443"})


@pytest.mark.parametrize(
    ("component", "process", "changes", "status"),
    [
        (API, FLAPPING, [], "unstable"),
        (API, {**FLAPPING, "restarts": 1}, [], "healthy"),
        (API, {**FLAPPING, "since": ago(299)}, [], "unstable"),
        (API, {**FLAPPING, "since": ago(300)}, [], "healthy"),
        (API, FLAPPING, [edit(edits.host, "cp-1", clock_offset=270.0)], "healthy"),
        (API, {**FLAPPING, "pod": True}, [started("kubelet", 149)], "healthy"),
        (API, {**FLAPPING, "pod": True}, [started("kubelet", 150)], "unstable"),
        (API, FLAPPING, [started("kubelet", 40)], "unstable"),
        (API, FLAPPING, [started("etcd", 40)], "healthy"),
        (API, FLAPPING, [started("etcd", 40, "cp-2")], "unstable"),
        (API, FLAPPING, [started("etcd", 40, "cp-2"), keep("members", 2)], "healthy"),
        ("etcd", FLAPPING, [started(API, 40)], "unstable"),
        ("kubelet", FLAPPING, [started("etcd", 40)], "unstable"),
        ("kubelet", FLAPPING, [started("containerd", 40)], "healthy"),
        (SCHEDULER, FLAPPING, [started(API, 40)], "unstable"),
        (SCHEDULER, FLAPPING, [started(API, 40), USES_LOCAL_API], "healthy"),
        (SCHEDULER, FLAPPING, [started(API, 1), USES_LOCAL_API], "healthy"),
        (SCHEDULER, FLAPPING, [started(API, 40), keep("api_servers", 1)], "healthy"),
    ],
)
def test_recent_crashes_make_a_working_component_unstable_unless_a_restart_explains_them(
    component: str, process: dict[str, object], changes: list[Edit], status: str
) -> None:
    state = edited(STACKED, installed(component, **process), *changes)
    found = health.assess(state, "cp-1", component)
    assert (found.status, found.works, found.has_failed) == (status, True, False)
    assert found.is_reliable is (status == "healthy" or component == SCHEDULER)
    assert (found in health.problems(state)) is (status == "unstable" and component != "kubelet")


@pytest.mark.parametrize(
    ("component", "version", "changes", "expected"),
    [
        (API, "", [], None),
        (API, "1.2.3", [edit(edits.api_server, "cp-1", version="1.2.3")], None),
        (
            API,
            "1.2.3",
            [edit(edits.api_server, "cp-1", version="1.2.2", ready=False)],
            "API server cp-1 reports version 1.2.2, not 1.2.3.",
        ),
        (
            API,
            "1.2.3",
            [edit(edits.api_server, "cp-1", version=None)],
            "API server cp-1 does not report its version.",
        ),
        (API, "", [edit(edits.api_server, "cp-1", version=None)], None),
        (API, "", [installed(API, **FLAPPING)], None),
        ("etcd", "1.2.3", [silent("etcd"), CLOSED], "etcd member cp-1 does not respond."),
        (SCHEDULER, "", [silent(SCHEDULER)], "kube-scheduler on cp-1 is not ready."),
    ],
)
def test_started_component_must_work_and_report_its_version(
    component: str, version: str, changes: list[Edit], expected: str | None
) -> None:
    assert health.unready_reason("cp-1", component, version, edited(STACKED, *changes)) == expected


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
    assert outages.has_kubelet(state, "cp-1") is works
    assert not outages.has_crashed_kubelet(state, "cp-1")
    assert not outages.has_crashed_kubelet(replace(state, nodes=()), "cp-1")
    assert outages.has_crashed_kubelet(edits.node(state, "cp-1", ready=False), "cp-1") is not works
    assert not outages.lacks_kubelet(installed("etcd", state="down")(state), "cp-1")
    assert outages.lacks_kubelet(installed(API, state="down")(state), "cp-1") is not works
    assert not outages.has_kubelet(installed("kubelet", state="down")(state), "cp-1")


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
        ("cp-1", [silent(API), CHECK_FAILS, NO_MEMBERS], True),
        ("cp-1", [silent(API, 1, 2, 3), CHECK_FAILS, NO_MEMBERS], False),
        ("cp-1", [silent(API), CHECK_FAILS, edit(replace, groups=())], False),
        ("etcd-1", [edit(edits.etcd_down, "etcd-1")], False),
        ("etcd-1", [edit(edits.member, "etcd-1", endpoint="closed", healthy=False)], False),
        ("etcd-1", [edit(lose_members, "etcd-1")], True),
        ("cp-1", [installed("etcd", state="failed")], False),
        ("etcd-1", [edit(edits.installed, "etcd-1", API, state="failed")], False),
        (
            "cp-1",
            [silent(API), CHECK_FAILS, checks(etcd=False), edit(replace, etcd_access=False)],
            False,
        ),
    ],
)
def test_machine_is_down_only_by_its_own_fault(
    host: str, changes: list[Edit], expected: bool
) -> None:
    assert outages.is_machine_down(edited(cluster(), in_group(host), *changes), host) is expected


@pytest.mark.parametrize(("numbers", "expected"), [((1,), True), ((1, 2, 3), False)])
def test_stacked_machine_with_a_silent_member_is_down_only_if_the_others_have_a_quorum(
    numbers: tuple[int, ...], expected: bool
) -> None:
    local = installed(API, flags=("--etcd-servers=https://127.0.0.1:2379",))
    changes = (silent("etcd", *numbers), silent(API, *numbers), CHECK_FAILS)
    state = edited(STACKED, in_group("cp-1"), local, *changes)
    assert outages.is_machine_down(state, "cp-1") is expected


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
        (each(edits.member, 1, 2, endpoint="closed", healthy=False), False),
        ([edit(lose_members, "cp-1", "cp-2")], True),
        (
            [edit(lose_members, "cp-1", "cp-2"), *each(edits.api_server, 3, ready=True)],
            False,
        ),
    ],
)
def test_api_is_down_only_if_no_client_can_use_it(changes: list[Edit], expected: bool) -> None:
    assert outages.is_api_down(edited(STACKED, ALL_SILENT, *changes)) is expected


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
        (API, [silent("etcd", 2, 3), ALL_SILENT], False),
        (API, [silent("etcd", 1, 2, 3)], False),
        (API, [silent("etcd", 1, 2, 3), ALL_SILENT], True),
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
    assert outages.lacks_dependency(edited(STACKED, *changes), "cp-1", component) is expected


def test_members_are_derived_from_the_endpoints_or_hosts_without_a_member_list() -> None:
    state, endpoints = NO_MEMBERS(cluster()), cluster().members[:1]
    assert health.hosts_of(state, "etcd") == ["etcd-1", "etcd-2", "etcd-3"]
    unread = Unread(source="a", why="."), Unread(source="b", why=".", endpoints=endpoints)
    assert health.hosts_of(replace(state, unread=unread), "etcd") == ["etcd-1"]
    assert health.hosts_of(replace(state, etcd_access=False), "etcd") == []


def test_crash_loop_names_the_root_cause() -> None:
    def crash(state: ClusterState, name: str, *numbers: int) -> ClusterState:
        failed = (edit(edits.installed, f"cp-{n}", name, state="failed") for n in numbers)
        return edited(state, silent(name, *numbers), *failed)

    describe, everywhere = diagnosis.crash_loop, crash(STACKED, SCHEDULER, 1, 2, 3)
    assert describe(STACKED) is None
    assert describe(crash(STACKED, API, 2)) == f"{API} 1.36.0 is in a crash loop on cp-2."
    assert describe(crash(STACKED, API, 2), everywhere=True) is None
    assert SCHEDULER in str(describe(everywhere, everywhere=True))
    assert describe(ALL_SILENT(everywhere)) is None


def test_hosts_of_a_controller_exclude_those_of_the_other_controller() -> None:
    kept = (c for c in STACKED.controllers if c.component != SCHEDULER or c.host == "cp-2")
    assert health.hosts_of(replace(STACKED, controllers=tuple(kept)), SCHEDULER) == ["cp-2"]


def test_outage_is_described_by_its_root_cause() -> None:
    stopped = edited(STACKED, silent(SCHEDULER), installed(SCHEDULER, state="down"))
    crashing = edited(stopped, silent(API), installed(API, state="failed"))
    assert diagnosis.diagnose(STACKED) == ()
    assert diagnosis.diagnose(stopped)[0].summary.endswith("is not running on cp-1.")
    assert diagnosis.diagnose(crashing)[0].component == API
    assert "is in a crash loop on cp-1" in diagnosis.diagnose(crashing)[0].summary


def test_old_etcd_may_start_with_an_unknown_cluster_version_only_after_a_failed_first_start() -> (
    None
):
    unread = ClusterState(cluster="test", taken_at=0.0)
    assert "is unknown" in str(old_binary_blocker(unread, "3.6.14", "3.5.33"))
    assert old_binary_blocker(unread, "3.6.14", "3.5.33", is_first_start=True) is None
    risen = edits.member(STACKED, "cp-1", cluster_version="3.6.0")
    assert "already 3.6" in str(old_binary_blocker(risen, "3.6.14", "3.5.33", is_first_start=True))
