"""Forecasting drain obstacles before planning: pawl either resolves them or reports them."""

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning import planner
from pawl.core.drain.planning.forecast import (
    DrainForecast,
    forecast_drains,
    nodes_to_drain,
    unplanned_changes,
)
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState, Unread
from pawl.core.model.facts.workloads import AddOn, Workload
from pawl.core.model.findings import Severity
from pawl.core.model.kube.facts import (
    HOSTNAME,
    ZONE,
    AdmissionWebhook,
    Budget,
    Claim,
    Controller,
    Node,
    NodeTerm,
    Pod,
    PodShape,
    PodTerm,
    Quota,
    Requirement,
    Selector,
    Service,
    SpreadConstraint,
    Volume,
    Workloads,
)
from pawl.core.model.kube.owners import HASH
from pawl.core.model.plan import Target
from pawl.core.model.planned_change import PlannedChange
from pawl.core.model.settings.pace import Pace
from pawl.core.planning.planner import plan
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from support.cluster_states import cluster, config
from support.groups import in_groups

KEY = "shop/Deployment/web"
NODES = ("worker-1", "worker-2", "worker-3")
IN_PLACE = Target(kubernetes="1.37.0", only=("nodes",))


def facts(
    budget: dict[str, object] | None = None,
    nodes: tuple[str, ...] = NODES,
    ready: bool = True,
    pod: dict[str, object] | None = None,
    **controller: object,
) -> Workloads:
    """Return one Deployment with a pod on each of `nodes`, and an optional PDB."""
    shape = PodShape(has_readiness_probe=True)
    web = {"replicas": len(nodes), "strategy": "RollingUpdate", "shape": shape, **controller}
    labels = {"app": "web", HASH: "5d9c7b4f6"}
    return Workloads(
        nodes=tuple(
            Node(name=n, labels={HOSTNAME: n}, cpu=4000, memory=1 << 33, version="1.36.0")
            for n in NODES
        ),
        controllers=(
            Controller(kind="Deployment", namespace="shop", name="web", **web),  # type: ignore[arg-type]
        ),
        pods=tuple(
            Pod(
                namespace="shop", name=f"web-{i}", uid=f"u{i}", node=n, owner=KEY, labels=labels,
                ready=ready, **{"shape": shape, **(pod or {})},  # type: ignore[arg-type]
            )
            for i, n in enumerate(nodes)
        ),
        budgets=tuple(
            Budget(namespace="shop", name=f"b{i}", selector=Selector(labels=(("app", "web"),)),
                   **(budget or {}))  # type: ignore[arg-type]
            for i in range(1 if budget else 0)
        ),
    )  # fmt: skip


def state() -> ClusterState:
    return cluster(workers=3, kubernetes="1.37.0", kubelet="1.36.0")


def found(
    moves: DrainForecast | None, s: ClusterState, target: Target = IN_PLACE
) -> dict[str, str]:
    made = checks.run(checks.Facts(state=s, target=target, config=config(s), moves=moves))
    return {f.code: f"{f.severity}: {f.message} {f.remedy}" for f in made}


ALL = {"min_available": "3"}


@pytest.mark.parametrize(
    ("given", "severity", "message", "temporary_changes"),
    [
        (facts(ALL), "info", "a rolling restart", ()),
        (facts({"max_unavailable": "0"}), "info", "a rolling restart", ()),
        (facts(ALL, max_unavailable="1"), "blocker", "stop 1 of 3 pods first", ()),
        (facts({"max_unavailable": "0"}, max_surge="0"), "blocker", "Set maxUnavailable: 1", ()),
        (facts(ALL, strategy="Recreate", claims=("data",)), "blocker", "run more replicas", ()),
    ],
    ids=["restart", "restart-max-unavailable", "exceeds-pdb", "no-count", "volume"],
)
def test_pdb_that_allows_no_disruption_is_resolved_by_the_first_viable_method(
    given: Workloads, severity: str, message: str, temporary_changes: tuple[PlannedChange, ...]
) -> None:
    s = state()
    moves = forecast_drains(given, s, IN_PLACE, eviction_timeout=900.0)
    assert moves.temporary_changes == temporary_changes
    finding_text = found(moves, s)["PAWL-W101"]
    assert finding_text.startswith(severity), finding_text
    assert message in finding_text


