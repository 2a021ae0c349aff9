"""Prepares a cluster that Kubespray installed for an upgrade."""

import json
import os
import shlex
import subprocess
from pathlib import Path

from lab import workloads
from lab.artifacts import LAB_ARTIFACTS
from lab.cluster import Lab
from lab.kubespray.installer import Kubespray
from support.lab import discovery
from support.lab.machines import ssh
from support.lab.pawl_process import Pawl

NODES = ("node-1", "node-2", "node-3")
KUBECTL = "/usr/local/bin/kubectl --kubeconfig /etc/kubernetes/admin.conf"


def wait_for_pods(lab: Lab) -> None:
    ssh(lab, "node-1", KUBECTL, "wait --for=condition=Ready pods --all -A --timeout=60s")


class KubesprayPawl(Pawl):
    """Checks the cluster's health with kubectl, because it does not trust the lab's CA."""

    def when_healthy(self, *words: str) -> subprocess.CompletedProcess[str]:
        wait_for_pods(self._lab)
        return self.ended(*words)


def provided_checkout() -> Path:
    """Return the checkout of Kubespray 2.31 that the tester provides."""
    checkout = Path(os.environ.get("PAWL_TEST_KUBESPRAY", "")).resolve()
    assert (checkout / "cluster.yml").exists(), "set PAWL_TEST_KUBESPRAY to a Kubespray checkout"
    return checkout


def deploy(lab: Lab, *names: str) -> None:
    """Deploy `web` and the named sample workloads, and wait until they are ready."""
    for node in NODES:
        ssh(lab, node, "/usr/local/bin/ctr -n k8s.io images import /opt/pawl/containers/lab.tar")
    objects = (*workloads.access(), *workloads.applications())
    items = [o for o in objects if o["metadata"]["name"] in (workloads.NAMESPACE, "web", *names)]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    ssh(lab, "node-1", f"echo {shlex.quote(manifest)} | {KUBECTL} apply -f -")
    ssh(lab, "node-1", KUBECTL, f"-n {workloads.NAMESPACE} rollout status deploy --timeout=60s")
    wait_for_pods(lab)


def initialize(kubespray: Kubespray, directory: Path) -> Pawl:
    """Run `pawl init`, and add only short soaks and the lab's artifact sources."""
    options = {
        "kubeconfig": kubespray.kubeconfig,
        "inventory": kubespray.inventory,
        "kubespray": kubespray.checkout,
        "known-hosts": kubespray.lab.dir.ssh / "known_hosts",
    }
    discovery.pawl(directory, "init", *(f"--{name}={path}" for name, path in options.items()))
    return KubesprayPawl(kubespray.lab, discovery.with_lab_settings(directory, LAB_ARTIFACTS))
