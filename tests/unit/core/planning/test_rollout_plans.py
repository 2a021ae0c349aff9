"""The concurrency limits in a plan, the decisions that enforce them, and the predicted duration."""

from collections.abc import Sequence

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.decision.decide import MAX_ATTEMPTS, Decision, Halt, Start, Wait, decide
from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains
from pawl.core.drain.planning.node_groups import NodeGroup
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.facts import PodShape
from pawl.core.model.plan import Plan, Step, Target, encode
from pawl.core.model.run_state import MetricCheckState, RunState, StepState
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig, PoolLimits
from pawl.core.planning import overview, render
from pawl.core.planning.plan_comparison import differences
from pawl.core.planning.planner import plan
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.scheduling.predict import schedule, wall_seconds
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.kubernetes.workloads import workload_facts
from support.cluster_states import cluster, config
from support.groups import replacing, resolved
from support.sim.harness import virtual
from support.sim.rollouts import zoned_cluster

IN_PLACE = Target(kubernetes="1.37.0", only=("nodes",))
REPLACE = replacing(IN_PLACE)
POLICY = PolicyConfig(approvals=())


def workers(count: int, zones: Sequence[str] = ("",), pools: Sequence[str] = ()) -> ClusterState:
    """Return a cluster whose workers are assigned to the zones and pools in turn."""
    state = cluster(workers=count, kubernetes="1.37.0", kubelet="1.36.0")
    pool_of = {n.name: pools[i % len(pools)] for i, n in enumerate(state.nodes) if pools}
    return replace(
        state,
        nodes=tuple(replace(n, zone=zones[i % len(zones)]) for i, n in enumerate(state.nodes)),
        hosts=tuple(replace(h, pool=pool_of.get(h.name, h.pool)) for h in state.hosts),
    )


def make_plan(
    state: ClusterState,
    limits: LimitConfig | None = None,
    target: Target = IN_PLACE,
    groups: tuple[NodeGroup, ...] = (),
) -> Plan:
    state, target = resolved(state, target)
    policy = replace(POLICY, limits=limits or LimitConfig())
    evidence = PlanEvidence(moves=DrainForecast(node_groups=groups))
    return plan(state, target, config(state, policy=policy), evidence=evidence)


def drains(made: Plan) -> list[Step]:
    return [s for s in made.steps if s.action.node]


# -- plans -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("size", "limit"), [(3, 1), (19, 1), (20, 2), (59, 5)])
@pytest.mark.parametrize("target", [IN_PLACE, REPLACE], ids=["in-place", "replace"])
def test_ten_percent_is_rounded_down_to_at_least_one_node(
    size: int, limit: int, target: Target
) -> None:
    made = make_plan(workers(size), LimitConfig(max_surge="10%"), target)
    assert [(c.size, c.limit) for c in made.concurrency] == [(size, limit)]
    assert {s.slot.limit if s.slot else 1 for s in drains(made)[1:]} == {limit}


def test_pool_limit_overrides_the_general_limit() -> None:
    limits = LimitConfig(max_unavailable="50%", pools={"storage": PoolLimits(max_unavailable=1)})
    made = make_plan(workers(16, pools=("storage", "web")), limits)
    assert [(c.pool, c.limit) for c in made.concurrency] == [("storage", 1), ("web", 4)]


def test_control_plane_nodes_ignore_the_limits() -> None:
    state = cluster(control_plane_nodes=True, kubernetes="1.37.0", kubelet="1.36.0")
    made = make_plan(state, LimitConfig(max_unavailable="100%"))
    assert [bool(s.slot) for s in drains(made) if s.action.node.startswith("cp-")] == [False] * 3


def test_zone_of_an_interrupted_node_comes_first() -> None:
    state = edits.node(workers(6, "abc"), "worker-5", unschedulable=True, cordoned_by="pawl:r")
    assert [s.action.node[-1] for s in drains(make_plan(state))] == list("521436")


