"""Drain the same pod placement with pawl and with `kubectl drain`, and compare the outages.

    python bench/drain.py --runs 3

Requires root, micromamba and the packages of `tools/setup test`. The lab is that of the `ecosystem`
shard. Before each run, workloads with two replicas have one pod on each worker. All other pods,
including the PostgreSQL primary and its operator, are on the first worker.

Each run drains and uncordons both workers. `pawl` runs `pawl maintain` with a hook that does
nothing. `kubectl` waits until all applications are healthy before it drains the second worker.
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from lab.kubeadm.releases import by_kubeadm, default_etcd
from lab.labs import open_lab
from lab.sources import ecosystem

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from support.lab.discovery import initialized_pawl
from support.lab.ecosystem.clients import traffic
from support.lab.ecosystem.cluster import WORKERS, Ecosystem
from support.lab.fault_injection import eventually
from support.lab.machines import lab_spec
from support.versions import OLD

Drain = Callable[[], object]
"""Drains both workers. A stall raises an exception, which ends the benchmark."""


def movable_pods(cluster: Ecosystem) -> dict[str, list[tuple[str, str]]]:
    """Return the sorted (node, name) of the pods of each "namespace/workload", except for pods that
    are bound to a node or run on the control plane."""
    found = defaultdict(list)
    for pod in cluster.get("pods", "--field-selector=spec.nodeName!=cp-1"):
        metadata, spec = pod["metadata"], pod["spec"]
        if "deletionTimestamp" in metadata:
            continue
        has_volume = any("persistentVolumeClaim" in v for v in spec.get("volumes", ()))
        for owner in metadata.get("ownerReferences", ()):
            if owner["kind"] != "DaemonSet" and not has_volume:
                name = owner["name"].removesuffix(f"-{metadata['labels'].get('pod-template-hash')}")
                found[f"{metadata['namespace']}/{name}"].append(
                    (spec["nodeName"], metadata["name"])
                )
    return {workload: sorted(pods) for workload, pods in found.items()}


def misplaced_pods(cluster: Ecosystem, worker: str) -> list[tuple[str, str]]:
    """Return the namespace and name of the pods that belong on `worker` but run elsewhere."""
    return [
        (workload.partition("/")[0], name)
        for workload, pods in movable_pods(cluster).items()
        for (node, name), expected in zip(pods, WORKERS[: len(pods)], strict=True)
        if node != expected == worker
    ]


def restore_placement(cluster: Ecosystem) -> None:
    def is_primary_on_first_worker() -> bool:
        pods = cluster.get("pods", "--selector=cnpg.io/instanceRole=primary")
        return [pod["spec"]["nodeName"] for pod in pods] == [WORKERS[0]]

    # CoreDNS tolerates the control plane node, so its placement would otherwise vary.
    pin = {"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": "cp-1"}}}}}
    cluster.kubectl("-n", "kube-system", "patch", "deploy/coredns", "--patch", json.dumps(pin))
    cluster.kubectl("-n", "kube-system", "rollout", "status", "deploy/coredns")
    cluster.kubectl("cordon", WORKERS[1])  # CloudNativePG moves the primary off a cordoned node.
    eventually("the primary is on the first worker", is_primary_on_first_worker)
    cluster.kubectl("uncordon", WORKERS[1])
    for worker, other in (WORKERS, WORKERS[::-1]):
        cluster.kubectl("taint", "node", other, "placement:NoSchedule")
        for namespace, name in misplaced_pods(cluster, worker):
            cluster.kubectl("delete", "pod", "-n", namespace, name)
        cluster.wait_until_healthy()
        cluster.kubectl("taint", "node", other, "placement-")
    if not is_primary_on_first_worker() or any(misplaced_pods(cluster, w) for w in WORKERS):
        raise RuntimeError(f"could not restore the placement: {movable_pods(cluster)}")


def prepare_pawl(cluster: Ecosystem, directory: Path) -> Drain:
    hook = {"name": "noop", "when": "after_drain", "run_on": "host", "command": ["true"]}
    pawl = initialized_pawl(cluster.lab, Path(tempfile.mkdtemp(dir=directory)), hooks=[hook])
    pawl.plan_maintenance("--hook", "noop", "--pool", "default")
    order = tuple(dict.fromkeys(n for step in pawl.steps if (n := step["action"].get("node"))))
    if order != WORKERS:
        raise RuntimeError(f"pawl would drain the workers in another order: {order}")
    return pawl.run


def prepare_kubectl(cluster: Ecosystem, _: Path) -> Drain:
    def drain() -> None:
        for worker in WORKERS:
            cluster.kubectl("drain", worker, "--ignore-daemonsets", "--delete-emptydir-data")
            cluster.kubectl("uncordon", worker)
            cluster.wait_until_healthy()

    return drain


METHODS = {"pawl": prepare_pawl, "kubectl drain": prepare_kubectl}


def measure(cluster: Ecosystem, method: str, directory: Path) -> dict[str, float]:
    """Drain both workers once with a method, and return the metrics by name."""
    restore_placement(cluster)
    drain = METHODS[method](cluster, directory)
    start = time.monotonic()
    with traffic(cluster.requests) as responses:
        drain()
    metrics: dict[str, float] = {}
    for name, each in responses.items():
        longest = max((end - begin for begin, end in each.outages()), default=0.0)
        metrics[f"`{name}`: longest outage (s)"] = longest
        metrics[f"`{name}`: failed requests"] = len(each.failed)
    return metrics | {
        "Duration (s)": time.monotonic() - start,
        "Lost database writes": len(cluster.database.lost_writes()),
        "Host load average (5 min)": os.getloadavg()[1],
    }


def table(results: dict[str, list[dict[str, float]]]) -> str:
    """Return a Markdown table of the metrics of each method's runs."""
    lines = [f"| Median / worst | {' | '.join(results)} |", "| --- | --- | --- |"]
    for name in results["pawl"][0]:
        columns = ([run[name] for run in runs] for runs in results.values())
        cells = (f"{statistics.median(values):.1f} / {max(values):.1f}" for values in columns)
        lines.append(f"| {name} | {' | '.join(cells)} |")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=3, help="the number of runs of each method")
    parser.add_argument("--lab", default="bench-drain", help="the lab to create and delete")
    args = parser.parse_args()
    software, lab = ecosystem.ensure(), open_lab(args.lab)
    results: dict[str, list[dict[str, float]]] = {method: [] for method in METHODS}
    with tempfile.TemporaryDirectory() as directory:
        try:
            lab.up(by_kubeadm(lab_spec(lab.name, OLD, default_etcd(OLD), workers=len(WORKERS))))
            cluster = Ecosystem(lab, Path(directory))
            cluster.install(software)
            for method in [*METHODS] * args.runs:
                results[method].append(measure(cluster, method, Path(directory)))
                print(method, json.dumps(results[method][-1]), file=sys.stderr)
        finally:
            lab.down()
    print(table(results))


if __name__ == "__main__":
    main()
