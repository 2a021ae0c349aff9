"""A planned restart excuses only the symptoms that it can cause, and only for a limited time."""

from math import inf
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.drain.state.invariants import DrainInvariants
from pawl.core.model.actions import RepairComponent, Soak, UpgradeNode
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState, StepState
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import MetricChecksPolicy
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import Upserted, WatchedNode
from pawl.core.verify.analysis.checks import LAG_STEPS, MAX_LOOKBACK_SECONDS, MetricCheck
from pawl.core.verify.analysis.series import Line, MetricComparison
from pawl.core.verify.checks.collector import ComparisonScope, MetricsCollector
from pawl.core.verify.checks.monitor import (
    MetricCheckMonitor,
    alert_grace_deadlines,
    planned_restarts,
)
from support.cluster_states import cluster
from support.sample_plan import PLAN, STATE
from support.sim.harness import virtual

ADDRESS = {host.name: host.address for host in STATE.hosts}


def restart(name: str, host: str) -> Step:
    action = RepairComponent(host=host, component="kubelet", source="1.36.0", target="1.36.0")
    return Step(id=name, phase="nodes", action=action)


STEPS = (
    restart("outage", "cp-1"),
    restart("worker", "worker-1"),
    restart("again", "worker-1"),
    restart("later", "worker-2"),
    Step(id="soak", phase="nodes", action=Soak(scope="test", seconds=1)),
)
ANNOUNCED = replace(PLAN, steps=STEPS, api_downtime={"outage": 20.0, "soak": 1.0})


def progress(**periods: tuple[float, float | None]) -> RunState:
    steps = {
        name: StepState(id=name, first_started_at=start, ended_at=end, done=end is not None)
        for name, (start, end) in periods.items()
    }
    return RunState(steps=steps, started_at=1.0)


def test_only_an_announced_api_outage_excuses_the_whole_cluster() -> None:
    run = progress(outage=(10, 20), worker=(30, 40), again=(50, None), soak=(60, 70))
    api_outages, restarts = planned_restarts(ANNOUNCED, run, STATE)
    assert api_outages == [(10, 20)]
    assert restarts == {
        **{name: [(10, 20)] for name in ("cp-1", ADDRESS["cp-1"])},
        **{name: [(30, 40), (50, inf)] for name in ("worker-1", ADDRESS["worker-1"])},
    }


def test_step_that_is_repeated_has_no_end_yet() -> None:
    repeated = StepState(id="outage", first_started_at=10, ended_at=20, done=False)
    assert planned_restarts(ANNOUNCED, RunState(steps={"outage": repeated}), STATE)[0] == [
        (10, inf)
    ]


def scope_at(
    now: float, run: RunState, *active: str, plan: Plan = ANNOUNCED, state: ClusterState = STATE
) -> ComparisonScope:
    clock: Any = SimpleNamespace(now=lambda: now)
    journal: Any = SimpleNamespace(view=lambda: run)
    unused: Any = None
    monitor = MetricCheckMonitor(
        unused, plan, journal, clock, MetricChecksPolicy(), lambda: state, lambda: frozenset(active)
    )
    return monitor._scope(run)


def test_metrics_count_from_the_first_upgraded_node_or_else_from_the_start_of_the_run() -> None:
    first = next(step.id for step in PLAN.steps if isinstance(step.action, UpgradeNode))
    upgraded, run = cluster(kubelet="1.37.0"), progress(**{first: (10, 20)})
    for state, so_far, expected in (
        (upgraded, run, (20, 1)),
        (STATE, run, (1, 1)),
        (upgraded, progress(), (1, 1)),
        (STATE, RunState(), (100, 100)),
    ):
        scope = scope_at(100, so_far, plan=PLAN, state=state)
        assert (scope.since, scope.begun) == expected


def test_alerts_about_a_host_are_expected_until_five_minutes_after_its_last_step() -> None:
    run = progress(worker=(30, 60), again=(10, 20))
    expected = scope_at(100, run, "cp-1").alerts_expected_until
    assert (expected["worker-1"], expected["cp-1"], "worker-2" in expected) == (360, inf, False)
    last_query = 360 + MAX_LOOKBACK_SECONDS
    assert "worker-1" in scope_at(last_query - 1, run).alerts_expected_until
    assert scope_at(last_query, run).alerts_expected_until == {}


