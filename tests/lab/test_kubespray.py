"""`pawl init`, an upgrade to the next minor version and a rollback on a kubespray layout."""

from pathlib import Path

import msgspec

from lab.cluster import Lab
from lab.kubeadm.kubespray import BINARIES
from pawl.core.model.settings.layout import LayoutConfig
from support.lab.discovery import run_init
from support.lab.fault_injection import Cluster
from support.lab.machines import ssh
from support.lab.pawl_process import Pawl

MANIFEST = "/etc/kubernetes/manifests/kube-apiserver.yaml"


def api_server(pawl: Pawl) -> tuple[str, str]:
    """Return the version and the emulation version of the only API server."""
    (server,) = pawl.complete_status()["api_servers"]
    return server["version"], server["emulation_version"]


def test_etcd_and_the_control_plane_are_upgraded(kubespray_lab: Lab, tmp_path: Path) -> None:
    known, written = run_init(kubespray_lab, tmp_path)
    layout = msgspec.convert(written["layout"], LayoutConfig)
    assert (layout.kind, layout.binaries) == ("kubeadm", BINARIES)
    assert written["load_balancer"] == {"host": "lb"}
    assert {h["name"]: set(h["roles"]) for h in written["hosts"]} == {
        h.name: set(h.roles) for h in known.hosts
    }
    pawl = Cluster(kubespray_lab, tmp_path).operator()
    pawl.plan("--etcd", "3.6.14", "--only", "etcd")
    pawl.run()

    pawl.plan("--to", "1.37.0", "--only", "control-plane", approve=("plan",))
    assert "needs the approval control-plane-finalize" in pawl.run("--no-wait", ok=(1,))
    assert api_server(pawl) == ("1.37.0", "1.36")
    pawl("rollback", "--yes", "--no-probe")
    assert api_server(pawl) == ("1.36.0", "1.36")
    assert "--emulated-version" not in ssh(kubespray_lab, "cp-1", "cat", MANIFEST)

    pawl.plan("--to", "1.37.0", "--only", "control-plane")
    pawl.run()
    assert {m["version"] for m in pawl.complete_status()["members"]} == {"3.6.14"}
    assert api_server(pawl) == ("1.37.0", "1.37")
    kept = ssh(kubespray_lab, "cp-1", "/opt/pawl/etcd/3.6.8/etcd", "--version")
    assert "3.6.8" in kept, "the old binary is kept for a rollback"
