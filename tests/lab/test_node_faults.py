"""Faults that leave a node Ready, on a real kubeadm cluster."""

import json
from pathlib import Path

import pytest

from lab.cluster import Lab
from lab.groups import use_groups
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.versions import NEW, OLD

WORKERS = ("worker-1", "worker-2")
FIREWALL = (
    "iptables -w -t mangle {0} FORWARD -j DROP && "
    "iptables -w {0} INPUT -p tcp --dport 10250 -j REJECT"
)
INGRESS = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: ingress}
spec:
  selector: {matchLabels: {app: ingress}}
  template:
    metadata: {labels: {app: ingress}}
    spec:
      nodeSelector: {ingress: "true"}
      containers: [{name: ingress, image: "pawl.lab/web:1"}]
"""


@pytest.fixture(scope="module")
def lab(lab_maker: LabMaker) -> Lab:
    return lab_maker("nodes", layout="kubeadm", kubernetes=OLD, etcd_to=("3.6",), workers=2)


def kubectl(cluster: Cluster, *words: str) -> str:
    return cluster.ssh("cp-1", *KUBECTL, *words)


def unschedulable(cluster: Cluster) -> list[str]:
    """Return the workers that are cordoned or tainted."""
    nodes = json.loads(kubectl(cluster, "get", "nodes", *WORKERS, "-o", "json"))["items"]
    return [n["metadata"]["name"] for n in nodes if {"unschedulable", "taints"} & n["spec"].keys()]


def run_until_paused(pawl: Pawl) -> PawlRun:
    run = PawlRun(pawl, "--no-probe")
    assert run.until(lambda e: e["event"] == "run-ended")["outcome"] == "paused", run.diagnostics()
    assert run.finish() != 0
    return run


def test_node_whose_firewall_blocks_forwarding_and_the_kubelet_stays_cordoned(
    lab: Lab, tmp_path: Path
) -> None:
    command = ["sh", "-c", FIREWALL.format("-I")]
    hook = {"name": "firewall", "when": "after_drain", "run_on": "host", "command": command}
    cluster, pawl = Cluster(lab, tmp_path), initialized_pawl(lab, tmp_path, hooks=[hook])
    pawl.plan_maintenance("--hook", "firewall", "--pool", "default")

    run = run_until_paused(pawl)
    (node,) = run.done("cordon")
    assert f"fails on {node} (the test can no longer run" in run.why()
    assert unschedulable(cluster) == [node]

    cluster.ssh(node, "sh", "-c", FIREWALL.format("-D"))
    pawl("runs", "abort")
    wait_until_healthy(lab)


def test_replacement_that_would_lose_an_ingress_daemonset_pauses_before_the_first_deletion(
    lab: Lab, tmp_path: Path
) -> None:
    cluster = Cluster(lab, tmp_path)
    kubectl(cluster, "label", "node", *WORKERS, "ingress=true")
    cluster.write("cp-1", "/root/ingress.yaml", INGRESS)
    kubectl(cluster, "apply", "-f", "/root/ingress.yaml")
    kubectl(cluster, "rollout", "status", "--timeout=180s", "daemonset/ingress")
    pawl = initialized_pawl(lab, tmp_path, policy={"timeouts": {"daemonsets_ready": 60}})
    use_groups(lab, pawl.config, "worker")
    pawl.plan("--to", NEW, "--etcd", "keep")

    run = run_until_paused(pawl)
    assert "default/DaemonSet/ingress loses its pod" in run.why()
    assert run.done("retire-machine", "delete-node") == []
    assert unschedulable(cluster) == []
    daemonset = json.loads(kubectl(cluster, "get", "daemonset/ingress", "-o", "json"))
    assert daemonset["status"]["numberReady"] == len(WORKERS)
