"""Clients move only after their dependencies have stayed Ready for the settle time."""

from __future__ import annotations

from harness import drive, plan_with_drain_forecast, virtual
from msgspec.structs import replace
from test_faults import QUICK, nodes_only, quick

from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import LimitConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import POD_START, Deployment


def running(*deployments: Deployment, pace: Pace, limits: LimitConfig | None = None) -> SimCluster:
    cluster = quick()
    policy = replace(QUICK, pace=pace, limits=limits or LimitConfig())
    cluster.config = replace(cluster.config, policy=policy)
    pods = cluster.world.pods
    pods.deployments[:] = deployments
    pods.pods.clear()
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    cluster.world.violations.clear()
    return cluster


async def roll(cluster: SimCluster, strategy: str) -> None:
    target = replace(nodes_only(cluster), node_strategy=strategy)
    plan = plan_with_drain_forecast(cluster, target)
    ended = await drive(cluster, plan)
    assert ended.outcome == "done", ended.why


@virtual
async def test_a_provider_settles_however_many_tiers_are_between() -> None:
    """`last` stands two tiers behind `first`, and nothing of the tier between that is on the node
    is its provider."""
    cluster = running(
        Deployment(namespace="shop", name="zero", replicas=1),
        Deployment(namespace="shop", name="first", replicas=1),
        Deployment(namespace="shop", name="mid", replicas=1, after="zero"),
        Deployment(namespace="shop", name="other", replicas=1, after="zero"),
        Deployment(namespace="shop", name="last", replicas=1, after="first,mid"),
        pace=Pace(settle=10.0, handover=0.0),
    )
    pods = cluster.world.pods
    here = ("first", "other", "last")
    for pod in pods.pods.values():
        pod.node = "worker-1" if pod.name.startswith(here) else "worker-2"
    await roll(cluster, "replace")
    released = {
        pods.names[c.target].rpartition("-")[0]: c.at
        for c in reversed(cluster.world.changes)
        if c.verb == "release"
    }
    assert released["first"] <= released["other"] < released["first"] + 10
    assert released["last"] >= released["first"] + POD_START + 10


@virtual
async def test_a_provider_settles_while_others_of_its_tier_still_leave() -> None:
    cluster = running(
        Deployment(namespace="shop", name="data", replicas=1, starts=1.0),
        Deployment(namespace="shop", name="slow", replicas=1, starts=8.0),
        Deployment(namespace="shop", name="user", replicas=1, after="data"),
        pace=Pace(settle=10.0, handover=0.0),
    )
    pods = cluster.world.pods
    for pod in pods.pods.values():
        pod.node = "worker-1"
    await roll(cluster, "replace")
    released = {
        pods.names[c.target].rpartition("-")[0]: c.at
        for c in reversed(cluster.world.changes)
        if c.verb == "release"
    }
    assert 11 <= released["user"] - released["data"] < 14