def test_pdb_whose_pods_are_not_drained_does_not_block() -> None:
    s = state()
    nodes = [replace(n, kubelet="1.37.0" if n.name in NODES else n.kubelet) for n in s.nodes]
    s = replace(s, nodes=tuple(nodes))
    moves = forecast_drains(facts(ALL, max_surge="0"), s, IN_PLACE, eviction_timeout=900.0)
    assert "PAWL-W101" not in found(moves, s)


def test_obstacles_are_not_resolved_from_incomplete_data() -> None:
    s = state()
    unread = (Unread(source="Service", why="forbidden"),)
    moves = forecast_drains(replace(facts(ALL), unread=unread), s, IN_PLACE, eviction_timeout=900.0)
    assert not moves.is_available
    assert moves.temporary_changes == ()
    with pytest.raises(Refused, match="PAWL-W000"):
        plan(s, IN_PLACE, config(s), evidence=PlanEvidence(moves=moves))


@pytest.mark.parametrize(
    ("source", "unread_in", "severity"),
    [
        ("ConfigMap", {}, Severity.BLOCKER),
        ("Deployment eve/odd", {"Deployment eve/odd": "eve"}, Severity.WARNING),
    ],
)
def test_plan_reports_unread_sources(
    source: str, unread_in: dict[str, str], severity: Severity
) -> None:
    """Without the full list, local data that would be lost with its machine cannot be detected."""
    s = state()
    read = replace(facts(), unread=(Unread(source=source, why="too large"),), unread_in=unread_in)
    moves = forecast_drains(read, s, IN_PLACE, eviction_timeout=900.0)
    given = checks.Facts(
        state=s, target=IN_PLACE, config=config(s), evidence=PlanEvidence(moves=moves)
    )
    finding_text = [(f.subject, f.severity) for f in checks.run(given) if f.code == "PAWL-W000"]
    assert finding_text == [(f"workloads of {source}", severity)]


def test_surged_single_replica_is_not_reported_as_downtime() -> None:
    s = replace(state(), budgets=(), workloads=(
        Workload(kind="Deployment", namespace="shop", name="web", desired=1, ready=1),
    ))  # fmt: skip
    single_node = {"nodes": ("worker-1",)}
    assert "PAWL-W113" not in found(
        forecast_drains(facts(**single_node), s, IN_PLACE, eviction_timeout=900.0), s
    )  # type: ignore[arg-type]
    recreate = forecast_drains(
        facts(**single_node, strategy="Recreate"), s, IN_PLACE, eviction_timeout=900.0
    )  # type: ignore[arg-type]
    assert "PAWL-W113" in found(recreate, s)


def test_unschedulable_pod_blocks_replacement_and_warns_for_in_place_upgrade() -> None:
    s = replace(state(), budgets=())
    pinned = PodShape(has_readiness_probe=True, node_selector=((HOSTNAME, "worker-1"),))
    given = facts(nodes=("worker-1",), pod={"shape": pinned}, shape=pinned)
    replaced = found(
        forecast_drains(given, in_groups(s, "worker"), IN_PLACE, eviction_timeout=900.0), s
    )
    assert replaced["PAWL-W104"].startswith("blocker")
    in_place = found(forecast_drains(given, s, IN_PLACE, eviction_timeout=900.0), s)
    assert "PAWL-W104" not in in_place
    assert in_place["PAWL-W121"].startswith("warning")


@pytest.mark.parametrize(
    ("kind", "budget", "severity"),
    [
        ("Deployment", None, "info"),
        ("StatefulSet", {"max_unavailable": "1"}, "info"),
        ("StatefulSet", None, "warning"),
    ],
)
def test_node_bound_pod_needs_no_action_only_if_others_can_serve_for_it(
    kind: str, budget: dict[str, object] | None, severity: str
) -> None:
    s, given = replace(state(), budgets=()), facts(budget)
    controller = replace(given.controllers[0], kind=kind)
    pods = tuple(
        replace(
            p, owner=controller.key, shape=replace(p.shape, node_selector=((HOSTNAME, p.node),))
        )
        for p in given.pods
    )
    given = replace(given, controllers=(controller,), pods=pods)
    forecast = forecast_drains(given, s, IN_PLACE, eviction_timeout=900.0)
    assert found(forecast, s)["PAWL-W121"].startswith(severity)


