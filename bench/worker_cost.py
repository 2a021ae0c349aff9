"""Measure how the cost of upgrading one worker grows with the cluster, and check the estimate.

    python bench/worker_cost.py [--workers 50 400] [--estimate 100]

The real planner and engine upgrade the nodes of a simulated kubeadm cluster with three pods per
worker and the default soak. The CPU time includes the simulator, but no SSH or API client. The
counts are those of the requests to the observer, and assume that the watch of the nodes works.
The estimate is checked with the cluster of bench/rollout.py, with six pods per worker.
"""

import argparse
import random
import sys
import time
from pathlib import Path
from typing import Any

import pawl.core.steps
from pawl.core.engine.runner import Runner
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.ports.observer import ALL_PARTS, Sample
from pawl.simulator.cluster import SimCluster
from pawl.simulator.observer import SimObserver
from pawl.simulator.virtual import run_virtual

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import rollout

from support.sim.checksums import plan_with_checksums
from support.sim.clusters import prepare_node_upgrade


class CountingObserver(SimObserver):
    node_lists = host_reads = 0

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        self.node_lists += sample is None or sample.nodes is None
        self.host_reads += len(sample.hosts if sample else self._process.world.hosts)
        return await super().observe(known, sample)

    async def refresh(
        self, state: ClusterState, *hosts: str, parts: Any = ALL_PARTS, nodes: Any = None
    ) -> ClusterState:
        self.node_lists += "nodes" in parts and nodes is None
        self.host_reads += len(hosts)
        return await super().refresh(state, *hosts, parts=parts, nodes=nodes)


async def measure(workers: int) -> tuple[float, float, float]:
    """Return the CPU seconds, the Node lists and the host reads of one run, each per worker."""
    cluster = SimCluster(
        workers=workers, kubeadm=True, elections=None, policy=PolicyConfig(approvals=())
    )
    target, session = prepare_node_upgrade(cluster), cluster.session()
    session.observer = observer = CountingObserver(session.process)
    runner = Runner(
        executor=pawl.core.steps,
        ports=session,
        plan=plan_with_checksums(cluster.state(), target, cluster.config),
        run="bench",
        holder="bench",
        known_dead=lambda _: True,
        lock=cluster.lock,
    )
    began = time.process_time()
    result = await runner.run()
    seconds = time.process_time() - began
    if result.outcome != "done" or cluster.world.violations:
        raise SystemExit(f"{result.why} {cluster.world.violations}")
    return seconds / workers, observer.node_lists / workers, observer.host_reads / workers


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--workers", type=int, nargs="*", default=[50, 400])
    parser.add_argument("--estimate", type=int, default=100, help="its workers, or 0 to skip it")
    args = parser.parse_args()
    random.seed(1)
    for workers in args.workers:
        seconds, lists, reads = run_virtual(measure(workers))
        print(
            f"Each of {workers} workers: {1000 * seconds:.0f} ms of CPU time, "
            f"{lists:.2f} Node lists, {reads:.1f} host reads",
            flush=True,
        )
    if args.estimate:
        run = run_virtual(rollout.measure(args.estimate, 1, LimitConfig(), pods=6))
        print(
            f"{args.estimate} workers with slow pods: {run.seconds:.0f} s, "
            f"{run.seconds / run.predicted_seconds:.2f} times the estimate of "
            f"{run.predicted_seconds:.0f} s, {run.violations} violations"
        )


if __name__ == "__main__":
    main()
