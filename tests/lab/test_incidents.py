"""After an upgrade of a hand-edited kubeadm cluster, pawl's first advice resolves each incident."""

from pathlib import Path

from support.lab import incidents
from support.lab.discovery import workstation
from support.lab.fault_injection import Cluster
from support.lab.hand_edits import add_audit_and_encryption
from support.lab.health import wait_until_healthy
from support.lab.machines import LabMaker
from support.lab.rescue import restore_version
from support.versions import PREBUILT

OLD, NEW = PREBUILT


def test_first_advice_resolves_four_incidents(lab_maker: LabMaker, tmp_path: Path) -> None:
    """The incidents share one upgrade, so only the last one completes the rollback."""
    shape = {"layout": "kubeadm", "control_planes": 3, "workers": 2}
    cluster = Cluster(lab_maker("inc", kubernetes=OLD, to=(NEW,), **shape), tmp_path)
    add_audit_and_encryption(cluster)
    pawl = workstation(cluster.lab, tmp_path / "pawl", ("1.33", "1.34"))
    pawl.plan("--to", NEW, "--etcd", "keep")
    pawl.run()
    wait_until_healthy(cluster.lab)

    incidents.missing_audit_policy(cluster, pawl)
    incidents.backup_manifest(cluster, pawl)
    restore_version(cluster, NEW)
    incidents.flapping_api_servers(cluster, pawl)
    restore_version(cluster, NEW)
    incidents.three_unrelated_faults(cluster, pawl)
