"""`pawl init` on real clusters: what it finds out by itself is what the lab knows of them."""

from __future__ import annotations

from pathlib import Path

from pawl.lab.cluster import Lab
from support.lab.discovery import found, pawl


def agrees(lab: Lab, at: Path) -> None:
    known, written = found(lab, at)
    assert {(h["name"], h["address"], frozenset(h["roles"])) for h in written["hosts"]} == {
        (h.name, h.address, frozenset(h.roles)) for h in known.hosts
    }
    assert written["api"]["endpoint"] == known.api.endpoint
    assert written["load_balancer"] == {"host": "lb"}
    assert written.get("layout", {}).get("kind", "units") == known.layout.kind
    assert {f.stat().st_mode & 0o777 for f in (at / "pki").iterdir()} == {0o600}
    assert "complete" in pawl(at, "status")


def test_machines_of_units(small_lab: Lab, tmp_path: Path) -> None:
    agrees(small_lab, tmp_path)


def test_a_cluster_that_kubeadm_made(kubeadm_lab: Lab, tmp_path: Path) -> None:
    agrees(kubeadm_lab, tmp_path)
    # No flag names it, and `kubeadm upgrade` asks the API with it.
    assert "/etc/kubernetes/admin.conf" in pawl(tmp_path, "status", "-o", "json")
