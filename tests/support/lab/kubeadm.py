"""Shared steps and assertions for tests that upgrade a kubeadm lab."""

import json
import re
from collections import Counter
from typing import Any

import yaml

from pawl.core.model.version import Minor
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.operations import ListedPlan
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.lab.version_results import assert_no_user_impact

KUBECTL = ("kubectl", "--kubeconfig=/etc/kubernetes/admin.conf")
PROBES = {"service_per_second": 1}
"""Prober rates that are reduced to save CPU. The API and etcd rates are unchanged."""
TEMPLATE_CHANGES = {
    "1.34": r"creationTimestamp: null|ports:|name: probe-port|protocol: TCP"
    r"|(- containerPort|port): (6443|10257|10259|probe-port)"
}
"""The manifest lines that a kubeadm release writes differently from its predecessor. pawl keeps the
existing manifests, so `kubeadm upgrade diff` reports these lines."""


def kubeadm_config(cluster: Cluster) -> dict[str, Any]:
    query = ("get", "configmap", "kubeadm-config", "-o", "jsonpath={.data.ClusterConfiguration}")
    return dict(yaml.safe_load(cluster.ssh("cp-1", *KUBECTL, "-n", "kube-system", *query)))


def images(cluster: Cluster, namespace: str, selector: str) -> set[str]:
    """Return the images of the matching pods that are not terminating."""
    words = ("-n", namespace, "get", "pods", "-l", selector, "-o", "json")
    pods = json.loads(cluster.ssh("cp-1", *KUBECTL, *words))["items"]
    active = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    return {pod["spec"]["containers"][0]["image"].rpartition("/")[2] for pod in active}


def assert_runs(cluster: Cluster, version: str) -> None:
    """Check the version of every component, of kubeadm and of its configuration, without pawl."""
    wait_until_healthy(cluster.lab, all_mirror_pods=True)
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        assert images(cluster, "kube-system", f"component={name}") == {f"{name}:v{version}"}
    assert images(cluster, "kube-system", "k8s-app=kube-proxy") == {f"kube-proxy:v{version}"}
    assert kubeadm_config(cluster)["kubernetesVersion"] == f"v{version}"
    for node in json.loads(cluster.ssh("cp-1", *KUBECTL, "get", "nodes", "-o", "json"))["items"]:
        name = node["metadata"]["name"]
        assert node["status"]["nodeInfo"]["kubeletVersion"] == f"v{version}"
        assert not node["spec"].get("unschedulable")
        assert cluster.ssh(name, "kubeadm version -o short").strip() == f"v{version}"
        if name.startswith("cp-"):
            assert "--emulated" not in cluster.ssh(name, "cat /etc/kubernetes/manifests/*")
            cluster.ssh(name, f"kubeadm upgrade diff v{version}")  # reads its stored settings


def manifest_drift(cluster: Cluster, host: str, version: str) -> list[str]:
    """Return the manifest lines that kubeadm would change, apart from its template changes."""
    expected = TEMPLATE_CHANGES.get(str(Minor.parse(version)), "")
    diff = cluster.ssh(host, "kubeadm", "upgrade", "diff").splitlines()
    changed = (line for line in diff if re.match(r"[-+](?!-- /|\+\+ new)", line))
    return [line for line in changed if not re.fullmatch(expected, line[1:].strip())]


def is_second_member_stop(event: Event) -> bool:
    """Return whether the event reports that etcd on cp-2 stopped for its kubelet upgrade."""
    return (
        event["event"] == "effect-done"
        and (event["effect"], event["target"]) == ("stop", "cp-2/etcd")
        and "/finalize/" in event["step"]
    )


def assert_killed_upgrade_resumes(
    cluster: Cluster, pawl: Pawl, target: str, etcd: str
) -> ListedPlan:
    """Upgrade to `target`, kill pawl while an etcd member is down, resume, and check the result.

    Returns the plan's list of operations, from before the run.
    """
    before = pawl.complete_status()
    listed = ListedPlan.read(pawl.config, pawl.plan("--to", target, "--etcd", etcd))
    with cluster.api_user():
        killed = PawlRun(pawl)
        assert killed.kill_at(is_second_member_stop), killed.diagnostics()
        run = PawlRun(pawl)
        run.assert_completes()

    after = pawl.complete_status()
    ids = {m["host"]: m["member_id"] for m in before["members"]}
    assert {m["host"]: m["member_id"] for m in after["members"]} == ids
    expected = {m["version"] for m in before["members"]} if etcd == "keep" else {etcd}
    assert {m["version"] for m in after["members"]} == expected
    servers = {(a["version"], a["emulation_version"]) for a in after["api_servers"]}
    assert servers == {(target, str(Minor.parse(target)))}
    assert {c["version"] for c in after["controllers"]} == {target}
    nodes = json.loads(cluster.ssh("cp-1", *KUBECTL, "get", "nodes", "-o", "json"))["items"]
    assert {n["status"]["nodeInfo"]["kubeletVersion"] for n in nodes} == {f"v{target}"}
    assert [n["metadata"]["name"] for n in nodes if n["spec"].get("unschedulable")] == []
    assert {b["admin"] for b in after["balancer"]} == {"ready"}
    for host in ("cp-1", "cp-2", "cp-3"):
        assert manifest_drift(cluster, host, target) == []

    done = Counter(
        (e["step"], e["effect"], e["target"])
        for e in killed.seen + run.seen
        if e["event"] == "effect-done" and e["effect"] in ("switch", "kubeadm-upgrade")
    )
    assert set(done.values()) == {1}, done.most_common(3)

    assert_no_user_impact(pawl.measured())
    return listed
