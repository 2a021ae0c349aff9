"""Which sequences of watch events are application regressions and outages."""

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.outages import Outage
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import WatchedController, WatchedEndpoints, WatchedNode, WatchedService
from pawl.core.verify.availability.applications import Applications, Availability, Circumstances
from pawl.core.verify.availability.tracker import Tracker

SERVICE = "shop/Service/app"
FIRST_NODE = frozenset({"n0"})


class App:
    """A workload with the pods p0, p1 and so on, on the nodes n0, n1, and a Service for p0."""

    def __init__(self, kind: str, replicas: int, announced: float = 0.0, **first_pod: Any) -> None:
        self.name, self._now = f"shop/{kind}/app", 0.0
        self._objects: dict[str, Any] = {}
        self._index = Applications(add_ons={"shop/DaemonSet/app"})
        downtime = AnnouncedDowntime(workload=self.name, cause="eviction", seconds=announced)
        self._tracker = Tracker(None, (), [downtime], 600.0)
        self.outages: dict[str, Outage] = {}
        self.put("owner", WatchedController(name=self.name, desired=replicas))
        for number in range(replicas):
            self.add_pod(number, ready=True)
        self.change("p0", **first_pod)
        self.put("slice", WatchedEndpoints(name="slice", service=SERVICE, ready=("p0",)))
        self.lasting_after(1)

    def put(self, key: str, new: object) -> None:
        self._index.update(self._objects.get(key), new)
        self._objects[key] = new

    def change(self, key: str, **fields: Any) -> None:
        self.put(key, replace(self._objects[key], **fields))

    def add_pod(self, number: int, *, ready: bool) -> None:
        uid = f"p{number}"
        pod = Pod(namespace="shop", name=uid, uid=uid, node=f"n{number}", workload=self.name)
        self.put(uid, replace(pod, ready=ready))

    def remove_first_pod(self) -> None:
        self.put("p0", None)
        self.change("slice", ready=())

    def lasting_after(self, seconds: int, **facts: Any) -> set[str]:
        tracker = self._tracker
        for _ in range(seconds):
            self._now += 1
            run = Circumstances(now=self._now, unix_time=self._now, **facts)
            subjects = sorted(self._index.take_changed() | tracker.unsettled)
            records = tracker.update({s: self._index.availability(s, run) for s in subjects}, run)
            self.outages.update((o.subject, o) for o in records)
        return {s for s in tracker.degraded if tracker.is_lasting(s, self._now)}


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "Cluster", "Pod"])
def test_failure_of_all_pods_is_lasting_after_a_minute(kind: str) -> None:
    app = App(kind, 1)
    app.change("p0", ready=False)
    assert app.lasting_after(55) == set()
    assert app.lasting_after(10) == {app.name}


@pytest.mark.parametrize(
    "pod", [{"mirror": True}, {"runs_to_completion": True}, {"crashed_at": -200.0}]
)
def test_static_pods_jobs_and_earlier_crash_loops_are_ignored(pod: dict[str, Any]) -> None:
    app = App("Custom", 1, **pod)
    app.change("p0", ready=False)
    app.change("slice", ready=())
    assert (app.lasting_after(700), app.outages) == (set(), {})


def test_crash_loop_is_a_regression_although_the_pod_is_ready_at_each_poll() -> None:
    app = App("Deployment", 1)
    for crash in range(3):
        app.change("p0", restarts=2 + crash, crashed_at=30.0 * crash)
        lasting = app.lasting_after(30)
    assert lasting == {app.name}
    assert app.lasting_after(60) == set()


@pytest.mark.parametrize(("kind", "replicas"), [("StatefulSet", 1), ("StatefulSet", 3), ("Db", 2)])
def test_scale_down_that_empties_a_service_is_no_outage(kind: str, replicas: int) -> None:
    app = App(kind, replicas)
    app.change("owner", desired=replicas - 1)
    app.remove_first_pod()
    assert (app.lasting_after(700), app.outages) == (set(), {})