@pytest.mark.parametrize("upgraded", [0, 2], ids=["with-canary", "without-canary"])
def test_plan_size_is_linear_in_the_number_of_nodes(upgraded: int) -> None:
    def size(count: int) -> int:
        state = workers(count, "abc", pools=("db", "web"))
        for number in range(1, 2 * upgraded + 1):
            state = edits.node(state, f"worker-{number}", kubelet="1.37.0")
        return len(encode(make_plan(state, LimitConfig(max_unavailable="50%"))))

    assert size(240) < 4.4 * size(60)


def test_stored_plan_with_a_higher_limit_fails_verification() -> None:
    state = workers(8)
    stored, local = (make_plan(state, LimitConfig(max_unavailable=n)) for n in (4, 2))
    assert "differs in `staging`" in " ".join(differences(stored, local, state, ()))
    stored = replace(stored, steps=tuple(replace(s, staging=UNSET) for s in stored.steps))
    assert "differs in `slot`" in " ".join(differences(stored, local, state, ()))


def test_plan_explains_its_concurrency() -> None:
    group = NodeGroup("shop/db", frozenset({"worker-4", "worker-7"}), 1)
    text = overview.text(make_plan(workers(30, ("b", "", "a")), groups=(group,)))
    assert "up to 3 nodes at a time in pool default (max_unavailable: 10% of 30 nodes)" in text
    assert "one zone at a time: no zone, a, b" in text
    assert "these workloads need: shop/db" in text
    assert "1 node at a time in pool default" in overview.text(make_plan(workers(3)))


def test_replacement_needs_only_one_additional_machine_by_default() -> None:
    assert [c.limit for c in make_plan(workers(30), target=REPLACE).concurrency] == [1]


@pytest.mark.parametrize("target", [IN_PLACE, REPLACE], ids=["in-place", "replace"])
def test_plan_text_does_not_grow_with_the_number_of_nodes(target: Target) -> None:
    limits = LimitConfig(max_surge="10%")
    small, large = (make_plan(workers(n, "abc"), limits, target) for n in (30, 120))
    for text in (overview.text, render.text):
        assert len(text(large).splitlines()) == len(text(small).splitlines())


# -- predictions -----------------------------------------------------------------------------------


def rounds(made: Plan, seconds: float = 10.0) -> list[int]:
    """Return the number of drains that start together, if every drain takes the same time."""
    times = schedule(made.steps, durations={s.id: seconds for s in made.steps})
    starts = [times[s.id][0] for s in drains(made)]
    return [starts.count(start) for start in sorted(set(starts))]


@pytest.mark.parametrize("target", [IN_PLACE, REPLACE], ids=["in-place", "replace"])
def test_prediction_follows_the_ramp_up(target: Target) -> None:
    made = make_plan(workers(22), LimitConfig(max_unavailable=6, max_surge=6), target)
    assert rounds(made) == [1, 1, 2, 4, 6, 6, 2]


def test_prediction_follows_the_zones() -> None:
    made = make_plan(workers(12, "ab"), LimitConfig(max_unavailable=6))
    assert rounds(made) == [1, 1, 2, 2, 1, 5]


def test_prediction_follows_the_limits_of_workloads() -> None:
    state = workers(6)
    group = NodeGroup("shop/db", frozenset(n.name for n in state.nodes), 1)
    assert rounds(make_plan(state, LimitConfig(max_unavailable=4), groups=(group,))) == [1] * 6


def test_remaining_time_does_not_repeat_the_ramp_up() -> None:
    made = make_plan(workers(12), LimitConfig(max_unavailable=4))
    last = drains(made)[-4:]
    done = {s.id for s in made.steps} - {s.id for s in last}
    assert wall_seconds(made.steps, done) == last[0].seconds


# -- decisions -------------------------------------------------------------------------------------


