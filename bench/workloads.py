"""Measure the time and memory needed to plan the workload moves of a large cluster.

The cluster has 1,000 nodes and 30,000 pods in 2,000 workloads (Deployments, StatefulSets with
volumes and Jobs, plus DaemonSets), with PDBs, Service references, zones, anti-affinity and topology
spread. The objects are generated as paginated API JSON and decoded by the real code. Targets: at
most 10 s for planning and 500 MB of memory in total.

    python bench/workloads.py [NODES PODS]

Each row is measured in a separate process, and memory is its peak resident set size.
"""

import json
import random
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

PAGE = 500
ZONES = ("a", "b", "c")
STARTED, READY = "2026-01-01T00:00:00Z", "2026-01-01T00:00:12Z"


def labels(app: str, pod_hash: str = "") -> dict[str, str]:
    common = {"app.kubernetes.io/name": app, "app": app, "team": app[-1]}
    return {**common, "pod-template-hash": pod_hash} if pod_hash else common


def spec(i: int, app: str, dependency: str) -> dict[str, Any]:
    """Return a realistic pod spec whose scheduling constraints depend on the index `i`."""
    body: dict[str, Any] = {
        "terminationGracePeriodSeconds": 30,
        "serviceAccountName": app,
        "tolerations": [
            {"key": f"node.kubernetes.io/{k}", "operator": "Exists", "effect": "NoExecute",
             "tolerationSeconds": 300} for k in ("not-ready", "unreachable")
        ],
        "containers": [
            {
                "name": name,
                "image": f"registry.example/{app}/{name}:{i}",
                "env": [
                    {"name": "STORE", "value": f"{dependency}:6379"},
                    *({"name": f"SETTING_{k}", "value": f"value-{k}"} for k in range(12)),
                ],
                "resources": {
                    "requests": {"cpu": f"{50 + 50 * (i % 5)}m", "memory": f"{64 << i % 4}Mi"}
                },
                "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
                "volumeMounts": [{"name": "config", "mountPath": "/etc/app"}],
            }
            for name in ("main", "sidecar")
        ],
        "volumes": [{"name": "config", "configMap": {"name": f"{app}-config"}}],
    }  # fmt: skip
    match = {"matchLabels": {"app": app}}
    if i % 7 == 0:
        body["affinity"] = {
            "podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [
                    {"labelSelector": match, "topologyKey": "kubernetes.io/hostname"}
                ]
            }
        }
    if i % 5 == 0:
        body["topologySpreadConstraints"] = [
            {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone",
             "whenUnsatisfiable": "DoNotSchedule", "labelSelector": match}
        ]  # fmt: skip
    return body


