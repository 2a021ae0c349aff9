"""Measure the Kubernetes API load of draining a node in a cluster with 5,000 pods.

    python bench/drain_api_load.py [--pods 5000] [--nodes 3]

A simulated run upgrades the nodes of a small cluster and moves their pods. All reads go through
pawl's real client, which also sees 5,000 static pods of 400 workloads. Comparing two runs, one with
twice as many nodes, separates the cost per node from the fixed cost of the node phase.
"""

import argparse
import json
import sys
import tempfile
import time
from pathlib import Path

from _inputs import pod
from _simapi import session_over_api

import pawl.core.steps
from pawl.core.engine.runner import Runner
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))
from support.sim.checksums import plan_with_checksums

APPS = 400
NEW = "1.37.0"


def static_objects(pods: int) -> dict[str, list[bytes]]:
    """Return static pods and their related objects, with realistic sizes."""
    managed = pod(0)["metadata"]["managedFields"]  # type: ignore[index]

    def encoded(number: int, **fields: object) -> bytes:
        meta = {"name": f"app-{number}", "namespace": f"ns-{number % 50}", "managedFields": managed}
        return json.dumps({"metadata": meta, **fields}, separators=(",", ":")).encode()

    labels = {"app": "x"}
    spec = {
        "replicas": pods // APPS,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": []}},
    }
    return {
        "pods": [json.dumps(pod(n), separators=(",", ":")).encode() for n in range(pods)],
        "deployments": [encoded(n, spec=spec) for n in range(APPS)],
        "replicasets": [encoded(n, spec=spec) for n in range(5 * APPS)],
        "services": [encoded(n, spec={"selector": {"app": f"app-{n}"}}) for n in range(APPS)],
        "configmaps": [encoded(n, data={"settings": "x" * 2000}) for n in range(APPS)],
    }


async def measure_api_load(nodes: int, background: dict[str, list[bytes]]) -> tuple[int, int, int]:
    """Drain `nodes` nodes, and return the number of requests, bytes and full list requests."""
    policy = PolicyConfig(approvals=(), soak=SoakConfig(etcd=1.0, control_plane=1.0, node=1.0))
    cluster = SimCluster(workers=nodes, etcd=1, control_planes=1, policy=policy)
    for host in cluster.world.hosts.values():
        for component, unit in host.units.items():
            if component != "etcd" and "worker" not in host.roles:
                host.install(component, NEW)
                unit.version = NEW
    plan = plan_with_checksums(
        cluster.state(), Target(kubernetes=NEW, only=("nodes",)), cluster.config
    )
    with tempfile.TemporaryDirectory() as directory:
        session, api = session_over_api(cluster, Path(directory), background)
        session.journal.save_plan(plan)
        runner = Runner(
            executor=pawl.core.steps,
            ports=session, plan=plan, run="r", holder="bench", known_dead=lambda _: True,
            lock=cluster.lock,
        )  # fmt: skip
        result = await runner.run()
    if result.outcome != "done":
        raise SystemExit(result.why)
    return api.requests, api.bytes, sum(api.lists.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pods", type=int, default=5000)
    parser.add_argument("--nodes", type=int, default=3)
    args = parser.parse_args()
    background = static_objects(args.pods)
    started_at = time.process_time()
    small = run_virtual(measure_api_load(args.nodes, background))
    large = run_virtual(measure_api_load(2 * args.nodes, background))
    per_node = [(b - a) / args.nodes for a, b in zip(small, large, strict=True)]
    fixed = [a - args.nodes * e for a, e in zip(small, per_node, strict=True)]
    print(f"{args.pods} pods\n")
    print("| | requests | MB | full list requests |\n| --- | --- | --- | --- |")
    for label, (requests, size, lists) in (("per drained node", per_node), ("fixed cost", fixed)):
        print(f"| {label} | {requests:.0f} | {size / 1e6:.1f} | {lists:.1f} |")
    print(f"\n{time.process_time() - started_at:.0f} s of CPU")


if __name__ == "__main__":
    main()