class Rollout:
    """A run of nine workers with a limit of 3, in which workers 1 to 4 have been upgraded."""

    def __init__(self, groups: tuple[NodeGroup, ...] = ()) -> None:
        self.state = workers(9)
        self.plan = make_plan(self.state, LimitConfig(max_unavailable=3), groups=groups)
        self.steps: dict[str, StepState] = {}
        self.checks: MetricCheckState | None = None
        for step in self.plan.steps:
            if step.action.node == "worker-5":
                break
            self.complete(step)

    def step(self, number: int) -> Step:
        return self.plan.step(f"nodes/1.37.0/upgrade/worker-{number}")

    def complete(self, step: Step) -> None:
        number = sum(s.done for s in self.steps.values()) + 1
        self.steps[step.id] = StepState(
            id=step.id, attempts=1, done=True, ended_at=0.0, number=number
        )
        self.state = step.action.after(self.state)

    def start(self, *numbers: int, running: bool = True, failures: int = 0) -> None:
        for step in map(self.step, numbers):
            self.steps[step.id] = StepState(
                id=step.id, attempts=1, running=running, failures=failures, failed_at=0.0
            )

    def decision(self) -> Decision:
        view = RunState(steps=dict(self.steps), metric_checks=self.checks)
        return decide(self.plan, view, self.state, 1.0, POLICY)

    def next_node(self) -> str | None:
        decision = self.decision()
        return decision.step.action.node if isinstance(decision, Start) else None


def test_next_node_starts_when_any_slot_is_free() -> None:
    run = Rollout()
    run.start(5, 6, 7)
    assert run.next_node() is None
    run.complete(run.step(6))
    assert run.next_node() == "worker-8"


def test_node_is_skipped_while_its_workload_is_at_its_limit() -> None:
    run = Rollout((NodeGroup("shop/db", frozenset({"worker-5", "worker-6"}), 1),))
    run.start(5)
    assert run.next_node() == "worker-7"
    run.complete(run.step(5))
    assert run.next_node() == "worker-6"


@pytest.mark.parametrize(("failures", "expected"), [(1, Wait), (MAX_ATTEMPTS, Halt)])
def test_no_node_starts_while_another_has_failed(failures: int, expected: type) -> None:
    run = Rollout()
    run.start(5, running=False, failures=failures)
    assert isinstance(run.decision(), expected)


def test_interrupted_nodes_that_are_not_ready_do_not_block_each_other() -> None:
    run = Rollout()
    run.start(5, 6, running=False)
    for number in (5, 6):
        run.state = run.step(number).action.during(run.state)
    assert run.next_node() == "worker-5"


def test_slot_is_reused_only_after_the_metric_checks_cover_its_previous_node() -> None:
    run = Rollout()
    run.checks = MetricCheckState(blocking=True, verdict="pass", ends=len(run.steps))
    run.start(5, 6)
    run.complete(run.step(5))
    assert run.next_node() == "worker-7", "one slot was free before worker-5 completed"
    run.start(7)
    assert run.next_node() is None
    run.checks = replace(run.checks, ends=run.checks.ends + 1)
    assert run.next_node() == "worker-8"
    run.checks = replace(run.checks, verdict="inconclusive")
    assert run.next_node() is None


@pytest.mark.parametrize(
    "limit", [{"ratio": 0.0}, {"minimum": 39}, {"cpu": 20_000, "replicas": 60}]
)
@virtual
async def test_estimate_includes_the_limits_that_concurrent_drains_share(
    limit: dict[str, float],
) -> None:
    def seconds(
        ratio: float = 1.0, minimum: float = 1, cpu: float = 1, replicas: float = 40
    ) -> float:
        web = Deployment("shop", "web", int(replicas), int(minimum), starts=10.0)
        facts, state = workload_facts(zoned_cluster(20, [""], POLICY, [web]).world), workers(20)
        facts = replace(
            facts, pods=tuple(replace(p, shape=PodShape(cpu=int(cpu))) for p in facts.pods)
        )
        pace = Pace(max_starts_ratio=ratio)
        moves = forecast_drains(facts, state, IN_PLACE, pace=pace, eviction_timeout=900.0)
        shared = DrainForecast(drain_intervals=moves.drain_intervals, spare_nodes=moves.spare_nodes)
        policy = replace(POLICY, limits=LimitConfig(max_unavailable=10))
        made = plan(
            state, IN_PLACE, config(state, policy=policy), evidence=PlanEvidence(moves=shared)
        )
        return wall_seconds(step for step in made.steps if step.slot)

    assert seconds(**limit) > 1.3 * seconds()
