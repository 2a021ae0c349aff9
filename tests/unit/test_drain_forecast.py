"""What draining the nodes asks for, before the plan is made: resolved, or a person's to decide."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from pawl.core.drain.inventory.facts import (
    HOSTNAME,
    ZONE,
    Budget,
    Claim,
    Controller,
    Node,
    NodeTerm,
    Pod,
    PodShape,
    PodTerm,
    Requirement,
    Selector,
    Volume,
    Workloads,
)
from pawl.core.drain.planning import planner
from pawl.core.drain.planning.forecast import (
    DrainForecast,
    forecast_drains,
    nodes_to_drain,
    unplanned_changes,
)
from pawl.core.drain.planning.methods import HASH
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.model.actions import RetireNode
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import (
    CONTROL_PLANE_POOL,
    ClusterState,
    DisruptionBudget,
    Unread,
    Workload,
)
from pawl.core.model.findings import Severity
from pawl.core.model.plan import Target
from pawl.core.model.planned_change import PlannedChange
from pawl.core.planning.planner import plan
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from support.cluster_states import cluster, config

KEY = "shop/Deployment/web"
NODES = ("worker-1", "worker-2", "worker-3")
UP = Target(kubernetes="1.37.0", only=("nodes",))
REPLACED = replace(UP, node_strategy="replace")


def facts(
    budget: dict[str, object] | None = None,
    nodes: tuple[str, ...] = NODES,
    ready: bool = True,
    pod: dict[str, object] | None = None,
    **controller: object,
) -> Workloads:
    """One Deployment with a pod on each of `nodes`, and budgets of it."""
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


def state(**budget: object) -> ClusterState:
    """As the observer reads the same: a budget of all three pods."""
    whole: dict[str, object] = {
        "allowed": 0, "desired_healthy": 3, "expected": 3, "healthy": 3, "observed": True,
        "selected": tuple(f"shop/web-{i}" for i in range(3)), "min_available": "3", **budget,
    }  # fmt: skip
    found = cluster(workers=3, kubernetes="1.37.0", kubelet="1.36.0")
    budgets = (DisruptionBudget(namespace="shop", name="b0", **whole),)  # type: ignore[arg-type]
    return replace(found, budgets=budgets)


def found(moves: DrainForecast | None, s: ClusterState, target: Target = UP) -> dict[str, str]:
    made = checks.run(checks.Facts(state=s, target=target, config=config(s), moves=moves))
    return {f.code: f"{f.severity}: {f.message} {f.remedy}" for f in made}


ALL = {"min_available": "3"}


@pytest.mark.parametrize(
    ("given", "severity", "says", "temporary_changes"),
    [
        (facts(ALL), "warning", "a replacement pod is Ready before the old pod is evicted", ()),
        (facts({"max_unavailable": "0"}), "warning", "a replacement pod is Ready before", ()),
        (
            facts(ALL, max_surge="0"),
            "warning",
            "adds one replica during the drain",
            (PlannedChange(what="scale", workload=KEY),),
        ),
        (facts({"max_unavailable": "0"}, max_surge="0"), "blocker", "Set maxUnavailable: 1", ()),
        (facts(ALL, strategy="Recreate", claims=("data",)), "blocker", "run more replicas", ()),
    ],
    ids=["surge", "surge-max-unavailable", "scale", "no-count", "volume"],
)
def test_a_budget_that_never_allows_is_resolved_in_this_order(
    given: Workloads, severity: str, says: str, temporary_changes: tuple[PlannedChange, ...]
) -> None:
    s = state()
    moves = forecast_drains(given, s, UP, eviction_timeout=900.0)
    assert moves.temporary_changes == temporary_changes
    said = found(moves, s)["PAWL-W001"]
    assert said.startswith(severity), said
    assert says in said


def test_a_budget_whose_pods_stay_where_they_are_stops_nothing() -> None:
    s = state()
    nodes = [replace(n, kubelet="1.37.0" if n.name in NODES else n.kubelet) for n in s.nodes]
    s = replace(s, nodes=tuple(nodes))
    moves = forecast_drains(facts(ALL, max_surge="0"), s, UP, eviction_timeout=900.0)
    assert "PAWL-W001" not in found(moves, s)


def test_what_was_not_read_resolves_nothing() -> None:
    s = state()
    unread = (Unread(source="Service", why="forbidden"),)
    moves = forecast_drains(replace(facts(ALL), unread=unread), s, UP, eviction_timeout=900.0)
    assert not moves.is_available
    assert moves.temporary_changes == ()
    for known in (moves, None):
        assert found(known, s)["PAWL-W001"].startswith("blocker: requires 3 of 3 pods")


@pytest.mark.parametrize(
    ("source", "unread_in", "severity"),
    [
        ("ConfigMap", {}, Severity.BLOCKER),
        ("Deployment eve/odd", {"Deployment eve/odd": "eve"}, Severity.WARNING),
    ],
)
def test_a_plan_says_what_was_not_read(
    source: str, unread_in: dict[str, str], severity: Severity
) -> None:
    """Without a list nothing is known of local data, which goes with its machine."""
    s = state()
    read = replace(facts(), unread=(Unread(source=source, why="too large"),), unread_in=unread_in)
    moves = forecast_drains(read, s, UP, eviction_timeout=900.0)
    given = checks.Facts(state=s, target=UP, config=config(s), evidence=PlanEvidence(moves=moves))
    said = [(f.subject, f.severity) for f in checks.run(given) if f.code == "PAWL-W000"]
    assert said == [(f"workloads of {source}", severity)]


def test_a_single_replica_that_surges_is_not_called_down() -> None:
    s = replace(state(), budgets=(), workloads=(
        Workload(kind="Deployment", namespace="shop", name="web", desired=1, ready=1),
    ))  # fmt: skip
    one = {"nodes": ("worker-1",)}
    assert "PAWL-W005" not in found(forecast_drains(facts(**one), s, UP, eviction_timeout=900.0), s)  # type: ignore[arg-type]
    stiff = forecast_drains(facts(**one, strategy="Recreate"), s, UP, eviction_timeout=900.0)  # type: ignore[arg-type]
    assert "PAWL-W005" in found(stiff, s)
    assert "PAWL-W005" in found(None, s)


def test_no_place_refuses_new_nodes_and_warns_where_the_node_comes_back() -> None:
    s = replace(state(), budgets=())
    pinned = PodShape(has_readiness_probe=True, node_selector=((HOSTNAME, "worker-1"),))
    given = facts(nodes=("worker-1",), pod={"shape": pinned}, shape=pinned)
    replaced = found(forecast_drains(given, s, REPLACED, eviction_timeout=900.0), s, REPLACED)
    assert replaced["PAWL-W104"].startswith("blocker")
    back = found(forecast_drains(given, s, UP, eviction_timeout=900.0), s)
    assert "PAWL-W104" not in back
    assert back["PAWL-W121"].startswith("warning")


@pytest.mark.parametrize("zones", ["abc", "aaa"])
def test_volumes_in_a_zone_want_a_pool_for_each(zones: str) -> None:
    """A group of machines makes the next one in any of its zones, and old nodes are closed."""
    s, there = replace(state(), budgets=()), Requirement(key=ZONE, operator="In", values=("a",))
    given = facts(nodes=("worker-1",), claims=("data",), strategy="Recreate")
    given = replace(
        given,
        nodes=tuple(
            replace(n, labels={**n.labels, ZONE: zone})
            for n, zone in zip(given.nodes, zones, strict=True)
        ),
        claims=(Claim(namespace="shop", name="data", volume="pv-1"),),
        volumes=(Volume(name="pv-1", node_terms=(NodeTerm(expressions=(there,)),)),),
    )
    told = found(forecast_drains(given, s, REPLACED, eviction_timeout=900.0), s, REPLACED)
    assert ("one pool per zone" in told.get("PAWL-W104", "")) is (zones == "abc")
    assert "PAWL-W104" not in found(forecast_drains(given, s, UP, eviction_timeout=900.0), s)


@pytest.mark.parametrize("others", ["taken", "closed"])
def test_a_pod_that_has_no_other_node_does_not_wait_for_a_successor(others: str) -> None:
    """Its node comes back, and the pod with it: an ingress on each node, or an only worker."""
    apart = PodTerm(selector=Selector(labels=(("app", "web"),)), key=HOSTNAME, namespaces=("shop",))
    shape = PodShape(has_readiness_probe=True, anti_affinity=(apart,) if others == "taken" else ())
    given = facts(pod={"shape": shape}, shape=shape)
    if others == "closed":
        open_one, *rest = given.nodes
        closed = (replace(n, unschedulable=True) for n in rest)
        given = replace(given, nodes=(open_one, *closed))
    (web,) = planner.plan_pod_moves(given, Scenario(old=("worker-1",), new=())).workloads
    assert web.method == "evict"


def test_a_long_grace_is_warned_of_and_refuses_nothing() -> None:
    s = replace(state(), budgets=())
    slow = PodShape(has_readiness_probe=True, grace=3600.0)
    said = found(
        forecast_drains(facts(pod={"shape": slow}, shape=slow), s, UP, eviction_timeout=900.0), s
    )
    assert said["PAWL-W112"].startswith("warning")


def test_what_is_lost_with_a_pod_is_a_persons_and_can_be_waived() -> None:
    from pawl.core.model.waivers import Waiver

    s = replace(state(), budgets=())
    kept = {"kept": "cluster-autoscaler.kubernetes.io/safe-to-evict"}
    moves = forecast_drains(facts(pod=kept), s, UP, eviction_timeout=900.0)
    with pytest.raises(Refused) as refused:
        plan(s, UP, config(s), evidence=PlanEvidence(moves=moves))
    assert "PAWL-W111" in str(refused.value)
    waiver = Waiver(code="PAWL-W111", owner="shop", expires="2999-01-01", reason="Agreed.")
    made = plan(s, UP, config(s), evidence=PlanEvidence(moves=moves), waivers=(waiver,))
    (accepted,) = [f for f in made.findings if f.code == "PAWL-W111"]
    assert accepted.severity is Severity.BLOCKER
    assert accepted.waived


def test_the_plan_names_all_that_it_loosens_and_its_digest_covers_it() -> None:
    s = state()
    moves = forecast_drains(facts(ALL, max_surge="0"), s, UP, eviction_timeout=900.0)
    made = plan(s, UP, config(s), evidence=PlanEvidence(moves=moves))
    assert made.temporary_changes == moves.temporary_changes != ()
    assert unplanned_changes(made.temporary_changes, moves) == ()
    assert unplanned_changes((), moves) == moves.temporary_changes
    assert replace(made, temporary_changes=()).with_digest().digest != made.digest


def test_the_nodes_that_are_drained_are_those_that_change() -> None:
    s = state()
    assert set(NODES) <= set(nodes_to_drain(s, UP))
    assert nodes_to_drain(s, replace(UP, only=("etcd",))) == ()
    assert nodes_to_drain(s, replace(UP, kubernetes="")) == ()
    assert nodes_to_drain(s, replace(UP, pool="nowhere")) == ()
    newer = edits.node(s, "worker-2", kubelet="1.37.1")
    assert nodes_to_drain(newer, UP) == ("worker-1", "worker-3")


def test_control_planes_are_a_pool_whose_drains_are_foreseen_too() -> None:
    """`--pool control-plane` drained them with none of these checks."""
    s = cluster(control_plane_nodes=True)
    planes = tuple(f"cp-{i}" for i in (1, 2, 3))
    assert nodes_to_drain(s, replace(UP, pool=CONTROL_PLANE_POOL)) == planes
    assert nodes_to_drain(s, replace(UP, pool="default")) == NODES


def test_a_nodes_own_pods_tell_how_long_it_takes_to_empty_it_unless_the_policy_does() -> None:
    crowded = facts(nodes=("worker-1",) * 6 + ("worker-2",))
    found = forecast_drains(crowded, state(), REPLACED, eviction_timeout=300.0)
    assert found.drain_seconds["worker-3"] == 0.0
    assert found.drain_seconds["worker-1"] > found.drain_seconds["worker-2"] > 0.0

    def took(**durations: float) -> dict[str, float]:
        policy = replace(config(state()).policy, durations=durations)
        made = plan(
            state(), REPLACED, config(state(), policy=policy), evidence=PlanEvidence(moves=found)
        )
        retired = {s.id.rpartition("/")[2]: s.seconds for s in made.steps if "/retire/" in s.id}
        assert set(retired) == set(NODES)
        return retired

    assert took() == {
        n: s + RetireNode.SECONDS_WITHOUT_DRAIN for n, s in found.drain_seconds.items()
    }
    assert set(took(**{"retire-node": 7.0}).values()) == {7.0}
