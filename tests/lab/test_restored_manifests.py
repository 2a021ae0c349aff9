"""Configuration management restores a finalized node's old manifests during an upgrade."""

import re
from pathlib import Path

from lab.kubeadm.releases import plan_options
from lab.probe import wait
from support.lab.discovery import workstation
from support.lab.fault_injection import NEW as NEW_ETCD
from support.lab.fault_injection import Cluster
from support.lab.hand_edits import FLAGS, MANIFEST, add_audit_and_encryption
from support.lab.incidents import diagnosis, first_command, without_lost_writes
from support.lab.kubeadm import assert_runs
from support.lab.machines import LabMaker
from support.lab.pawl_process import PawlRun
from support.lab.rescue import CONTROL_PLANE, attempts, served_versions
from support.versions import PREBUILT

OLD, NEW = PREBUILT
MANIFESTS = "/etc/kubernetes/manifests"


def test_advice_repairs_the_node_and_the_run_completes(lab_maker: LabMaker, tmp_path: Path) -> None:
    shape = {"layout": "kubeadm", "control_planes": 3, "workers": 2}
    cluster = Cluster(lab_maker("restored", kubernetes=OLD, to=(NEW,), **shape), tmp_path)
    add_audit_and_encryption(cluster)
    for host in CONTROL_PLANE:
        cluster.ssh(host, f"cp -a {MANIFESTS} /root/manifests")
    pawl = workstation(cluster.lab, tmp_path / "pawl", ("1.33", "1.34"))
    pawl.plan(*plan_options(cluster.lab.spec))
    first, _, last = (s["id"].rpartition("/")[2] for s in pawl.steps if "/finalize/" in s["id"])

    with without_lost_writes(cluster):
        run = PawlRun(pawl, hold=[f"before cordon {last}"])
        run.until_held()  # etcd's cluster version has risen.
        pawl("runs", "pause")  # A running pawl would repeat the step while the test repairs it.
        run.go()
        assert run.finish() == 1, run.diagnostics()
        cluster.ssh(first, f"cp /root/manifests/* {MANIFESTS}")
        wait("etcd's crash loop", lambda: attempts(cluster, first, "etcd") >= 3, interval=2)

        advice = " ".join(diagnosis(pawl).split())
        release = re.search(r"etcd\.yaml, and set it to etcd ([\d.]+)\.", advice)
        assert release, advice
        cluster.ssh(first, f"sed -i '/image:/s/:3.*/:{release[1]}-0/' {MANIFESTS}/etcd.yaml")
        assert set(cluster.etcd_versions().values()) == {NEW_ETCD}
        if len(served_versions(cluster)) < len(CONTROL_PLANE):
            status = pawl.ended("status").stdout
            print(status, flush=True)
            assert "pawl rollback" not in status.partition("\nDiagnosis\n")[2].partition("\n\n")[0]
            if "To start it now" in " ".join(status.split()):
                cluster.ssh(first, first_command(status.partition("\nDiagnosis\n")[2]))
        pawl.run(ok=(0, 1))

    assert_runs(cluster, NEW)
    for host in CONTROL_PLANE:
        manifest = cluster.ssh(host, f"cat {MANIFEST}")
        assert [flag for flag in FLAGS if flag not in manifest] == []
