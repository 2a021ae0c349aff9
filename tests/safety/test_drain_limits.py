"""The limits on unavailable pods, and on the nodes that are upgraded at the same time."""

from collections.abc import Collection
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.decision.rollout import RolloutProgress, admit_staging
from pawl.core.drain.execution import unavailable_pods
from pawl.core.drain.execution.drain_order import WorkloadDrain
from pawl.core.drain.planning.throttle import PodStart
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import StageBinaries, UpgradeNode
from pawl.core.model.events import Quarantined
from pawl.core.model.plan import Step
from pawl.core.model.rollout import Slot, StagingLimit
from pawl.core.model.run_state import NODE_BOUND
from pawl.core.ports.kube import ReplicaStatus
from pawl.core.ports.pod import Pod
from support.sim.harness import virtual
from support.sim.step_context import returning, step_context, use

WORKLOAD = "n/Deployment/a"
POD = Pod(namespace="n", name="a", uid="0", node="w1", owner="ReplicaSet/a", workload=WORKLOAD)


def status(ready: int, desired: int = 6, **fields: Any) -> ReplicaStatus:
    return ReplicaStatus(ready_uids=frozenset(map(str, range(ready))), desired=desired, **fields)


def prepare(
    ctx: Context,
    evicting: int = 0,
    busy: Collection[str] = ("w1",),
    missing_on: str = "",
    tolerated: int | None = None,
    service: str | None = None,
    is_node_bound: bool = False,
    has_quarantined: bool = False,
    may_go_down: bool = False,
) -> None:
    """Describe the run's other drains, and the verdicts of the application monitor."""
    for uid in range(1, evicting + 1):
        ctx.drains.throttle.begin(str(uid), PodStart(workload=WORKLOAD, since=0))
    vars(ctx.drains)["busy_nodes"] = lambda: frozenset(busy)
    if missing_on:
        ctx.drains.missing_pods[WORKLOAD] = missing_on
    if is_node_bound:
        unavailable_pods.record_node_bound(ctx, WORKLOAD, 6)
    if has_quarantined:
        ctx.record(Quarantined(step="", node="w9", why=".", **ctx.stamp()))
    vars(ctx)["applications"] = SimpleNamespace(
        tolerated_ready=lambda _: tolerated,
        local_service_needing=lambda *_: service,
        may_go_down=lambda _: may_go_down,
    )


PENDING = status(4, pending="no node fits")
TWO_NODES = ("w1", "w2")


@pytest.mark.parametrize(
    ("replicas", "run", "is_at_limit"),
    [
        (status(6), {}, False),
        (status(5), {}, False),
        (status(4), {}, True),
        (status(6), {"evicting": 1}, False),
        (status(6), {"evicting": 2}, True),
        (status(1, 1), {}, False),
        (status(1, 2), {}, True),
        (status(2, 3), {}, False),
        (status(6), {"missing_on": "w2", "busy": TWO_NODES}, True),
        (status(6), {"missing_on": "w1", "busy": TWO_NODES}, False),
        (status(6), {"missing_on": "w2"}, False),
        (status(4), {"tolerated": 4}, False),
        (status(2), {"tolerated": 4}, True),
        (status(6), {"tolerated": 0, "evicting": 2}, True),
        (PENDING, {}, False),
        (PENDING, {"evicting": 1}, False),
        (PENDING, {"evicting": 2}, True),
        (replace(PENDING, starting=("a", "b")), {}, True),
        (PENDING, {"busy": TWO_NODES}, True),
        (PENDING, {"has_quarantined": True}, True),
        (PENDING, {"busy": TWO_NODES, "is_node_bound": True}, False),
    ],
)
@virtual
async def test_evictions_in_flight_and_unready_pods_count_toward_the_limit(
    replicas: ReplicaStatus, run: dict[str, Any], is_at_limit: bool
) -> None:
    settings = WorkloadDrain(workload=WORKLOAD, tier=0, method="evict", max_concurrent=2)
    async with step_context() as ctx:
        prepare(ctx, **run)
        assert unavailable_pods.is_at_limit(ctx, POD, settings, replicas) is is_at_limit


@virtual
async def test_only_the_pending_pods_of_a_replica_set_can_be_a_scale_up() -> None:
    settings = WorkloadDrain(workload=WORKLOAD, tier=0, method="evict", max_concurrent=2)
    async with step_context() as ctx:
        prepare(ctx)
        pod = replace(POD, owner="StatefulSet/a")
        assert unavailable_pods.is_at_limit(ctx, pod, settings, PENDING)
        assert not unavailable_pods.is_at_limit(ctx, pod, replace(settings, ready=4), PENDING)


@pytest.mark.parametrize(
    ("ready", "run", "expected"),
    [
        (2, {}, None),
        (1, {}, f"the last Ready pod of {WORKLOAD}"),
        (2, {"evicting": 1}, f"the last Ready pod of {WORKLOAD}"),
        (2, {"service": "n/Service/a"}, "the load balancer of n/Service/a"),
    ],
)
@virtual
async def test_last_pod_is_recognized(
    ready: int, run: dict[str, Any], expected: str | None
) -> None:
    async with step_context() as ctx:
        prepare(ctx, **run)
        found = unavailable_pods.describe_last_pod(ctx, POD, status(ready))
        assert found is None if expected is None else expected in str(found)


