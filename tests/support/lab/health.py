"""Waits for a lab to be healthy without using pawl, so that a refused plan is a test failure."""

import csv
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from lab.cluster import Lab
from lab.probe import NotReady, Prober, wait
from lab.workloads import is_rolled_out
from support.lab.machines import ssh

COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
CONTROLLER_URLS = ("https://127.0.0.1:10257/healthz", "https://127.0.0.1:10259/healthz")


def wait_until_healthy(lab: Lab, *, all_mirror_pods: bool = False) -> None:
    """Wait for etcd, the control plane, the load balancer, the nodes and the workloads.

    With `all_mirror_pods`, also wait for the control plane's missing mirror pods. After its API
    server has restarted, a kubelet can take two minutes to create them.
    """
    with closing(Prober(lab.spec, lab.pki)) as client:

        def is_healthy() -> bool:
            if name := next(_unhealthy(lab, client, all_mirror_pods), None):
                raise NotReady(f"{name} is not healthy")
            return True

        wait("a healthy cluster", is_healthy, interval=1)


def _unhealthy(lab: Lab, client: Prober, all_mirror_pods: bool) -> Iterator[str]:
    for machine in lab.dir.machines():
        name = machine.name
        if not client.serves(machine) or (machine.has_etcd and not client.etcd_serves(machine)):
            yield name
        elif machine.role == "control-plane":
            if ssh(lab, name, "curl -sk", *CONTROLLER_URLS, check=False) != "okok":
                yield f"a controller on {name}"
        elif machine.role == "load-balancer":
            stats = ssh(lab, name, "curl -sf 'http://127.0.0.1:8404/;csv'")
            for row in csv.DictReader(stats.splitlines()):
                is_used = row["# pxname"] == "apiservers" and row["weight"] != "0"
                if is_used and row["status"] != "UP":
                    yield f"HAProxy's server {row['svname']} ({row['status']})"

    def items(path: str) -> Any:
        return client.request(str(lab.spec.network.load_balancer), "GET", path)["items"]

    pods = items("/api/v1/pods")
    # The kubelet of a new machine can take 90 s to create its mirror pods.
    if all_mirror_pods or lab.spec.layout == "immutable":
        hosts = [m.name for m in lab.dir.machines() if m.role == "control-plane"]
        expected = {f"{component}-{host}" for component in COMPONENTS for host in hosts}
        yield from expected - {pod["metadata"]["name"] for pod in pods}
    for item in items("/api/v1/nodes") + pods:
        conditions = {c["type"]: c["status"] for c in item["status"].get("conditions", ())}
        is_ready = conditions.get("Ready") == "True" and "deletionTimestamp" not in item["metadata"]
        has_ended = item["status"].get("phase") in ("Succeeded", "Failed")
        taints = {taint["key"].rpartition("/")[2] for taint in item["spec"].get("taints", ())}
        if not (is_ready or has_ended) or taints & {"not-ready", "unreachable"}:
            yield item["metadata"]["name"]
    for kind in ("deployments", "statefulsets", "daemonsets"):
        for item in items(f"/apis/apps/v1/{kind}"):
            if not (_is_observed(item) and is_rolled_out(item)):
                yield f"{kind}/{item['metadata']['name']}"
    for pdb in items("/apis/policy/v1/poddisruptionbudgets"):
        # expectedPods can keep counting a pod after an operator has changed its labels.
        needed = "desiredHealthy" if "ownerReferences" in pdb["metadata"] else "expectedPods"
        if not _is_observed(pdb) or pdb["status"]["currentHealthy"] < pdb["status"][needed]:
            yield f"PodDisruptionBudget {pdb['metadata']['name']}"


def _is_observed(item: dict[str, Any]) -> bool:
    return bool(item["status"].get("observedGeneration") == item["metadata"]["generation"])
