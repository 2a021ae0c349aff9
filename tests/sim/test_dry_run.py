"""Tests that a dry run performs the same steps as a real run, against a simulated cluster."""

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import PolicyConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.virtual import run_virtual
from support.sim.harness import build_plan, run_plan
from support.sim.outcomes import NONDETERMINISTIC_VERBS, count_changes


def test_dry_run_passes_points_of_no_return_without_approval() -> None:
    """No operator approves a dry run, so waiting for an approval would never end."""

    async def observe() -> tuple[Plan, ClusterState, SimCluster]:
        cluster = SimCluster(policy=PolicyConfig())
        return build_plan(cluster), cluster.state(), cluster

    plan, state, cluster = run_virtual(observe())
    assert {s.approval for s in plan.steps} == {"", "etcd-last-member", "control-plane-finalize"}
    result, _, violations = simulate_run(plan, state, cluster.config)
    assert (result.outcome, violations) == ("done", ()), result.why


def test_dry_run_makes_the_same_changes_as_a_real_run() -> None:
    async def observe() -> tuple[Plan, ClusterState, SimCluster]:
        cluster = SimCluster()
        return build_plan(cluster), cluster.state(), cluster

    async def real() -> SimCluster:
        cluster = SimCluster(elections=None)  # a dry run has no leader elections
        assert (await run_plan(cluster, build_plan(cluster))).outcome == "done"
        return cluster

    plan, state, cluster = run_virtual(observe())
    result, predicted, violations = simulate_run(plan, state, cluster.config)
    assert (result.outcome, violations) == ("done", ()), result.why
    assert state.budgets
    assert not {c.verb for c in predicted} & {"evict", "restart", "allow-unhealthy"}
    counted = {c.identity for c in predicted if c.verb not in NONDETERMINISTIC_VERBS}
    assert counted == set(count_changes(run_virtual(real())))
    assert state.member("etcd-1").version == "3.5.33"  # type: ignore[union-attr]
