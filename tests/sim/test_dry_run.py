"""Tests that a dry run performs the same steps as a real run, against a simulated cluster."""

from __future__ import annotations

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import PolicyConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.virtual import run_virtual
from support.sim.harness import drive, planned
from support.sim.outcomes import UNCOUNTED, changes


def test_dry_run_passes_points_of_no_return_without_approval() -> None:
    """No operator approves a dry run, so waiting for an approval would never end."""

    async def observed() -> tuple[Plan, ClusterState, SimCluster]:
        cluster = SimCluster(policy=PolicyConfig())
        return planned(cluster), cluster.state(), cluster

    plan, state, cluster = run_virtual(observed())
    assert {s.approval for s in plan.steps} == {"", "etcd-last-member", "control-plane-finalize"}
    ended, _, broken = simulate_run(plan, state, cluster.config)
    assert (ended.outcome, broken) == ("done", ()), ended.why


def test_dry_run_makes_the_same_changes_as_a_real_run() -> None:
    async def observed() -> tuple[Plan, ClusterState, SimCluster]:
        cluster = SimCluster()
        return planned(cluster), cluster.state(), cluster

    async def real() -> SimCluster:
        cluster = SimCluster(elections=None)  # a dry run has no leader elections
        assert (await drive(cluster, planned(cluster))).outcome == "done"
        return cluster

    plan, state, cluster = run_virtual(observed())
    ended, would, broken = simulate_run(plan, state, cluster.config)
    assert (ended.outcome, broken) == ("done", ()), ended.why
    kept = {c.identity for c in would if c.verb not in UNCOUNTED}
    assert kept == set(changes(run_virtual(real())))
    assert state.member("etcd-1").version == "3.5.33"  # type: ignore[union-attr]
