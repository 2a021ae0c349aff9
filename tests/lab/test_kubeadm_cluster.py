"""Upgrades of a real kubeadm cluster with static pods, packages and images."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from lab.cluster import Lab
from lab.groups import use_groups
from lab.kubeadm.mirror import default_tags
from support.binaries import binaries
from support.lab.fault_injection import Cluster
from support.lab.journal_checks import may_fail
from support.lab.kubeadm import (
    KUBECTL,
    PROBES,
    assert_killed_upgrade_resumes,
    images,
    kubeadm_config,
)
from support.lab.machines import ssh, wait_until_serving
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.version_results import assert_no_user_impact
from support.pki import Credential, encoded

STATIC = {"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}


def test_nodes_are_ready_and_the_control_plane_runs_as_static_pods(kubeadm_lab: Lab) -> None:
    wait_until_serving(kubeadm_lab)
    nodes = json.loads(ssh(kubeadm_lab, "cp-1", *KUBECTL, "get", "nodes", "-o", "json"))["items"]
    assert len(nodes) == 5
    for node in nodes:
        ready = [c["status"] for c in node["status"]["conditions"] if c["type"] == "Ready"]
        assert ready == ["True"]
    runtimes = Counter(n["status"]["nodeInfo"]["containerRuntimeVersion"][:5] for n in nodes)
    assert runtimes == {"conta": 4, "cri-o": 1}
    manifests = ssh(kubeadm_lab, "cp-1", "ls", "/etc/kubernetes/manifests").split()
    assert {m.removesuffix(".yaml") for m in manifests} == STATIC
    running = json.loads(ssh(kubeadm_lab, "cp-1", "crictl", "ps", "-o", "json"))["containers"]
    assert {c["metadata"]["name"] for c in running} >= STATIC


def test_next_minor_version_is_available_from_the_lab_mirror(kubeadm_lab: Lab) -> None:
    listed = "/etc/apt/sources.list.d/kubernetes.list"
    held = {"cri-tools", "kubeadm", "kubectl", "kubelet"}
    assert set(ssh(kubeadm_lab, "worker-1", "apt-mark", "showhold").split()) == held
    ssh(kubeadm_lab, "worker-1", "sed", "-i", "s/v1.36/v1.37/", listed)
    try:
        ssh(kubeadm_lab, "worker-1", "apt-get", "update")
        install = ("install", "-y", "--allow-change-held-packages", "kubeadm=1.37.0-1.1")
        ssh(kubeadm_lab, "worker-1", "apt-get", *install)
        assert ssh(kubeadm_lab, "worker-1", "kubeadm", "version", "-o", "short") == "v1.37.0"
    finally:
        ssh(kubeadm_lab, "worker-1", "sed", "-i", "s/v1.37/v1.36/", listed)
    image = "registry.k8s.io/kube-apiserver:v1.37.0"
    ssh(kubeadm_lab, "worker-1", "crictl", "pull", image)
    assert image in ssh(kubeadm_lab, "worker-1", "crictl", "images", "-o", "json")


KUBELET_CONF = "/etc/kubernetes/kubelet.conf"


@contextmanager
def expired_kubelet_certificate(cluster: Cluster, machine: str) -> Iterator[None]:
    """Embed an expired certificate in kubelet.conf, which a running kubelet does not read again."""
    expired = Credential(f"system:node:{machine}", days=-40)
    document = yaml.safe_load(cluster.ssh(machine, "cat", KUBELET_CONF))
    document["users"][0]["user"] = {
        "client-certificate-data": encoded(expired.certificate),
        "client-key-data": encoded(expired.key),
    }
    cluster.ssh(machine, "cp", "-p", KUBELET_CONF, "/root/kubelet.conf")
    try:
        cluster.write(machine, KUBELET_CONF, yaml.safe_dump(document), "600")
        yield
    finally:
        cluster.ssh(machine, "mv", "/root/kubelet.conf", KUBELET_CONF)


def test_plan_rejects_expired_kubelet_certificate(kubeadm_lab: Lab, tmp_path: Path) -> None:
    cluster = Cluster(kubeadm_lab, tmp_path)
    pawl = cluster.operator()
    for host in pawl.complete_status()["hosts"]:
        assert (host["startup_problems"], host["missing"]) == ([], {})
        rotated = [c["subject"] for c in host["certificates"] if c["rotated"]]
        if {"control-plane", "worker"} & set(host["roles"]):
            assert any(f"CN=system:node:{host['name']}" in subject for subject in rotated)
    with expired_kubelet_certificate(cluster, "worker-1"):
        refused = pawl.when_healthy("plan", "--to", "1.37.0")
    assert refused.returncode == 2
    output = " ".join((refused.stdout + refused.stderr).split())
    assert f"PAWL-H003 certificate {KUBELET_CONF} on worker-1" in output


def test_certificate_broken_after_approval_stops_the_run_before_any_stop(
    kubeadm_lab: Lab, tmp_path: Path
) -> None:
    cluster = Cluster(kubeadm_lab, tmp_path)
    pawl = cluster.operator()
    pawl.plan("--to", "1.37.0", "--etcd", "keep", approve=("plan",))
    started = cluster.since("cp-2", "kubelet")
    may_fail("preflight")
    with expired_kubelet_certificate(cluster, "cp-2"):
        run = PawlRun(pawl, "--no-probe", "--no-wait")
        assert run.finish() == 4, run.diagnostics()
    pawl("runs", "abort")
    assert f"PAWL-H003 certificate {KUBELET_CONF} on cp-2" in run.why()
    assert run.done("stop", "switch", "cordon", "drain-balancer") == []
    assert cluster.since("cp-2", "kubelet") == started


def set_kubeadm_config(cluster: Cluster, config: dict[str, Any]) -> None:
    patch = json.dumps({"data": {"ClusterConfiguration": yaml.safe_dump(config)}})
    command = ("-n", "kube-system", "patch", "configmap", "kubeadm-config", "-p", patch)
    cluster.ssh("cp-1", *KUBECTL, *command)


def test_missing_coredns_image_stops_the_run_during_staging(
    kubeadm_lab: Lab, tmp_path: Path
) -> None:
    """kubeadm-config names a path under which the registry has no CoreDNS."""
    cluster = Cluster(kubeadm_lab, tmp_path)
    pawl, config = cluster.operator(), kubeadm_config(cluster)
    may_fail("images/1.37.0/stage")
    set_kubeadm_config(cluster, config | {"dns": {"imageRepository": "registry.k8s.io/absent"}})
    try:
        pawl.plan("--to", "1.37.0", "--etcd", "3.6.14")
        run = PawlRun(pawl, "--no-probe")
        assert run.finish() == 4, run.diagnostics()
        pawl("runs", "abort")
    finally:
        set_kubeadm_config(cluster, config)
    assert "images/1.37.0/stage" in run.why()
    assert "cannot pull registry.k8s.io/absent/coredns:v1.14.6" in run.why()
    assert run.done() == run.done("test-network", "stage")


AGENT = """\
{{apiVersion: v1, kind: ConfigMap, metadata: {{name: agent, namespace: default}},
  data: {{Corefile: ".:1053 {{\\n health :8080\\n}}"}}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: agent, namespace: default}}