@pytest.mark.parametrize("cause", ["drain", "exit", "scale-down"])
def test_lost_pod_of_a_custom_controller_must_be_replaced(cause: str) -> None:
    app = App("Db", 3)
    app.change("p1", owner="Db/app")
    app.change("p1", finished=cause == "exit", terminating=cause != "exit")
    app.lasting_after(5, in_progress=frozenset({"n1"} if cause == "drain" else ()))
    assert app.lasting_after(700) == (set() if cause == "scale-down" else {app.name})
    app.add_pod(3, ready=True)
    assert app.lasting_after(1) == set()


def test_added_replica_counts_only_after_it_was_stable() -> None:
    app = App("Deployment", 1)
    app.change("owner", desired=2)
    app.add_pod(1, ready=False)
    assert app.lasting_after(700) == set()
    app.change("p1", ready=True)
    app.lasting_after(130)
    app.change("p1", ready=False)
    assert app.lasting_after(700) == {app.name}


@pytest.mark.parametrize("kind", ["StatefulSet", "Rollout"])
def test_drained_workload_has_its_announced_downtime_after_the_node_returns(kind: str) -> None:
    app = App(kind, 1, announced=300.0)
    app.remove_first_pod()
    assert app.lasting_after(1000, in_progress=FIRST_NODE) == set()
    assert app.name not in app.lasting_after(890)
    assert app.name in app.lasting_after(20)
    assert {s: o.expected for s, o in app.outages.items()} == {app.name: "", SERVICE: ""}


def test_daemonset_pod_must_recover_only_after_its_node_returns() -> None:
    app = App("DaemonSet", 1)
    app.change("p0", ready=False)
    app.change("slice", ready=())
    assert app.lasting_after(700, in_progress=FIRST_NODE) == set()
    assert app.lasting_after(100) == set()
    assert [bool(o.expected) for o in app.outages.values()] == [True, True]
    assert app.lasting_after(600) == {app.name, SERVICE}
    assert [o.expected for o in app.outages.values()] == ["", ""]


@pytest.mark.parametrize(("replicas", "is_regression"), [(2, False), (1, True)])
def test_pod_on_a_skipped_node_counts_only_if_it_was_the_last(
    replicas: int, is_regression: bool
) -> None:
    app = App("StatefulSet", replicas)
    app.change("p0", ready=False)
    assert bool(app.lasting_after(700, not_ready=FIRST_NODE, skipped=FIRST_NODE)) == is_regression


@pytest.mark.parametrize(("in_progress", "cause"), [((), "its own rollout"), (("n0",), "")])
def test_outage_in_a_rollout_is_expected_unless_a_drain_caused_it(
    in_progress: tuple[str, ...], cause: str
) -> None:
    app = App("Deployment", 1)
    app.change("owner", template=1, is_updating=True)
    app.remove_first_pod()
    assert app.lasting_after(100, in_progress=frozenset(in_progress)) == set()
    assert {s: o.expected for s, o in app.outages.items()} == {app.name: cause, SERVICE: cause}


def test_pods_that_restart_one_after_another_are_not_one_lasting_regression() -> None:
    app = App("DaemonSet", 12)
    for number in range(1, 12):
        app.change(f"p{number}", ready=False)
        app.change(f"p{number - 1}", ready=True)
        assert app.lasting_after(100) == set()
    assert app.lasting_after(510) == {app.name}


def test_upgrade_of_a_daemonset_add_on_is_an_incident_only_for_its_service() -> None:
    app = App("DaemonSet", 1)
    app.change("owner", template=1, is_updating=True)
    app.remove_first_pod()
    app.lasting_after(5)
    assert [s for s, outage in app.outages.items() if not outage.expected] == [SERVICE]


def test_stalled_rollout_that_keeps_serving_is_no_regression() -> None:
    app = App("Deployment", 4)
    app.change("owner", template=1, is_updating=True)
    app.put("p3", None)
    app.add_pod(4, ready=False)
    app.change("p4", crashing=True)
    assert app.lasting_after(700) == set()