def test_host_with_two_names_has_the_later_deadline() -> None:
    state = replace(STATE, nodes=(replace(STATE.nodes[0], name="node-1"),))
    for until in ({"worker-1": 1.0, "node-1": 2.0}, {"node-1": 2.0, "worker-1": 1.0}):
        assert alert_grace_deadlines(state, until)["worker-1"] == 2.0


TIMES = (99.0, 100.0, 379.0, 380.0)


def violations(
    by: Any,
    group: str,
    node: str,
    now: float = 1000,
    times: tuple[float, ...] = TIMES,
    values: tuple[float, ...] = (),
    **periods: Any,
) -> MetricComparison:
    """Return what remains of a series that violates its limit, with a grace period of 180 s."""
    check = MetricCheck(name="errors", kind="limit", by=by, query="errors", limit=1)
    line = Line(subject=node, at=times, values=values or (2.0,) * len(times))
    config = MetricsConfig(url="http://sim", step=15, rate_window=60, warm_up=120)
    server: Any = None
    collector = MetricsCollector(server, config, [check])
    scope = ComparisonScope(new=frozenset(), old=frozenset(), since=0, begun=0, now=now, **periods)
    other = Line(subject="worker-3", at=(now,), values=(0.0,))
    comparison = MetricComparison(
        check=check, group=group, treatment=(line, other), control=(line,)
    )
    return collector._without_planned_restarts(comparison, scope)


@pytest.mark.parametrize(
    ("by", "group", "node", "is_excused"),
    [
        ("pod", "shop/DaemonSet/agent", "worker-1", True),
        ("pod", "shop/DaemonSet/agent", "worker-2", False),
        ("pod", "shop/Deployment/web", "worker-1", False),
        ("node", "nodes", "worker-1", False),
    ],
)
def test_restart_of_a_host_excuses_only_the_pods_that_stay_on_it(
    by: str, group: str, node: str, is_excused: bool
) -> None:
    found = violations(by, group, node, restarts={"worker-1": [(100, 200)]})
    assert found.treatment[0].at == found.control[0].at == ((99, 380) if is_excused else TIMES)
    assert violations(by, group, node, api_outages=[(100, 200)]).treatment[0].at == (99, 380)


def test_check_is_recovering_only_while_its_latest_sample_is_excused() -> None:
    def is_recovering(now: float, **options: Any) -> bool:
        options = {"api_outages": [(100, 200)], "times": (100.0, 300.0)} | options
        return violations("node", "nodes", "worker-1", now, **options).is_recovering

    latest = 300 + LAG_STEPS * 15
    assert is_recovering(latest)
    assert not is_recovering(latest + 1)
    assert not is_recovering(latest, api_outages=[])
    assert not is_recovering(latest, values=(2.0, 0.0))


def test_sample_within_the_limit_is_kept_during_an_outage() -> None:
    found = violations("node", "nodes", "worker-1", values=(0, 0, 2, 0), api_outages=[(100, 200)])
    assert found.treatment[0].at == (99, 100, 380)


@pytest.mark.parametrize(
    ("delay", "fields", "pauses"),
    [
        (2.5, {}, True),
        (2.0, {}, False),
        (2.5, {"node": "other"}, False),
        (2.5, {"tolerates_cordon": True}, False),
        (2.5, {"workload": "shop/Deployment/pinned"}, False),
        (2.5, {"mirror": True}, False),
    ],
)
@virtual
async def test_pod_may_appear_on_a_node_only_just_after_its_cordon(
    delay: float, fields: dict[str, Any], pauses: bool
) -> None:
    reasons: list[str] = []
    cache: Any = SimpleNamespace(add_listener=lambda _: None, incomplete_reason="not listed")
    pod = replace(Pod(namespace="shop", name="web", uid="1", node="worker-1"), **fields)
    await anyio.sleep(10)
    async with anyio.create_task_group() as group:
        invariants = DrainInvariants(
            cache,
            group,
            busy_nodes=frozenset,
            leaving_nodes=set,
            skipped_nodes=set,
            pause=reasons.append,
            recovery_seconds=60,
        )
        invariants.pinned.add("shop/Deployment/pinned")
        invariants.apply(
            Upserted(what="nodes", item=WatchedNode(name="worker-1", unschedulable=True))
        )
        await anyio.sleep(delay)
        for event in (replace(pod, node=""), pod, pod):
            invariants.apply(Upserted(what="pods", item=event))
    assert len(reasons) == pauses