@pytest.mark.parametrize("zones", ["abc", "aaa"])
def test_zonal_volumes_require_one_pool_per_zone(zones: str) -> None:
    """A machine group may create the next machine in any zone, and the old nodes are cordoned."""
    s, zone_requirement = (
        replace(state(), budgets=()),
        Requirement(key=ZONE, operator="In", values=("a",)),
    )
    given = facts(nodes=("worker-1",), claims=("data",), strategy="Recreate")
    given = replace(
        given,
        nodes=tuple(
            replace(n, labels={**n.labels, ZONE: zone})
            for n, zone in zip(given.nodes, zones, strict=True)
        ),
        claims=(Claim(namespace="shop", name="data", volume="pv-1"),),
        volumes=(Volume(name="pv-1", node_terms=(NodeTerm(expressions=(zone_requirement,)),)),),
    )
    findings = found(
        forecast_drains(given, in_groups(s, "worker"), IN_PLACE, eviction_timeout=900.0), s
    )
    assert ("one machine group per zone" in findings.get("PAWL-W104", "")) is (zones == "abc")
    assert "PAWL-W104" not in found(forecast_drains(given, s, IN_PLACE, eviction_timeout=900.0), s)


@pytest.mark.parametrize("others", ["taken", "closed"])
def test_pod_without_another_eligible_node_is_evicted_without_surge(others: str) -> None:
    """The pod returns with its node, such as a per-node ingress or a pod on the only worker."""
    apart = PodTerm(selector=Selector(labels=(("app", "web"),)), key=HOSTNAME, namespaces=("shop",))
    shape = PodShape(has_readiness_probe=True, anti_affinity=(apart,) if others == "taken" else ())
    given = facts(ALL, pod={"shape": shape}, shape=shape)
    if others == "closed":
        open_one, *rest = given.nodes
        closed = (replace(n, unschedulable=True) for n in rest)
        given = replace(given, nodes=(open_one, *closed))
    (web,) = planner.plan_pod_moves(given, Scenario(old=("worker-1",), new=())).workloads
    assert web.method == "evict"


def test_workload_surges_from_one_node_although_it_cannot_from_a_concurrent_one() -> None:
    given = facts(ALL)
    large = replace(given.pods[0], shape=PodShape(cpu=8000))
    given = replace(given, pods=(large, *given.pods[1:]))
    drains = planner.DrainPlanner(given, NODES[:2], pace=Pace(), eviction_timeout=900.0)
    assert [drains.plan(node).workloads[0].method for node in NODES[:2]] == ["evict", "restart"]


def test_long_grace_period_is_only_a_warning() -> None:
    s = replace(state(), budgets=())
    slow = PodShape(has_readiness_probe=True, grace=3600.0)
    finding_text = found(
        forecast_drains(
            facts(pod={"shape": slow}, shape=slow), s, IN_PLACE, eviction_timeout=900.0
        ),
        s,
    )
    assert finding_text["PAWL-W112"].startswith("warning")


def test_data_loss_on_eviction_blocks_unless_waived() -> None:
    from pawl.core.model.waivers import Waiver

    s = replace(state(), budgets=())
    kept = {"kept": "cluster-autoscaler.kubernetes.io/safe-to-evict"}
    moves = forecast_drains(facts(pod=kept), s, IN_PLACE, eviction_timeout=900.0)
    with pytest.raises(Refused) as refused:
        plan(s, IN_PLACE, config(s), evidence=PlanEvidence(moves=moves))
    assert "PAWL-W111" in str(refused.value)
    waiver = Waiver(code="PAWL-W111", owner="shop", expires="2999-01-01", reason="Agreed.")
    made = plan(s, IN_PLACE, config(s), evidence=PlanEvidence(moves=moves), waivers=(waiver,))
    (accepted,) = [f for f in made.findings if f.code == "PAWL-W111"]
    assert accepted.severity is Severity.BLOCKER
    assert accepted.waived


def test_plan_lists_temporary_changes_and_digest_covers_them() -> None:
    s = state()
    moves = forecast_drains(facts(ALL, ready=False), s, IN_PLACE, eviction_timeout=900.0)
    made = plan(s, IN_PLACE, config(s), evidence=PlanEvidence(moves=moves))
    assert made.temporary_changes == moves.temporary_changes != ()
    assert unplanned_changes(made.temporary_changes, moves) == ()
    assert unplanned_changes((), moves) == moves.temporary_changes
    assert replace(made, temporary_changes=()).with_digest().digest != made.digest


