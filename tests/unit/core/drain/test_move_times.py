"""Predicted durations of pod moves."""

import msgspec
import pytest

from pawl.core.drain.inventory.constraints import Method
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.predicted_times import (
    ATTACH_SECONDS,
    BOOT_SECONDS,
    DETACH_SECONDS,
    MACHINE_REMOVAL_SECONDS,
    PULL_SECONDS,
    READY_SECONDS,
    SCHEDULE_SECONDS,
    STOP_SECONDS,
    MoveTimes,
    predict_move_times,
)
from pawl.core.drain.planning.scenario import replace_all
from pawl.core.formats.workloads.pod_spec import pod_shape_of
from pawl.core.model.kube.api_pods import PodPart
from pawl.core.model.kube.facts import HOSTNAME, Controller, Node, Pod, PodShape, Workloads
from pawl.core.model.settings.pace import Pace

PACE = Pace()


def pods(*ready: float | None) -> list[Pod]:
    return [Pod(namespace="ns", name=f"p{i}", startup_seconds=r) for i, r in enumerate(ready)]


def deployment(kind: str = "Deployment", replicas: int = 3, **fields: object) -> Controller:
    made = PodShape(**fields)  # type: ignore[arg-type]
    return Controller(kind=kind, namespace="ns", name="web", replicas=replicas, shape=made)


def move_times(c: Controller, method: Method, *ready: float | None, claims: int = 0) -> MoveTimes:
    return predict_move_times(c, method, pods(*ready), claims)


def test_start_time_is_a_low_quartile_of_the_current_pods() -> None:
    times = move_times(deployment(replicas=1), "restart", 4.0, 2.0, 3.0, 5.0, None)
    assert times.seconds == SCHEDULE_SECONDS + 3.0
    assert times.gone == times.seconds + STOP_SECONDS
    assumed = move_times(deployment(replicas=1, probe_delay_seconds=7.0), "restart")
    assert assumed.seconds == SCHEDULE_SECONDS + PULL_SECONDS + READY_SECONDS + 7


def test_restart_replaces_every_replica() -> None:
    assert move_times(deployment(), "restart", 2.0).seconds == 3 * (SCHEDULE_SECONDS + 2.0)


def test_evicted_pod_stops_and_moves_volumes_before_its_replacement_starts() -> None:
    plain = move_times(deployment(), "evict", 7.0)
    assert (plain.seconds, plain.gone) == (STOP_SECONDS + SCHEDULE_SECONDS + 7.0, STOP_SECONDS)
    volume = move_times(deployment("StatefulSet"), "evict", 7.0, claims=1)
    assert volume.seconds == plain.seconds + DETACH_SECONDS + ATTACH_SECONDS


@pytest.mark.parametrize(
    ("hook", "grace", "seconds"),
    [
        ({"sleep": {"seconds": 20}}, 30, 20),
        ({"exec": {"command": ["sleep", "12"]}}, 30, 12),
        ({"exec": {"command": ["/bin/sh", "-c", "sleep 12 && nginx -s quit"]}}, 30, 12),
        ({"exec": {"command": ["sh", "-c", "sleep 12 &"]}}, 30, 5),
        ({"exec": {"command": ["nginx", "-s", "quit"]}}, 30, 5),
        ({"httpGet": {"port": 80}}, 30, 5),
        ({"sleep": {"seconds": 2}}, 30, 5),
        ({"sleep": {"seconds": 90}}, 30, 30),
        (None, 1, 1),
    ],
)
def test_termination_time_follows_prestop_hook_and_grace_period(
    hook: object, grace: float, seconds: float
) -> None:
    container = {"name": "c", "lifecycle": {"preStop": hook} if hook else None}
    spec = {"terminationGracePeriodSeconds": grace, "containers": [container]}
    made = pod_shape_of(msgspec.convert({"spec": spec}, PodPart).spec, "ns", {})
    c = Controller(kind="Deployment", namespace="ns", name="web", shape=made)
    times = predict_move_times(c, "evict", (), 0)
    assert times.gone == seconds


def large_node(name: str) -> Node:
    return Node(name=name, labels={HOSTNAME: name}, cpu=999, memory=999, disk=99, pods=99)


def test_concurrent_start_limit_applies_to_each_wave() -> None:
    labels = {"app": "w", "pod-template-hash": "h"}
    controllers = tuple(
        Controller(kind="Deployment", namespace="ns", name=f"w{i}", pod_labels=labels)
        for i in range(80)
    )
    facts = Workloads(
        nodes=tuple(large_node(f"n{i}") for i in range(4)),
        controllers=controllers,
        pods=tuple(
            Pod(namespace="ns", name=c.name, node=f"n{i % 4}", labels=labels, owner=c.key)
            for i, c in enumerate(controllers)
        ),
    )
    made = plan_pod_moves(facts, replace_all(facts, surge=1))
    assert made.max_concurrent_starts == 4
    assert {w.moves for w in made.waves} == {20}
    assert {w.move_seconds for w in made.waves} == {5 * made.workloads[0].seconds + STOP_SECONDS}
    assert all(
        w.seconds == BOOT_SECONDS + w.move_seconds + MACHINE_REMOVAL_SECONDS for w in made.waves
    )


def test_client_waits_only_for_dependencies_leaving_the_same_node() -> None:
    """Regression test: unrelated pods also delayed the client."""
    controllers = tuple(
        Controller(
            kind="Deployment", namespace="ns", name=name, annotations={"pawl.dev/depends-on": after}
        )
        for name, after in (("web", ""), ("redis", ""), ("client", "redis"))
    )
    web, redis, client = (c.key for c in controllers)
    for node, tiers in (("a", [{web, redis}, {client}]), ("b", [{web, client}])):
        placed = tuple(
            Pod(namespace="ns", name=c.name, owner=c.key, node=node if c.key == redis else "a")
            for c in controllers
        )
        facts = Workloads(nodes=tuple(map(large_node, "ab")), controllers=controllers, pods=placed)
        made = plan_pod_moves(facts, replace_all(facts, only=["a"]))
        (wave,) = made.waves
        assert list(map(set, wave.tiers)) == tiers
        starts = len(tiers) * max(w.seconds for w in made.workloads)
        assert wave.move_seconds == starts + (len(tiers) - 1) * PACE.settle + STOP_SECONDS
