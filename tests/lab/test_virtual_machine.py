"""Upgrade, reboot and roll back a worker that is a virtual machine with cgroup v2.

Without KVM, the worker is also a very slow host, which tests pawl's default timeouts.
"""

import json
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import msgspec
import yaml

from lab.cluster import Lab
from lab.kubeadm.releases import PAUSE
from lab.roles.load_balancer import NODE_PORTS
from lab.workloads import NAMESPACE
from support.lab.discovery import run_init
from support.lab.ecosystem.clients import traffic
from support.lab.fault_injection import QUICK, Cluster, merged
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.version_results import record
from support.versions import NEW, OLD

VM = "worker-2"
BOOT_ID = "/proc/sys/kernel/random/boot_id"


def kubectl(cluster: Cluster, *arguments: str) -> str:
    return cluster.ssh("cp-1", *KUBECTL, "-n", NAMESPACE, *arguments)


def reduce_workloads(cluster: Cluster) -> None:
    """Keep only two web servers, with a readiness probe that an emulated CPU can answer."""
    kubectl(cluster, "delete", "deploy,sts,svc,pdb", "-l", "app in (backend,redis)")
    web = {"name": "web", "readinessProbe": {"periodSeconds": 3, "timeoutSeconds": 10}}
    patch = {"spec": {"replicas": 2, "template": {"spec": {"containers": [web]}}}}
    kubectl(cluster, "patch", "deploy/web", "-p", json.dumps(patch))
    kubectl(cluster, "rollout", "status", "deploy/web", "--timeout=10m")


def pawl_with_defaults(lab: Lab, directory: Path) -> Pawl:
    """Run `pawl init`, and add only the lab's artifact sources and short soaks."""
    known, written = run_init(lab, directory)
    additions = {
        "artifacts": msgspec.to_builtins(known.artifacts),
        "policy": {"soak": QUICK["soak"]},
    }
    (directory / "pawl.yaml").write_text(yaml.safe_dump(merged(written, additions)))
    return Pawl(lab, directory / "pawl.yaml")


def get_web(address: str) -> None:
    """Send one request to a NodePort, bypassing the load balancer and its retries."""
    with closing(HTTPConnection(address, NODE_PORTS["web"], timeout=30)) as connection:
        connection.request("GET", "/")
        if (status := connection.getresponse().status) != 200:
            raise HTTPException(f"status {status}")


def assert_vm_runs(cluster: Cluster, version: str) -> None:
    """Assert that the VM has this release, and starts a new pod in a systemd scope of cgroup v2."""
    node = json.loads(kubectl(cluster, "get", "node", VM, "-o", "json"))
    assert node["status"]["nodeInfo"]["kubeletVersion"] == f"v{version}"
    query = ("dpkg-query", "-W", "-f", "${Version} ${db:Status-Want}", "kubelet")
    assert cluster.ssh(VM, *query) == f"{version}-1.1 hold"
    config = yaml.safe_load(cluster.ssh(VM, "cat", "/var/lib/kubelet/config.yaml"))
    assert (config["cgroupDriver"], config["enforceNodeAllocatable"]) == ("systemd", ["pods"])

    spec = json.dumps({"spec": {"nodeSelector": {"kubernetes.io/hostname": VM}}})
    kubectl(cluster, "run", "new", f"--image=registry.k8s.io/pause:{PAUSE}", f"--overrides={spec}")
    kubectl(cluster, "wait", "--for=condition=Ready", "--timeout=10m", "pod/new")
    status = json.loads(kubectl(cluster, "get", "pod/new", "-o", "json"))["status"]
    container = status["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    scope = f"/sys/fs/cgroup/kubepods.slice/*/*/cri-containerd-{container}.scope"
    assert "populated 1" in cluster.ssh(VM, f"cat {scope}/cgroup.events")
    kubectl(cluster, "delete", "--timeout=10m", "pod/new")


def test_worker_is_upgraded_rebooted_and_rolled_back(lab_maker: LabMaker, tmp_path: Path) -> None:
    lab = lab_maker("vm", layout="kubeadm", kubernetes=OLD, workers=2, vms=(VM,))
    cluster = Cluster(lab, tmp_path)
    reduce_workloads(cluster)
    cluster.ssh(VM, "touch", "/run/reboot-required")
    boot_id = cluster.ssh(VM, "cat", BOOT_ID)
    pawl = pawl_with_defaults(lab, tmp_path)
    before = pawl.complete_status()
    pawl.plan("--to", NEW, "--etcd", "keep", "--reboot", "if-required")

    request = partial(get_web, lab.machine("cp-1").address())
    # At four requests per second, some failed while the emulated CPU also started a pod.
    with traffic({"web": request}, interval=1) as responses:
        run = PawlRun(pawl)
        run.assert_completes(timeout=3600)
        assert cluster.ssh(VM, "cat", BOOT_ID) != boot_id
        assert_vm_runs(cluster, NEW)
        after, measured = pawl.complete_status(), pawl.measured()

        pawl("rollback", "--to", OLD, "--node", VM, "--yes", "--no-probe")
        assert_vm_runs(cluster, OLD)

    web = responses["web"]
    assert web.succeeded
    assert web.failed == []
    assert measured.etcd is not None
    assert measured.etcd.lost == 0
    note = (
        f"one worker is a Debian 13 VM ({cluster.ssh(VM, 'systemd-detect-virt')}) with cgroup v2 "
        "and the systemd cgroup driver, and was also rebooted and rolled back; "
        f"{len(web.failed)} of {len(web.succeeded):,} application requests failed"
    )
    record("vm", "kubeadm", before, after, measured, note)
