"""Tests of the ways to unblock a drain: rolling restarts and AlwaysAllow.

Each method must move every pod, cause no unannounced loss of availability, and be reverted, even if
the process crashes at any point.
"""

from collections import Counter

import pytest

from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.engine.effects import Effect
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.events import Aborted
from pawl.core.model.facts import markers
from pawl.core.model.findings import Severity
from pawl.core.model.plan import Target
from pawl.core.model.planned_change import PlannedChange
from pawl.core.ports.pod import Pod
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.kubernetes.workloads import workload_facts
from support.groups import replacing
from support.sim.clusters import fast_cluster, prepare_node_upgrade
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    plan_with_drain_forecast,
    run_plan,
    virtual,
)

WEB = "shop/Deployment/web"


def with_strict_pdb(**fields: object) -> SimCluster:
    """Return a cluster with one Deployment of three pods and a PDB that requires all three."""
    cluster = fast_cluster()
    pods = cluster.world.pods
    web = {"namespace": "shop", "name": "web", "replicas": 3, "minimum": 3, **fields}
    pods.deployments[:] = [Deployment(**web)]  # type: ignore[arg-type]
    pods.pods.clear()
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    cluster.world.violations.clear()
    return cluster


def assert_reverted(cluster: SimCluster) -> None:
    """Assert that no temporary change, label or cordon remains and that all pods are serving."""
    pods = cluster.world.pods
    for d in pods.deployments:
        assert (d.temporary_changes, d.always_allow) == ({}, False)
        assert pods.serving(d) == d.replicas == 3
    assert not [n for n in cluster.state().nodes if n.unschedulable or markers.has_upgrade_taint(n)]


def change_count(cluster: SimCluster, verb: str) -> int:
    return sum(c.verb == verb for c in cluster.world.changes)


METHODS: dict[str, tuple[dict[str, object], str]] = {
    "strict": ({}, "restart"),
    "two budgets": ({"budgets": 2, "minimum": 2}, "restart"),
}


@pytest.mark.parametrize("way", METHODS)
@virtual
async def test_blocked_workload_moves_without_losing_availability(way: str) -> None:
    fields, verb = METHODS[way]
    cluster = with_strict_pdb(**fields)
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert change_count(cluster, verb) > 0
    assert cluster.world.violations == []
    assert cluster.world.pods.lowest["web"] == 3
    assert_reverted(cluster)


@virtual
async def test_strict_pdb_without_max_surge_blocks_the_plan() -> None:
    cluster = with_strict_pdb(stiff=True)
    with pytest.raises(Refused) as refused:
        plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    (reason,) = [r for r in refused.value.reasons if r.startswith("PAWL-W101")]
    assert "requires 3 of 3 pods" in reason
    for way in ("Set maxUnavailable: 1", "run more replicas", "delete it"):
        assert way in reason


def with_unhealthy_pods() -> SimCluster:
    """Return a cluster in which no pod is Ready, so that the PDB allows no eviction."""
    cluster = with_strict_pdb(minimum=1, surges=False)
    for pod in cluster.world.pods.pods.values():
        pod.ready_at = float("inf")
    return cluster


@virtual
async def test_unhealthy_pods_are_evicted_and_the_pdb_is_restored() -> None:
    cluster = with_unhealthy_pods()
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    assert plan.temporary_changes == (PlannedChange(kind="always-allow", workload=WEB),)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert (
        change_count(cluster, "allow-unhealthy") == change_count(cluster, "revert-always-allow") > 0
    )
    assert_reverted(cluster)


@pytest.mark.parametrize(
    ("source", "target", "refused"),
    [("1.25.0", "1.26.0", True), ("1.24.0", "1.27.0", True), ("1.25.0", "1.27.0", False)],
)
@virtual
async def test_unhealthy_pods_block_a_drain_before_the_eviction_policy_exists(
    source: str, target: str, refused: bool
) -> None:
    cluster = SimCluster(kubernetes=source)
    cluster.world.pods = with_unhealthy_pods().world.pods
    forecast = forecast_drains(
        workload_facts(cluster.world),
        cluster.state(),
        Target(kubernetes=target),
        eviction_timeout=60.0,
    )
    (obstacle,) = (o for o in forecast.obstacles if o.code == "PAWL-W103")
    assert (obstacle.severity is Severity.BLOCKER) is refused


@virtual
async def test_temporary_change_is_not_made_unless_it_was_planned() -> None:
    """The PDB is tightened after preflight. The run pauses, reports why, and changes nothing."""
    cluster = with_strict_pdb(minimum=1)
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    assert plan.temporary_changes == ()

    def tighten_pdb(world: object) -> None:
        web = cluster.world.pods.deployments[0]
        web.minimum, web.stiff = 3, True

    cluster.world.on("after", "stage", "worker-1/kubelet 1.37.0", tighten_pdb)
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "needs 3 healthy pods and has 3 currently" in result.why
    assert change_count(cluster, "restart") == 0
    assert_reverted(cluster)