spec:
  selector: {{matchLabels: {{app: agent}}}}
  template:
    metadata: {{labels: {{app: agent}}}}
    spec:
      volumes: [{{name: conf, configMap: {{name: agent}}}}]
      containers:
      - name: agent
        image: registry.k8s.io/coredns/coredns:v{version}
        args: [-conf, /conf/Corefile]
        volumeMounts: [{{name: conf, mountPath: /conf}}]
        readinessProbe: {{httpGet: {{path: /health, port: 8080}}, periodSeconds: 1}}
"""
"""A DaemonSet that represents a CNI plugin. The lab's registry has two releases of its image."""


def test_configured_add_on_is_upgraded_and_rolled_back(kubeadm_lab: Lab, tmp_path: Path) -> None:
    cluster = Cluster(kubeadm_lab, tmp_path)
    old, new = (
        default_tags(binaries("kubeadm", v, tmp_path / v) / "kubeadm", v)["coredns/coredns"][1:]
        for v in kubeadm_lab.spec.releases
    )
    kubectl = str(binaries("kubectl", "1.36.0", tmp_path / "bin") / "kubectl")
    add_on = {
        "workload": "default/DaemonSet/agent",
        "version": new,
        "install": [kubectl, "apply", "-f", "agent-{version}.yaml"],
        "dry_run": ["--dry-run=server"],
    }
    pawl = cluster.operator(add_ons=[add_on])
    for version in (old, new):
        (pawl.config.parent / f"agent-{version}.yaml").write_text(AGENT.format(version=version))
    cluster.write("cp-1", "/root/agent.yaml", AGENT.format(version=old))
    cluster.ssh("cp-1", *KUBECTL, "apply", "-f", "/root/agent.yaml")
    try:
        pawl.plan("--to", "1.36.0")
        pawl.run()
        assert images(cluster, "default", "app=agent") == {f"coredns:v{new}"}
        pawl("rollback", pawl.json("runs")[0]["run"], "--yes", "--no-probe")
        assert images(cluster, "default", "app=agent") == {f"coredns:v{old}"}
    finally:
        cluster.ssh("cp-1", *KUBECTL, "delete", "-f", "/root/agent.yaml")