def test_client_of_a_workload_that_waits_for_a_slow_node_has_time_to_recover() -> None:
    tracker, healthy = Tracker(None, (), (), 600.0), Availability(desired=1, healthy=1, stable=1)
    tracker.update({"db": healthy, "client": healthy}, Circumstances(now=0, unix_time=0))
    states = {
        "db": Availability(desired=1, is_down=True, drained_from=FIRST_NODE),
        "client": Availability(desired=1, has_failed=True),
    }
    for now in (1, 900):
        tracker.update(states, Circumstances(now=now, unix_time=now, in_progress=FIRST_NODE))
    assert [tracker.is_lasting("client", now) for now in (910, 970)] == [False, True]


def test_rollout_excuses_only_as_many_pods_as_its_strategy_allows() -> None:
    app = App("Deployment", 4)
    app.change("owner", template=1, is_updating=True, max_unavailable=1)
    app.put("p3", None)
    assert app.lasting_after(700) == set()
    app.change("p2", ready=False, crashing=True)
    assert app.lasting_after(700) == {app.name}


@pytest.mark.parametrize(
    ("pods", "nodes", "changed", "template", "is_regression"),
    [
        pytest.param(2, {"n0", "n1"}, {"n0": False}, 0, True, id="upgrade removes a label"),
        pytest.param(2, {"n0", "n1"}, {"n0": False}, 1, False, id="owner changes the selector"),
        pytest.param(2, {"n0", "n1"}, {"n1": False}, 0, False, id="operator removes a label"),
        pytest.param(1, {"new"}, {"n0": True}, 0, True, id="last node is replaced"),
        pytest.param(1, {"new"}, {"n0": False}, 0, False, id="autoscaler deletes the last node"),
    ],
)
def test_smaller_daemonset_is_a_regression_if_the_run_caused_it(
    pods: int, nodes: set[str], changed: dict[str, bool], template: int, is_regression: bool
) -> None:
    app, run = App("DaemonSet", pods), {"nodes": frozenset(nodes), "changed": changed}
    app.change("owner", desired=pods - 1, template=template)
    app.lasting_after(2, **run)
    app.remove_first_pod()
    assert app.name not in app.lasting_after(700, in_progress=FIRST_NODE, **run)
    assert (app.name in app.lasting_after(700, **run)) == is_regression


def behind_load_balancer(kind: str) -> App:
    """Return an app with `externalTrafficPolicy: Local`, whose second node is excluded."""
    app = App(kind, 2)
    app.put("service", WatchedService(name=SERVICE, needs_local_endpoint=True))
    app.put("n0", WatchedNode(name="n0"))
    app.put("n1", WatchedNode(name="n1", exclusion="permanent"))
    app.change("slice", ready=("p0", "p1"), nodes=("n0", "n1"))
    assert app.lasting_after(70) == set()
    return app


@pytest.mark.parametrize(
    ("key", "repair"),
    [
        ("n1", WatchedNode(name="n1")),
        ("service", WatchedService(name=SERVICE)),
        ("lb", WatchedController(name="lb/DaemonSet/speaker", desired=0, ignores_exclusion=True)),
    ],
)
def test_local_service_is_down_while_only_excluded_nodes_serve_it(key: str, repair: object) -> None:
    app = behind_load_balancer("Deployment")
    app.change("n0", exclusion="maintenance")
    assert app.lasting_after(70) == {SERVICE}
    app.put(key, repair)
    assert app.lasting_after(1) == set()


@pytest.mark.parametrize("kind", ["DaemonSet", "StatefulSet"])
def test_local_service_may_wait_for_the_maintenance_of_its_only_usable_node(kind: str) -> None:
    app = behind_load_balancer(kind)
    if kind == "DaemonSet":
        app.change("n0", exclusion="maintenance")
        assert app.lasting_after(100, in_progress=FIRST_NODE) == set()
        app.change("p0", ready=False)
    else:
        app.put("p0", None)
    app.change("slice", ready=("p1",), nodes=("n1",))
    assert app.lasting_after(700, in_progress=FIRST_NODE) == set()
    assert SERVICE in app.outages
    app.change("n0", exclusion="")
    assert SERVICE in app.lasting_after(700)