def test_only_nodes_that_change_are_drained() -> None:
    s = state()
    assert set(NODES) <= set(nodes_to_drain(s, IN_PLACE))
    assert nodes_to_drain(s, replace(IN_PLACE, only=("etcd",))) == ()
    assert nodes_to_drain(s, replace(IN_PLACE, kubernetes="")) == ()
    assert nodes_to_drain(s, replace(IN_PLACE, pool="nowhere")) == ()
    newer = edits.node(s, "worker-2", kubelet="1.37.0")
    newer = edits.node(newer, "worker-3", kubelet="1.37.1")
    assert nodes_to_drain(newer, IN_PLACE) == ("worker-1", "worker-3")


def test_control_plane_pool_drains_are_forecast_too() -> None:
    """Regression test: `--pool control-plane` drained nodes without any of these checks."""
    s = cluster(control_plane_nodes=True)
    planes = tuple(f"cp-{i}" for i in (1, 2, 3))
    assert nodes_to_drain(s, replace(IN_PLACE, pool=CONTROL_PLANE_POOL)) == planes
    assert nodes_to_drain(s, replace(IN_PLACE, pool="default")) == NODES


def test_drain_time_is_estimated_from_pods() -> None:
    crowded = facts(nodes=("worker-1",) * 6 + ("worker-2",))
    found = forecast_drains(crowded, in_groups(state(), "worker"), IN_PLACE, eviction_timeout=300.0)
    assert found.drain_seconds["worker-3"] == 0.0
    assert found.drain_seconds["worker-1"] > found.drain_seconds["worker-2"] > 0.0

    def retire_seconds() -> dict[str, float]:
        made = plan(
            in_groups(state(), "worker"),
            IN_PLACE,
            config(state()),
            evidence=PlanEvidence(moves=found),
        )
        retired = {s.id.rpartition("/")[2]: s.seconds for s in made.steps if "/replace/" in s.id}
        assert set(retired) == set(NODES)
        return retired

    assert retire_seconds() == {
        n: s + ReplaceMachine.SECONDS_WITHOUT_DRAIN for n, s in found.drain_seconds.items()
    }


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"paused": True}, "paused"),
        ({"max_unavailable": "1"}, "stop 1 of 1 pods"),
        ({"max_surge": "0%", "max_unavailable": "25%"}, "stop 1 of 1 pods"),
        ({"owner": "Pooler/pg"}, "may revert"),
        ({"annotations": {"pawl.dev/move": "evict"}}, "requests eviction"),
        ({"pod": {"shape": PodShape(memory_limit=2)}}, "leaves no memory limit"),
    ],
)
def test_single_replica_that_cannot_be_restarted_is_announced(
    fields: dict[str, Any], cause: str
) -> None:
    quota = Quota(namespace="shop", name="q", memory_limit=1)
    given = replace(facts(nodes=NODES[:1], **fields), quotas=(quota,))
    moves = forecast_drains(given, state(), IN_PLACE, eviction_timeout=900.0)
    assert moves.rolling_restarts == ()
    assert [(d.workload, d.cause, d.nodes) for d in moves.downtime] == [
        (KEY, "eviction", NODES[:1])
    ]
    (obstacle,) = planner.plan_pod_moves(given, Scenario(old=NODES[:1], new=())).obstacles
    assert cause in obstacle.message


def spread(*, honors_taints: bool = False) -> PodShape:
    rule = SpreadConstraint(
        key=HOSTNAME,
        max_skew=1,
        selector=Selector(),
        label_keys=(HASH,),
        honors_taints=honors_taints,
    )
    return PodShape(spread=(rule,))


@pytest.mark.parametrize(
    ("shape", "fits"),
    [
        (PodShape(host_ports=(("TCP", 80),)), False),
        (
            PodShape(
                anti_affinity=(PodTerm(selector=Selector(), key=HOSTNAME, namespaces=("shop",)),)
            ),
            False,
        ),
        (PodShape(cpu=3000), False),
        (spread(), False),
        (spread(honors_taints=True), True),
    ],
)
def test_in_place_restart_is_planned_only_if_its_pods_fit_on_other_nodes(
    shape: PodShape, fits: bool
) -> None:
    given = facts(pod={"shape": shape}, shape=shape, annotations={"pawl.dev/move": "restart"})
    moves = forecast_drains(given, state(), IN_PLACE, eviction_timeout=900.0)
    assert (moves.rolling_restarts, moves.downtime) == ((KEY,) if fits else (), ())