HEALTH = {"kind": "health", "host": "", "detection_time": 4}
"""The lab's API servers keep serving for 5 s after SIGTERM."""
HAPROXY = "/etc/haproxy/haproxy.cfg"
STRICT = (
    "sed -i.before -e '/option redispatch/d' -e 's/retries 3/retries 0/' "
    "-e 's/downinter 500ms //' "
    f"{HAPROXY} && grep -q 'inter 1s rise 1 fall 3' {HAPROXY} && systemctl restart haproxy"
)
"""Makes HAProxy behave like a cloud load balancer. It does not retry a refused connection on
another server, and it needs three failed checks to remove a server."""


def assert_no_request_fails_if_the_load_balancer_only_checks_readyz(cluster: Cluster) -> None:
    """The run stops before finalization, so the new API servers emulate the old minor version."""
    cluster.ssh("lb", STRICT)
    try:
        pawl = cluster.operator(load_balancer=HEALTH, probes=PROBES)
        pawl.complete_status()
        pawl.plan("--to", "1.37.0", "--only", "control-plane", approve=("plan",))
        impacts = {s["disruption"] for s in pawl.steps if "/upgrade/" in s["id"]}
        assert impacts == {
            "the load balancer removes the server during its 5 s shutdown delay; a request on a "
            "persistent HTTP/1.1 connection can fail when the API server exits"
        }
        run = PawlRun(pawl, "--no-wait")
        assert run.finish() == 1, run.diagnostics()
        assert "needs the approval control-plane-finalize" in run.why()
        assert run.done("drain-balancer") == []
        pawl("runs", "abort")
        servers = {
            (a["version"], a["emulation_version"]) for a in pawl.complete_status()["api_servers"]
        }
        assert servers == {("1.37.0", "1.36")}
        measured = pawl.measured()
        assert next(probe for probe in measured.probes if probe.name == "api new").requests > 100
        assert_no_user_impact(measured)
    finally:
        cluster.ssh("lb", f"mv {HAPROXY}.before {HAPROXY} && systemctl restart haproxy")


@pytest.mark.irreversible
def test_full_upgrade_that_is_killed_midway_loses_nothing(kubeadm_lab: Lab, tmp_path: Path) -> None:
    """Continues from the API servers that an aborted run left. The workers and add-ons are then
    rolled back, and upgraded again on new machines. Two hosts have no crictl."""
    policy = {"limits": {"min_api_servers": 2}}
    cluster = Cluster(kubeadm_lab, tmp_path)
    assert_no_request_fails_if_the_load_balancer_only_checks_readyz(cluster)
    pawl = cluster.operator(policy=policy, probes=PROBES)
    config = kubeadm_config(cluster)
    del config["apiServer"]["extraArgs"]  # as if pawl had set the shutdown flags
    set_kubeadm_config(cluster, config)
    for host in ("cp-2", "worker-1"):
        cluster.ssh(host, "mv $(command -v crictl) /root/crictl")
    assert_killed_upgrade_resumes(cluster, pawl, "1.37.0", etcd="3.6.14")

    add_ons = "k8s-app in (kube-proxy, kube-dns)"
    assert images(cluster, "kube-system", add_ons) == {"kube-proxy:v1.37.0", "coredns:v1.14.6"}
    pawl("rollback", "--to=1.36", "--only=nodes,add-ons", "--pool=default", "--yes", "--no-probe")
    assert images(cluster, "kube-system", add_ons) == {"kube-proxy:v1.36.0", "coredns:v1.14.2"}
    assert workers(pawl) == {"worker-1": "1.36.0", "worker-2": "1.36.0"}

    use_groups(kubeadm_lab, pawl.config, "worker")
    pawl.plan("--to", "1.37.0", "--etcd", "keep")
    pawl.run()
    assert images(cluster, "kube-system", add_ons) == {"kube-proxy:v1.37.0", "coredns:v1.14.6"}
    assert [*workers(pawl).values()] == ["1.37.0", "1.37.0"]
    assert not {"worker-1", "worker-2"} & workers(pawl).keys()


def workers(pawl: Pawl) -> dict[str, str]:
    """Return the kubelet version of each worker."""
    nodes = pawl.complete_status()["nodes"]
    return {n["name"]: n["kubelet"] for n in nodes if n["name"].startswith("worker-")}
