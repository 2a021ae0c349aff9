"""Property tests that check pod placement, ordering and scheduling against brute force."""

from collections import Counter, defaultdict

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from pawl.core.drain.inventory.dependency_graph import Edge, Evidence
from pawl.core.drain.planning.move_plan import MovePlan
from pawl.core.drain.planning.planner import DrainPlanner, plan_pod_moves
from pawl.core.drain.planning.scenario import Scenario, replace_all
from pawl.core.drain.planning.scheduler.placement import SchedulerSimulation, Unschedulable
from pawl.core.drain.planning.workload_order import order_workloads
from pawl.core.model.kube.facts import (
    HOSTNAME,
    ZONE,
    Claim,
    Controller,
    Node,
    Pod,
    PodShape,
    PodTerm,
    Selector,
    SpreadConstraint,
    TemplateValue,
    Volume,
    Workloads,
)
from pawl.core.model.settings.pace import Pace

NAMES = [f"w{i}" for i in range(9)]


def term(app: str, key: str) -> PodTerm:
    return PodTerm(selector=Selector(labels=(("app", app),)), key=key, namespaces=("ns",))


@st.composite
def nodes(draw: st.DrawFn, count: int = 4) -> tuple[Node, ...]:
    return tuple(
        Node(
            name=f"n{i}",
            labels={HOSTNAME: f"n{i}", ZONE: draw(st.sampled_from(["a", "b"]))},
            cpu=draw(st.integers(0, 40)),
            memory=draw(st.integers(0, 40)),
            disk=100,
            pods=draw(st.integers(0, 6)),
            attachable=(("disk", draw(st.integers(0, 2))),),
        )
        for i in range(draw(st.integers(1, count)))
    )


@st.composite
def pods(draw: st.DrawFn) -> tuple[list[Pod], list[Claim], list[Volume]]:
    found, claims, volumes = [], [], []
    for i in range(draw(st.integers(1, 14))):
        app = draw(st.sampled_from(["x", "y"]))
        attached = draw(st.booleans())
        key = draw(st.sampled_from([HOSTNAME, ZONE]))
        shape = PodShape(
            cpu=draw(st.integers(0, 15)),
            memory=draw(st.integers(0, 15)),
            host_ports=(("TCP", 80),) if draw(st.integers(0, 4)) == 0 else (),
            anti_affinity=(term(draw(st.sampled_from(["x", "y"])), key),)
            if draw(st.integers(0, 3)) == 0
            else (),
            spread=(
                SpreadConstraint(key=key, max_skew=1, selector=Selector(labels=(("app", app),))),
            )
            if draw(st.integers(0, 4)) == 0
            else (),
        )
        if attached:
            claims.append(Claim(namespace="ns", name=f"c{i}", volume=f"v{i}"))
            volumes.append(Volume(name=f"v{i}", driver="disk"))
        found.append(
            Pod(
                namespace="ns",
                name=f"p{i}",
                labels={"app": app},
                shape=shape,
                claims=(f"c{i}",) if attached else (),
            )
        )
    return found, claims, volumes


@settings(max_examples=150, deadline=None)
@given(nodes(), pods())
def test_placement_never_overcommits_and_satisfies_every_constraint(
    cluster: tuple[Node, ...], wanted: tuple[list[Pod], list[Claim], list[Volume]]
) -> None:
    pending, claims, volumes = wanted
    sim = SchedulerSimulation(
        cluster,
        [n.name for n in cluster],
        claims={c.key: c for c in claims},
        volumes={v.name: v for v in volumes},
        classes={},
    )
    sim.register_rules(pending)
    on: dict[str, list[Pod]] = defaultdict(list)
    by_name = {n.name: n for n in cluster}
    for p in pending:
        try:
            target = sim.place(p.key, p)
        except Unschedulable:
            continue
        for other_node, others in on.items():
            for other in others:
                for mine, its, theirs in ((p, target, other), (other, other_node, p)):
                    for t in mine.shape.anti_affinity:
                        if t.selector.matches(theirs.labels):
                            here = by_name[its].labels[t.key]
                            there = by_name[other_node if mine is p else target].labels[t.key]
                            assert here != there
        on[target].append(p)
        for s in p.shape.spread:
            counts = Counter({n.labels[s.key]: 0 for n in cluster})
            for name, others in on.items():
                counts[by_name[name].labels[s.key]] += sum(
                    s.selector.matches(o.labels) for o in others
                )
            assert counts[by_name[target].labels[s.key]] - min(counts.values()) <= s.max_skew
    for name, counts in on.items():
        node = by_name[name]
        assert sum(p.shape.cpu for p in counts) <= node.cpu
        assert sum(p.shape.memory for p in counts) <= node.memory
        assert len(counts) <= node.pods
        assert sum(len(p.claims) for p in counts) <= dict(node.attachable)["disk"]
        assert sum(bool(p.shape.host_ports) for p in counts) <= 1


@st.composite
def edges(draw: st.DrawFn) -> list[Edge]:
    pairs = draw(
        st.lists(
            st.tuples(st.sampled_from(NAMES), st.sampled_from(NAMES)), max_size=16, unique=True
        )
    )
    return [
        Edge(
            client=a,
            dependency=b,
            evidence=(Evidence(source="host", strength=draw(st.integers(1, 100)), text=""),),
        )
        for a, b in pairs
        if a != b
    ]


