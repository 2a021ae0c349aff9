"""`pawl init` on real clusters discovers the same configuration that the lab generated."""

import json
from pathlib import Path

import yaml

from lab.cluster import Lab
from support.lab.discovery import pawl, run_init


def assert_init_matches_lab(lab: Lab, at: Path) -> None:
    known, written = run_init(lab, at)
    assert {(h["name"], h["address"], frozenset(h["roles"])) for h in written["hosts"]} == {
        (h.name, h.address, frozenset(h.roles)) for h in known.hosts
    }
    assert written["api"]["endpoint"] == known.api.endpoint
    assert written["load_balancer"] == {"host": "lb"}
    assert written.get("layout", {}).get("kind", "units") == known.layout.kind
    assert {f.stat().st_mode & 0o777 for f in (at / "pki").iterdir()} == {0o600}
    assert " s, complete" in pawl(at, "status")


def test_init_discovers_a_systemd_cluster(small_lab: Lab, tmp_path: Path) -> None:
    assert_init_matches_lab(small_lab, tmp_path)


def test_init_discovers_a_kubeadm_cluster(kubeadm_lab: Lab, tmp_path: Path) -> None:
    assert_init_matches_lab(kubeadm_lab, tmp_path)
    # No flag refers to this file, but `kubeadm upgrade` uses it to reach the API server.
    assert "/etc/kubernetes/admin.conf" in pawl(tmp_path, "status", "-o", "json")


def test_workers_are_read_from_the_api(kubeadm_lab: Lab, tmp_path: Path) -> None:
    known, written = run_init(kubeadm_lab, tmp_path)
    written["hosts"] = [h for h in written["hosts"] if h["roles"] != ["worker"]]
    (tmp_path / "pawl.yaml").write_text(yaml.safe_dump(written | {"workers": {"from_api": True}}))
    hosts = json.loads(pawl(tmp_path, "status", "-o", "json"))["hosts"]
    assert {(h["name"], h["address"]) for h in hosts if h["reachable"]} == {
        (h.name, h.address) for h in known.hosts
    }
