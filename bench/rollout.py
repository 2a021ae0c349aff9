"""Measure the simulated duration of a node upgrade with default limits, relative to one at a time.

    python bench/rollout.py [--nodes 300] [--zones 3]

The real planner and engine upgrade the kubelet and kube-proxy of every worker in the simulator, in
virtual time. The durations include staging and the default soak. Every Deployment has a
PodDisruptionBudget (PDB) that allows one unavailable pod, and half of the Deployments cannot surge.
One new pod in 20 needs 60 s to start instead of 20 s.
The simulator checks every PDB after every change to the cluster.
"""

import argparse
import random
import sys
import time
from pathlib import Path
from typing import NamedTuple

import pawl.core.steps
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.engine.runner import Runner
from pawl.core.model.durations import format_duration
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.scheduling.predict import wall_seconds
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.kubernetes.workloads import workload_facts
from pawl.simulator.virtual import run_virtual

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))
from support.sim.checksums import plan_with_checksums
from support.sim.rollouts import nodes_in_progress, zoned_cluster

TARGET = Target(kubernetes="1.37.0", only=("nodes",))
PODS_PER_NODE, REPLICAS = 2, 10
POD_START_SECONDS, POD_STOP_SECONDS = 20.0, 5.0


class Result(NamedTuple):
    seconds: float
    predicted_seconds: float
    peak_nodes: int
    peak_zones: int
    violations: int


def create_cluster(
    nodes: int, zones: int, limits: LimitConfig, pods: int = PODS_PER_NODE
) -> SimCluster:
    """Return a cluster with Ready pods, whose control plane already runs the target version."""
    deployments = [
        Deployment(
            namespace=f"team-{number}",
            name=f"app-{number}",
            replicas=REPLICAS,
            minimum=REPLICAS - 1,
            surges=number % 2 == 0,
            starts=POD_START_SECONDS,
            pulls=2 * POD_START_SECONDS,
            ends=POD_STOP_SECONDS,
        )
        for number in range(nodes * pods // REPLICAS)
    ]
    policy = PolicyConfig(approvals=(), limits=limits)
    cluster = zoned_cluster(nodes, [f"zone-{i}" for i in range(zones)], policy, deployments)
    placed = list(cluster.world.pods.pods.values())
    for pod, node in zip(
        placed, random.Random(1).sample([p.node for p in placed], len(placed)), strict=True
    ):
        pod.node = node  # Otherwise, consecutive nodes would run the same workloads.
    for host in cluster.world.hosts.values():
        for component in host.units.keys() & CONTROL_PLANE:
            host.install(component, TARGET.kubernetes)
            host.units[component].version = TARGET.kubernetes
    return cluster


async def measure(nodes: int, zones: int, limits: LimitConfig, pods: int = PODS_PER_NODE) -> Result:
    """Upgrade all workers of a new cluster."""
    cluster = create_cluster(nodes, zones, limits, pods)
    world, state = cluster.world, cluster.state()
    timeout = cluster.config.policy.timeouts.eviction
    moves = forecast_drains(workload_facts(world), state, TARGET, eviction_timeout=timeout)
    plan = plan_with_checksums(state, TARGET, cluster.config, evidence=PlanEvidence(moves=moves))
    cluster.journal.save_plan(plan)
    runner = Runner(
        executor=pawl.core.steps,
        ports=cluster.session(),
        plan=plan,
        run="bench",
        holder="bench",
        known_dead=lambda _: True,
        lock=cluster.lock,
    )
    started_at = world.now
    result = await runner.run()
    if result.outcome != "done":
        raise SystemExit(result.why)
    active = [names for _, names in nodes_in_progress(plan, cluster.journal.entries)]
    peaks = max(map(len, active)), max(len({world.nodes[n].zone for n in a}) for a in active)
    return Result(result.at - started_at, wall_seconds(plan.steps), *peaks, len(world.violations))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=300)
    parser.add_argument("--zones", type=int, default=3)
    args = parser.parse_args()
    print(f"{args.nodes} nodes in {args.zones} zones\n")
    print("| Limits | Duration | Predicted | Nodes at once | Zones at once | Violations |")
    print("| --- | --- | --- | --- | --- | --- |")
    seconds = []
    for label, limits in (
        ("Default", LimitConfig()),
        ("One at a time", LimitConfig(max_unavailable=1)),
    ):
        r = run_virtual(measure(args.nodes, args.zones, limits))
        seconds.append(r.seconds)
        print(
            f"| {label} | {format_duration(r.seconds)} | {format_duration(r.predicted_seconds)} "
            f"| {r.peak_nodes} | {r.peak_zones} | {r.violations} |",
            flush=True,
        )
    print(f"\nDefault relative to one at a time: {seconds[0] / seconds[1]:.2f}×")
    print(f"{time.process_time():.0f} s of CPU")


if __name__ == "__main__":
    main()