@virtual
async def test_temporary_change_is_reverted_after_an_api_error() -> None:
    """The drain restarts and recomputes the changes that it needs."""
    cluster = with_unhealthy_pods()
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    session = cluster.session()
    pods_on, lost = session.kube.pods_on, []

    async def fail_twice(node: str) -> tuple[Pod, ...]:
        if len(lost) < 2 and any(
            d.temporary_changes or d.always_allow for d in cluster.world.pods.deployments
        ):
            lost.append(node)
            raise Unreachable("the API does not answer.")
        return await pods_on(node)

    session.kube.pods_on = fail_twice  # type: ignore[method-assign]
    result = await run_plan(cluster, plan, session=session)
    assert result.outcome == "done", result.why
    assert len(lost) == 2
    assert_reverted(cluster)


def remove_marker(what: str, cluster: SimCluster) -> None:
    """Remove pawl's marker from the Deployment without changing its spec."""
    cluster.world.pods.deployments[0].temporary_changes.pop(what, None)


@virtual
async def test_missing_marker_fails_the_run_with_manual_instructions() -> None:
    what, verb = "always-allow", "allow-unhealthy"
    cluster = with_unhealthy_pods()
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    cluster.world.on("after", verb, "web", lambda world: remove_marker(what, cluster))
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "cannot revert its temporary change to shop/" in result.why
    assert f"marker (pawl.dev/temporary-change: {what})" in result.why
    assert "restore its unhealthyPodEvictionPolicy" in result.why
    assert "then run `pawl run`." in result.why
    assert (change_count(cluster, verb), change_count(cluster, "evict")) == (1, 0)


@virtual
async def test_change_that_cannot_be_reverted_pauses_the_run() -> None:
    """The unhealthy pods are evicted, but the record of the original policy is lost."""
    cluster = with_unhealthy_pods()
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    for pod in cluster.world.pods.pods.values():
        what = f"{pod.namespace}/{pod.name}"
        cluster.world.on(
            "after", "evict", what, lambda world: remove_marker("always-allow", cluster)
        )
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "restore its unhealthyPodEvictionPolicy" in result.why


@pytest.mark.parametrize("way", METHODS)
def test_crash_around_every_effect_leaves_no_temporary_change(way: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = with_strict_pdb(**METHODS[way][0])
        plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
        before = set(cluster.world.pods.names)
        hook, crashes = CrashAtEachEffect(), 0
        while True:
            try:
                result = await run_plan(cluster, plan, hook=hook, holder=f"process-{crashes}")
                break
            except Crash:
                crashes += 1
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert crashes > 10
        assert cluster.world.pods.lowest["web"] == 3
        removals = Counter(
            c.identity for c in cluster.world.changes if c.verb in ("evict", "delete")
        )
        assert not [k for k, n in removals.items() if n > 1]
        assert change_count(cluster, "restart") <= 3, "one per node"
        assert len(set(cluster.world.pods.names) - before) == 3 * change_count(cluster, "restart")
        assert_reverted(cluster)

    scenario()


@pytest.mark.parametrize("how", ["in-place", "replace"])
def test_crash_around_every_effect_leaves_no_pdb_relaxed(how: str) -> None:
    """AlwaysAllow evicts the unhealthy pods. With node replacement, each one restarts once."""

    @virtual
    async def scenario() -> None:
        cluster = with_unhealthy_pods()
        target = replacing(prepare_node_upgrade(cluster), method=how)
        plan = plan_with_drain_forecast(cluster, target)
        assert plan.temporary_changes == (PlannedChange(kind="always-allow", workload=WEB),)
        before = set(cluster.world.pods.names)
        hook, crashes = CrashAtEachEffect(), 0
        while True:
            try:
                result = await run_plan(cluster, plan, hook=hook, holder=f"process-{crashes}")
                break
            except Crash:
                crashes += 1
        assert result.outcome == "done", result.why
        assert set(cluster.world.violations) <= {"shop/web has 0 pods ready, its PDB needs 1"}
        crashed_effects = {effect.name for _, effect in hook.cut if isinstance(effect, Effect)}
        assert {"always-allow", "evict", "revert-always-allow"} <= crashed_effects
        evicted = Counter(c.target for c in cluster.world.changes if c.verb == "evict")
        assert not [uid for uid, n in evicted.items() if n > 1]
        if how == "replace":
            assert len(set(cluster.world.pods.names) - before) == len(evicted) == 3
        relaxed = change_count(cluster, "allow-unhealthy")
        assert relaxed == change_count(cluster, "revert-always-allow") > 0
        assert_reverted(cluster)

    scenario()


class CrashAfter:
    def __init__(self, name: str) -> None:
        self.name = name

    async def before(self, effect: object) -> None:
        return

    async def after(self, effect: object) -> None:
        if effect.name == self.name:  # type: ignore[attr-defined]
            raise Crash


@virtual
async def test_abort_reverts_temporary_changes() -> None:
    cluster = with_unhealthy_pods()
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfter("always-allow"))
    assert cluster.world.pods.deployments[0].temporary_changes
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="changed our minds.", by="test"))
    result = await run_plan(cluster, plan, holder="aborting")
    assert result.outcome == "aborted"
    assert "was reverted" in result.why
    (web,) = cluster.world.pods.deployments
    assert (web.temporary_changes, web.always_allow) == ({}, False)
