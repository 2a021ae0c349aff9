"""The plan names the pods that stop without an eviction, and the operators that block a drain."""

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains
from pawl.core.drain.planning.restart_rules import update_stops_all_pods
from pawl.core.model.actions import AnyAction, MaintainNode, UpgradeNode
from pawl.core.model.actions.maintenance import Maintenance
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.kube.facts import (
    HOSTNAME,
    Budget,
    Controller,
    Node,
    Pod,
    Selector,
    Service,
    Workloads,
)
from pawl.core.model.plan import Step, Target
from pawl.core.planning.downtime import announce_downtime
from pawl.core.preflight import checks
from support.cluster_states import cluster, config

STATE = cluster(workers=3, kubernetes="1.37.0", kubelet="1.36.0")
TARGET = Target(kubernetes="1.37.0", only=("nodes",))
NODES = tuple(Node(name=n.name, labels={HOSTNAME: n.name}, cpu=1, memory=1) for n in STATE.nodes)
GATEWAY, SERVICE = "edge/DaemonSet/gateway", "edge/Service/gateway"


def forecast(facts: Workloads) -> DrainForecast:
    return forecast_drains(facts, STATE, TARGET, eviction_timeout=900)


def gateway_on(*nodes: str, excluded: str = "") -> Workloads:
    """Return an ingress DaemonSet behind a Service with `externalTrafficPolicy: Local`."""
    labels = {"app": "gateway"}
    service = Service(
        namespace="edge", name="gateway", selector=tuple(labels.items()), needs_local_endpoint=True
    )
    return Workloads(
        nodes=tuple(
            replace(n, labels={LOAD_BALANCER_EXCLUSION: ""}) if n.name == excluded else n
            for n in NODES
        ),
        controllers=(Controller(kind="DaemonSet", namespace="edge", name="gateway"),),
        pods=tuple(
            Pod(namespace="edge", name=n, uid=n, node=n, owner=GATEWAY, labels=labels)
            for n in nodes
        ),
        services=(service,),
    )


def maintain(node: str = "worker-1", **work: object) -> MaintainNode:
    return MaintainNode(host=node, node=node, maintenance=Maintenance(**work))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("facts", "action", "announced"),
    [
        (gateway_on("worker-1"), maintain(reboot="always"), {GATEWAY, SERVICE}),
        (gateway_on("worker-1"), maintain(containerd="2.1.4"), {GATEWAY, SERVICE}),
        (gateway_on("worker-1"), maintain(hooks=("patch",)), {SERVICE}),
        (gateway_on("worker-1"), maintain("worker-2", reboot="always"), set()),
        (gateway_on("worker-1"), UpgradeNode(node="worker-1", source="", target="1.37.0"), set()),
        (gateway_on("worker-1", "worker-2"), maintain(reboot="always"), set()),
        (
            gateway_on("worker-1", "worker-2", excluded="worker-2"),
            maintain(reboot="always"),
            {SERVICE},
        ),
    ],
)
def test_step_that_stops_the_only_pod_of_a_daemonset_is_announced(
    facts: Workloads, action: AnyAction, announced: set[str]
) -> None:
    step = Step(id="step", phase="nodes", action=action, why="", seconds=90.0)
    downtime = announce_downtime([step], forecast(facts))
    assert {d.workload: d.seconds for d in downtime} == dict.fromkeys(announced, 90.0)


def test_all_nodes_of_a_daemonset_are_never_in_progress_at_once() -> None:
    (group,) = forecast(gateway_on("worker-1", "worker-2")).node_groups
    assert (group.nodes, group.limit) == ({"worker-1", "worker-2"}, 1)


@pytest.mark.parametrize(
    ("pods", "strategy", "is_down"),
    [
        (1, {}, True),
        (2, {}, False),
        (2, {"max_unavailable": "100%"}, True),
        (1, {"max_surge": "1", "max_unavailable": "0"}, False),
        (1, {"strategy": "OnDelete"}, False),
    ],
)
def test_update_of_a_daemonset_can_stop_all_its_pods(
    pods: int, strategy: dict[str, str], is_down: bool
) -> None:
    daemon = replace(Controller(kind="DaemonSet", namespace="edge", name="gateway"), **strategy)
    assert update_stops_all_pods(daemon, pods) == is_down


@pytest.mark.parametrize("failed_owner", ["CephCluster/ceph", "CephCluster/other"])
def test_failed_osd_blocks_a_drain_that_its_operator_must_allow(failed_owner: str) -> None:
    controllers = tuple(
        Controller(kind="Deployment", namespace="rook", name=f"osd-{i}", owner=owner)
        for i, owner in enumerate(("CephCluster/ceph", failed_owner))
    )
    pods = tuple(
        Pod(
            namespace="rook",
            name=c.name,
            node=node,
            owner=c.key,
            labels={"host": node},
            ready=ready,
        )
        for c, node, ready in zip(controllers, ("worker-1", "worker-2"), (True, False), strict=True)
    )
    budget = Budget(
        namespace="rook",
        name="osd-host-worker-1",
        selector=Selector(labels=(("host", "worker-1"),)),
        operator="CephCluster/ceph",
        max_unavailable="0",
    )
    moves = forecast(Workloads(nodes=NODES, controllers=controllers, pods=pods, budgets=(budget,)))
    made = checks.run(checks.Facts(state=STATE, target=TARGET, config=config(STATE), moves=moves))
    found = {f.code: f for f in made}
    assert "cannot test" in found["PAWL-W101"].remedy
    assert "No action" not in found["PAWL-W101"].remedy
    if failed_owner == budget.operator:
        assert (found["PAWL-W130"].is_blocking, "PAWL-W117" in found) == (True, False)
        assert found["PAWL-W130"].subject == "rook/Deployment/osd-1"
        assert budget.name in found["PAWL-W130"].message
    else:
        assert ("PAWL-W130" in found, "PAWL-W117" in found) == (False, True)