@pytest.mark.parametrize(
    ("kind", "replicas", "is_short"),
    [
        ("Deployment", status(3), False),
        ("Deployment", status(2), True),
        ("Deployment", status(2, 2, has_scale=False), False),
        ("Cluster", status(2, 2), False),
        ("Cluster", status(2, 2, has_scale=False), True),
        ("Cluster", status(0, 0, has_scale=False), False),
    ],
)
def test_scale_down_counts_only_if_it_is_known(
    kind: str, replicas: ReplicaStatus, is_short: bool
) -> None:
    assert unavailable_pods.is_short(f"n/{kind}/a", replicas, 3) is is_short


@pytest.mark.parametrize(
    ("ready", "may_go_down", "pauses"),
    [((5, 5, 5, 6), False, False), ((5,), False, True), ((5,), True, False)],
)
@virtual
async def test_run_pauses_if_the_pods_of_an_uncordoned_node_do_not_return(
    ready: tuple[int, ...], may_go_down: bool, pauses: bool
) -> None:
    async with step_context() as ctx:
        prepare(ctx, is_node_bound=True, may_go_down=may_go_down)
        unavailable_pods.record_node_bound(ctx, WORKLOAD, 5)
        assert ctx.milestone(NODE_BOUND + WORKLOAD) == "6"
        config = ctx.ports.config
        policy = replace(config.policy, timeouts=replace(config.policy.timeouts, eviction=1))
        kube = SimpleNamespace(replica_status=returning(*map(status, ready)))
        use(ctx, kube=kube, config=replace(config, policy=policy))
        await unavailable_pods.wait_for_node_bound_pods(ctx, "w1")
        assert ("has not recovered on w1" in ctx.view().paused) is pauses
        if pauses:
            with pytest.raises(Interrupted):
                await unavailable_pods.wait_for_node_bound_pods(ctx, "w1")


def node_step(name: str, rollout: str = "pool", **workloads: int) -> Step:
    action = UpgradeNode(node=name, source="1.36.0", target="1.37.0")
    slot = Slot(rollout=rollout, node=name, limit=3, workloads=workloads)
    return Step(id=name, phase="nodes", action=action, slot=slot)


def progress(steps: list[Step], attempted: str = "", started: str = "") -> RolloutProgress:
    """Return a rollout whose `steps` are ready. Each letter of the other arguments is a node that
    has attempted its step, or has completed an earlier one."""
    completion: Any = SimpleNamespace(
        last_in_slot={"pool": {name: SimpleNamespace(number=1) for name in started}},
        ready={step.id for step in steps},
        attempted=set(attempted),
        in_order=lambda ids: [step for step in steps if step.id in ids],
    )
    return RolloutProgress("pool", completion)


@pytest.mark.parametrize(
    ("running", "completed", "admitted", "limit"),
    [
        ("", "", "d", ""),
        ("a", "", "", "the ramp-up allows 1 node at once"),
        ("a", "x", "d", ""),
        ("ab", "x", "", "the ramp-up allows 2 nodes at once"),
        ("ab", "xyz", "d", ""),
        ("abc", "xyz", "", "`policy.limits` allows 3 nodes at once"),
    ],
)
def test_nodes_start_within_the_ramp_up_and_the_limit(
    running: str, completed: str, admitted: str, limit: str
) -> None:
    steps = [*map(node_step, "abcde"), node_step("f", "other pool")]
    rollout = progress(steps, running + "f", completed)
    assert "".join(step.id for step in rollout.admit(steps[3:5])) == admitted
    assert rollout.limit == limit


def test_node_with_a_higher_limit_does_not_overtake_one_that_waits() -> None:
    a, b, c = map(node_step, "abc")
    assert b.slot
    b = replace(b, slot=replace(b.slot, limit=1))
    assert progress([a, b, c], "a", "xyz").admit([b, c]) == []


def test_node_in_progress_comes_first_and_a_workload_limits_its_nodes() -> None:
    a, b, c = node_step("a", web=1), node_step("b", web=1), node_step("c", web=2)
    other = Step(id="other", phase="nodes", action=a.action)
    rollout = progress([a, b, c, other], started="axy")
    assert len(rollout.completions) == 2
    assert rollout.admit([b, a]) == [a]
    assert rollout.admit([b, other]) == [other]
    assert rollout.admit([b, c]) == [c]
    assert rollout.admit([b]) == []
    assert rollout.limit == "web can spare 1 node at once"


def test_staging_follows_the_limit_of_its_hosts() -> None:
    action = StageBinaries(host="a", component="kubelet", version="1.37.0")
    a, b = (
        Step(id=pool, phase="nodes", action=action, staging=StagingLimit(hosts=pool, limit=2))
        for pool in "ab"
    )
    other = node_step("c")
    assert admit_staging([a, b], [a, b]) == ([a, b], "")
    assert admit_staging([a, b, other], [a, a, other]) == ([b, other], "")
    assert admit_staging([a], [a, a]) == ([], "pawl stages 2 releases at once on a")