def reachable(found: list[Edge]) -> dict[str, set[str]]:
    below = {n: {e.dependency for e in found if e.client == n} for n in NAMES}
    for _ in NAMES:
        for n in NAMES:
            below[n] |= {m for d in below[n] for m in below[d]}
    return below


@settings(max_examples=150, deadline=None)
@given(edges(), st.lists(st.integers(0, 4), min_size=9, max_size=9))
def test_workload_order_is_a_topological_order_of_the_condensed_graph(
    found: list[Edge], ranks: list[int]
) -> None:
    places = order_workloads(NAMES, found, dict(zip(NAMES, ranks, strict=True)))
    below, at = reachable(found), {k: i for i, k in enumerate(places)}
    for a in NAMES:
        for b in NAMES:
            if a != b and b in below[a]:
                if a in below[b]:
                    assert places[a].tier == places[b].tier
                    assert places[a].group == places[b].group
                else:
                    assert places[b].tier < places[a].tier
                    assert at[b] < at[a]
    for n, rank in zip(NAMES, ranks, strict=True):
        consumers = [m for m in NAMES if n in below[m]]
        assert places[n].rank == min([rank, *(ranks[NAMES.index(m)] for m in consumers)])


@st.composite
def clusters(draw: st.DrawFn) -> Workloads:
    node_list = tuple(
        Node(
            name=f"n{i}",
            labels={HOSTNAME: f"n{i}", ZONE: f"z{i % 2}"},
            cpu=1000,
            memory=1000,
            disk=100,
            pods=20,
        )
        for i in range(4)
    )
    controllers, found = [], []
    for i in range(draw(st.integers(1, 6))):
        kind = draw(st.sampled_from(["Deployment", "StatefulSet", "Job", "Queue"]))
        labels = {"app": f"w{i}", "pod-template-hash": "h"}
        other = draw(st.integers(0, 5))
        c = Controller(
            kind=kind,
            namespace="ns",
            name=f"w{i}",
            replicas=draw(st.integers(0, 5)),
            pod_labels=labels,
            shape=PodShape(
                cpu=draw(st.integers(0, 300)),
                anti_affinity=(term(f"w{i}", draw(st.sampled_from([HOSTNAME, ZONE]))),)
                if draw(st.booleans())
                else (),
            ),
            annotations={"pawl.dev/depends-on": f"w{other}"},
            template_values=(TemplateValue(where="env A of container c", value="x"),),
        )
        controllers.append(c)
        found += [
            Pod(
                namespace="ns",
                name=f"w{i}-{k}",
                uid=f"u{i}-{k}",
                node=draw(st.sampled_from(["n0", "n1", "n2", "n3"])),
                labels=labels,
                owner=c.key,
                shape=c.shape,
            )
            for k in range(c.replicas)
        ]
    return Workloads(nodes=node_list, controllers=tuple(controllers), pods=tuple(found))


def assert_each_pod_starts_once(facts: Workloads, made: MovePlan) -> None:
    old = {name for w in made.waves for name in w.old}
    methods = {w.key: w.method for w in made.workloads}
    refused = {o.workload for o in made.obstacles if o.code == "PAWL-W104"}
    moved = Counter(m.pod for m in made.moves)
    assert all(count == 1 for count in moved.values())
    for p in facts.pods:
        if methods[p.owner] in ("restart", "evict", "operator"):
            assert moved[p.key] == (p.node in old) or p.owner in refused
        else:
            assert not moved[p.key]
    for m in made.moves:
        assert m.source in old
        assert m.target not in old


@settings(max_examples=60, deadline=None)
@given(clusters(), st.integers(1, 3))
def test_concurrent_drains_get_the_same_plans_as_separate_drains(
    facts: Workloads, count: int
) -> None:
    names = [n.name for n in facts.nodes[:count]]
    cordoned = tuple(replace(n, unschedulable=n.name in names) for n in facts.nodes)
    facts = replace(facts, nodes=cordoned)
    planner = DrainPlanner(facts, [*names, "deleted"], pace=Pace(), eviction_timeout=900.0)
    for name in names:
        assert planner.plan(name) == plan_pod_moves(facts, Scenario(old=(name,), new=()))
    assert not planner.plan("deleted").moves


@settings(max_examples=80, deadline=None)
@given(clusters(), st.integers(0, 3), st.booleans())
def test_each_pod_that_must_move_starts_exactly_once(
    facts: Workloads, surge: int, canary: bool
) -> None:
    move_plan = plan_pod_moves(facts, replace_all(facts, surge=surge, canary=canary))
    assert_each_pod_starts_once(facts, move_plan)
    assert move_plan == plan_pod_moves(facts, replace_all(facts, surge=surge, canary=canary))
    tiers = {w.key: w.tier for w in move_plan.workloads}
    cycles = {w.key: w.cycle for w in move_plan.workloads}
    for e in move_plan.graph.edges:
        if e.dependency not in cycles[e.client]:
            assert tiers[e.dependency] < tiers[e.client]
            for wave in move_plan.waves:
                at = {key: i for i, tier in enumerate(wave.tiers) for key in tier}
                assert at.get(e.dependency, -1) < at.get(e.client, len(at))