def test_workload_with_one_pod_per_topology_domain_is_evicted() -> None:
    given = facts(pod={"shape": spread()}, shape=spread())
    drains = planner.DrainPlanner(given, NODES[:1], pace=Pace(), eviction_timeout=900.0)
    assert drains.plan(NODES[0]).workloads[0].method == "evict"
    (group,) = forecast_drains(given, state(), IN_PLACE, eviction_timeout=900.0).node_groups
    assert group.limit == 1, "concurrent drains would wait for each other's Pending pods"


def test_best_effort_pod_can_move_to_an_overcommitted_node() -> None:
    given = facts(nodes=NODES[:2])
    large = replace(given.pods[1], shape=PodShape(cpu=8000, memory=1 << 34))
    given = replace(given, nodes=given.nodes[:2], pods=(given.pods[0], large))
    made = planner.plan_pod_moves(given, Scenario(old=NODES[:1], new=()))
    assert [move.target for move in made.moves] == ["worker-2"]


def test_service_that_selects_one_pod_of_a_replicated_workload_is_announced() -> None:
    selectors = {"all": (("app", "web"),), "one": (("app", "web"), ("pod", "web-1")), "none": ()}
    services = tuple(Service(namespace="shop", name=n, selector=s) for n, s in selectors.items())
    pods = tuple(replace(p, labels={**p.labels, "pod": p.name}) for p in facts().pods)
    workloads = replace(facts(), pods=pods, services=services)
    moves = forecast_drains(workloads, state(), IN_PLACE, eviction_timeout=900)
    assert [(d.workload, d.nodes) for d in moves.downtime] == [("shop/Service/one", ("worker-2",))]
    assert f"selects only one Ready pod of {KEY}" in found(moves, state())["PAWL-W113"]


def test_webhooks_with_the_same_single_backend_share_one_warning() -> None:
    workloads = replace(
        facts(nodes=("worker-1",)),
        services=(Service(namespace="shop", name="web", selector=(("app", "web"),)),),
        hooks=tuple(AdmissionWebhook(name=n, service="shop/web", fails_closed=True) for n in "abc"),
    )
    moves = forecast_drains(workloads, state(), IN_PLACE, eviction_timeout=900)
    assert [o.severity for o in moves.obstacles if o.code == "PAWL-W109"] == [Severity.WARNING]


@pytest.mark.parametrize(
    ("spec", "is_down"),
    [
        ({"replicas": 1}, False),
        ({"replicas": 3, "strategy": "Recreate"}, True),
        ({"replicas": 0, "strategy": "Recreate"}, False),
        ({"replicas": 1, "max_unavailable": "1"}, True),
        ({"replicas": 1, "max_surge": "0"}, True),
        ({"replicas": 2, "max_unavailable": "1"}, False),
        ({"replicas": 2, "max_unavailable": "100%"}, True),
        ({"replicas": 1, "kind": "StatefulSet"}, True),
        ({"replicas": 2, "kind": "StatefulSet"}, False),
        ({"replicas": 1, "kind": "StatefulSet", "strategy": "OnDelete"}, False),
        ({"replicas": 1, "kind": "DaemonSet", "max_unavailable": "1"}, False),
        ({"replicas": 1, "kind": "Rollout"}, False),
        ({"replicas": 1, "kind": "Rollout", "strategy": "Canary", "max_unavailable": "1"}, True),
    ],
)
def test_add_on_is_down_if_its_update_stops_all_pods(spec: dict[str, Any], is_down: bool) -> None:
    given = facts(nodes=())
    controller = replace(given.controllers[0], **spec)
    given = replace(given, controllers=(controller,))
    with_add_on = replace(state(), add_ons=(AddOn(workload=controller.key),))
    moves = forecast_drains(given, with_add_on, IN_PLACE, eviction_timeout=900.0)
    assert [d.workload for d in moves.add_on_downtime] == [controller.key] * is_down
    assert not forecast_drains(given, state(), IN_PLACE, eviction_timeout=900.0).add_on_downtime