class GeneratedCluster:
    """A cluster generated from a fixed seed, so that every measurement uses the same input."""

    def __init__(self, nodes: int, pods: int) -> None:
        self.nodes, self.rng = nodes, random.Random(1)
        self.sizes: list[int] = []
        remaining = pods - 2 * nodes
        while remaining > 0:
            self.sizes.append(min(remaining, self.rng.choice((1, 2, 3, 5, 10, 20, 60))))
            remaining -= self.sizes[-1]

    def kind(self, i: int) -> str:
        return "StatefulSet" if i % 10 == 3 else "Job" if i % 50 == 7 else "Deployment"

    def name(self, i: int) -> tuple[str, str]:
        return f"team-{i % 60}", f"app-{i}"

    def items(self, kind: str) -> Iterator[dict[str, Any]]:
        """Yield the objects of one kind."""
        match kind:
            case "Node":
                for n in range(self.nodes):
                    zone = f"zone-{ZONES[n % 3]}"
                    yield {
                        "metadata": {
                            "name": f"node-{n}",
                            "labels": {
                                "kubernetes.io/hostname": f"node-{n}",
                                "topology.kubernetes.io/zone": zone,
                            },
                        },
                        "status": {
                            "nodeInfo": {"kubeletVersion": "v1.36.0"},
                            "allocatable": {"cpu": "32", "memory": "128Gi", "pods": "110",
                                            "ephemeral-storage": "400Gi"},
                            "conditions": [{"type": "Ready", "status": "True"}],
                        },
                    }  # fmt: skip
            case "CSINode":
                for n in range(self.nodes):
                    driver = {"name": "disk.example", "allocatable": {"count": 24}}
                    yield {"metadata": {"name": f"node-{n}"}, "spec": {"drivers": [driver]}}
            case "Service" | "PodDisruptionBudget" | "Deployment" | "StatefulSet" | "Job":
                for i, size in enumerate(self.sizes):
                    yield from self._workload_objects(kind, i, size)
            case "DaemonSet":
                for d in range(2):
                    yield {
                        "metadata": {"name": f"agent-{d}", "namespace": "kube-system"},
                        "spec": {"template": {"metadata": {"labels": labels(f"agent-{d}")},
                                              "spec": spec(1, f"agent-{d}", "none")}},
                        "status": {"desiredNumberScheduled": self.nodes},
                    }  # fmt: skip
            case "PersistentVolumeClaim" | "PersistentVolume":
                for i, size in enumerate(self.sizes):
                    if self.kind(i) == "StatefulSet":
                        for k in range(size):
                            yield self._volume(kind, i, k)
            case "Pod":
                yield from self._pods()
            case "ConfigMap":
                for i in range(len(self.sizes)):
                    ns, app = self.name(i)
                    text = "\n".join(f"key{k} = value of {k}" for k in range(30))
                    text += f"\nupstream = {self.dependency(i)}:6379"
                    meta = {"name": f"{app}-config", "namespace": ns}
                    yield {"metadata": meta, "data": {"app.ini": text}}

    def dependency(self, i: int) -> str:
        """Return the name of the workload in the same namespace that workload `i` depends on."""
        return f"app-{i // 2 - (i // 2 - i) % 60}" if i >= 120 else "none"

    def _workload_objects(self, kind: str, i: int, size: int) -> Iterator[dict[str, Any]]:
        ns, app = self.name(i)
        meta = {"name": app, "namespace": ns, "labels": labels(app)}
        match = {"matchLabels": {"app": app}}
        if kind == "Service":
            yield {"metadata": meta, "spec": {"selector": {"app": app}, "ports": [{"port": 6379}]}}
        elif kind == "PodDisruptionBudget" and i % 2 == 0 and self.kind(i) != "Job":
            rule: dict[str, Any] = {"maxUnavailable": 1} if i % 20 else {"minAvailable": size}
            yield {"metadata": meta, "spec": {"selector": match, **rule}}
        elif kind == self.kind(i):
            template = {
                "metadata": {"labels": labels(app)},
                "spec": spec(i, app, self.dependency(i)),
            }
            body: dict[str, Any] = {"replicas": size, "selector": match, "template": template}
            if kind == "StatefulSet":
                body["volumeClaimTemplates"] = [{"metadata": {"name": "data"}}]
            if kind == "Job":
                body = {"parallelism": size, "template": template}
            yield {"metadata": meta, "spec": body, "status": {"readyReplicas": size}}

    def _volume(self, kind: str, i: int, k: int) -> dict[str, Any]:
        ns, app = self.name(i)
        name = f"data-{app}-{k}"
        if kind == "PersistentVolumeClaim":
            claim_spec = {"accessModes": ["ReadWriteOnce"], "volumeName": f"pv-{name}"}
            return {"metadata": {"name": name, "namespace": ns}, "spec": claim_spec}
        zone = f"zone-{ZONES[k % 3]}"
        requirement = {"key": "topology.kubernetes.io/zone", "operator": "In", "values": [zone]}
        term = {"matchExpressions": [requirement]}
        return {"metadata": {"name": f"pv-{name}"},
                "spec": {"csi": {"driver": "disk.example"},
                         "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}  # fmt: skip

    def _pods(self) -> Iterator[dict[str, Any]]:
        for i, size in enumerate(self.sizes):
            ns, app = self.name(i)
            kind = self.kind(i)
            for k in range(size):
                node = (self.rng.randrange(self.nodes) // 3 * 3 + k % 3) % self.nodes
                name, owner, pod_labels = f"{app}-{k}", {"kind": kind, "name": app}, labels(app)
                if kind == "Deployment":
                    name, pod_labels = f"{app}-5d9c7b4f6-{k}", labels(app, "5d9c7b4f6")
                    owner = {"kind": "ReplicaSet", "name": f"{app}-5d9c7b4f6"}
                body = spec(i, app, self.dependency(i))
                if kind == "StatefulSet":
                    claim = {"claimName": f"data-{app}-{k}"}
                    body["volumes"].append({"name": "data", "persistentVolumeClaim": claim})
                yield self._pod(ns, name, owner, pod_labels, body, node, f"{i}-{k}")
        for d in range(2):
            for n in range(self.nodes):
                owner = {"kind": "DaemonSet", "name": f"agent-{d}"}
                body = spec(1, f"agent-{d}", "none")
                yield self._pod("kube-system", f"agent-{d}-{n}", owner, labels(f"agent-{d}"), body,
                                n, f"d{d}-{n}")  # fmt: skip

    @staticmethod
    def _pod(
        ns: str, name: str, owner: dict[str, str], pod_labels: dict[str, str], body: dict[str, Any],
        node: int, uid: str,
    ) -> dict[str, Any]:  # fmt: skip
        condition = {"type": "Ready", "status": "True", "lastTransitionTime": READY}
        return {
            "metadata": {
                "name": name, "namespace": ns, "uid": uid, "labels": pod_labels,
                "ownerReferences": [{**owner, "controller": True, "apiVersion": "apps/v1"}],
                "managedFields": [{"manager": "kube-controller-manager", "operation": "Update",
                                   "fieldsV1": {f"f:field-{k}": {} for k in range(30)}}],
            },
            "spec": {**body, "nodeName": f"node-{node}"},
            "status": {"phase": "Running", "startTime": STARTED, "conditions": [condition],
                       "podIPs": [{"ip": "198.18.0.1"}]},
        }  # fmt: skip


def measure(nodes: int, pods: int, surge: int) -> dict[str, Any]:
    import msgspec

    from pawl.core.drain.planning.planner import plan_pod_moves
    from pawl.core.drain.planning.scenario import replace_all
    from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector

    cluster, collector = GeneratedCluster(nodes, pods), WorkloadCollector()
    decoding = 0.0
    for kind, schema in KIND_SCHEMAS.items():
        decoder = msgspec.json.Decoder(tuple[schema, ...])  # type: ignore[valid-type]
        page: list[dict[str, Any]] = []
        for item in [*cluster.items(kind)] if kind != "Pod" else cluster.items(kind):
            page.append(item)
            if len(page) == PAGE:
                decoding += _decode_page(collector, kind, decoder, page)
        if page:
            decoding += _decode_page(collector, kind, decoder, page)
    before = time.process_time()
    facts = collector.facts()
    decoding += time.process_time() - before
    read_memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    started, cpu_started = time.perf_counter(), time.process_time()
    plan = plan_pod_moves(facts, replace_all(facts, surge=surge))
    return {
        "workloads": len(plan.workloads),
        "pods": len(facts.pods),
        "moves": len(plan.moves),
        "edges": len(plan.graph.edges),
        "waves": len(plan.waves),
        "read": decoding,
        "wall": time.perf_counter() - started,
        "cpu": time.process_time() - cpu_started,
        "read_memory": read_memory,
        "memory": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
        "refused": sum(o.code == "PAWL-W104" for o in plan.obstacles),
        "blockers": len(plan.blockers),
    }


def _decode_page(collector: Any, kind: str, decoder: Any, page: list[dict[str, Any]]) -> float:
    raw = json.dumps(page).encode()
    page.clear()
    before = time.process_time()
    collector.add(kind, decoder.decode(raw))
    return time.process_time() - before


def main() -> None:
    if sys.argv[1:2] == ["--row"]:
        print(json.dumps(measure(*(int(a) for a in sys.argv[2:5]))))
        return
    nodes, pods = (int(a) for a in sys.argv[1:3]) if len(sys.argv) > 2 else (1000, 30_000)
    print(f"{nodes:,} nodes, {pods:,} pods; targets: planning ≤ 10 s, memory ≤ 500 MB\n")
    print(
        "| new nodes at a time | workloads | moves | waves | dependencies | decode, CPU "
        "| plan, wall | plan, CPU | peak memory |"
    )
    print("|---|---|---|---|---|---|---|---|---|")
    for surge, title in ((0, "all"), (max(1, nodes // 10), "10%"), (1, "one")):
        argv = [sys.executable, __file__, "--row", str(nodes), str(pods), str(surge)]
        r = json.loads(subprocess.run(argv, check=True, capture_output=True, text=True).stdout)
        print(
            f"| {title} | {r['workloads']:,} | {r['moves']:,} | {r['waves']:,} | {r['edges']:,} "
            f"| {r['read']:.1f} s | {r['wall']:.1f} s | {r['cpu']:.1f} s | {r['memory']:.0f} MB |"
        )


if __name__ == "__main__":
    main()
