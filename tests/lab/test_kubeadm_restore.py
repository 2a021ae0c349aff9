"""Restore a snapshot with kubeadm's static pods, with pawl killed in each phase."""

import subprocess
from pathlib import Path

from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker, ssh
from support.lab.pawl_process import Pawl
from support.versions import OLD

PHASES = (
    "Restoring the snapshot",
    "Stopping kube-apiserver",
    "Stopping etcd",
    "Moving the old data",
    "Starting etcd",
    "Verifying revision",
    "Starting kube-controller-manager",
)
"""The progress messages at which pawl is killed. Each attempt starts from the state that the
previous one left, so the control plane has to start only once."""
RESTART_KUBELET_WITHOUT_API = """
cd /etc/kubernetes && mkdir -p pawl-restore
[ ! -e manifests/kube-apiserver.yaml ] || mv manifests/kube-apiserver.yaml pawl-restore
while pgrep -x kube-apiserver; do sleep 1; done
systemctl restart kubelet
"""
"""Such a kubelet does not stop etcd when its manifest is removed."""


def kill_restore(pawl: Pawl, snapshot: str, phase: str) -> None:
    argv, output = pawl.argv("etcd", "restore", snapshot, "--yes"), ""
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True, env=pawl.environment) as process:
        assert process.stderr is not None
        for line in process.stderr:
            output += line
            if line.startswith(phase):
                process.kill()
                return
    raise AssertionError(f"The restore ended before {phase!r}:\n{output}")


def test_restore_completes_after_a_kill_in_each_phase(lab_maker: LabMaker, tmp_path: Path) -> None:
    lab = lab_maker("restore", layout="kubeadm", kubernetes=OLD, workers=0)
    pawl = Cluster(lab, tmp_path).operator()

    def write(value: str) -> int:
        """Label a namespace, and return the revision of that write."""
        ssh(lab, "cp-1", *KUBECTL, f"label --overwrite namespace default written={value}")
        return int(read("resourceVersion"))

    def read(field: str = "labels.written") -> str:
        command = f"get namespace default -o jsonpath={{.metadata.{field}}}"
        return ssh(lab, "cp-1", *KUBECTL, command)

    write("before-snapshot")
    snapshot = pawl.json("etcd", "snapshot")["path"]
    seen = write("after-snapshot")
    for phase in PHASES:
        kill_restore(pawl, snapshot, phase)
        if phase == "Stopping kube-apiserver":
            ssh(lab, "cp-1", RESTART_KUBELET_WITHOUT_API)
    assert read() == "before-snapshot"
    assert write("after-restore") > seen

    result = pawl.json("etcd", "restore", snapshot, "--yes", "--finish")
    wait_until_healthy(lab)
    assert read() == "after-restore"
    original = result["previous_data"]["cp-1"][0]
    assert ssh(lab, "cp-1", f"grep -rl after-snapshot {original}", check=False)
    assert ssh(lab, "cp-1", f"find {Path(original).parent} -name 'pawl-*'") == ""
    assert ssh(lab, "cp-1", "ls -A /etc/kubernetes/pawl-restore") == ""
