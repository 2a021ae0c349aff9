"""`pawl init` on real clusters: what it finds out by itself is what the lab knows of them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml
from faulty import eventually

from pawl.core.adapters.config import load_config
from pawl.core.model.settings.config import Config
from pawl.lab.cluster import Lab


def pawl(at: Path, *argv: str) -> str:
    """What the command prints, once it could read all of the cluster: the lab may be busy."""
    told: list[str] = []

    def read() -> bool:
        done = subprocess.run(
            [sys.executable, "-m", "pawl", *argv],
            cwd=at, capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode in (0, 1, 3), done.stderr
        told[:] = [done.stdout]
        return done.returncode != 3

    eventually(f"pawl {argv[0]} is complete", read)
    return told[0]


def found(lab: Lab, at: Path) -> tuple[Config, dict[str, Any]]:
    """What `pawl init` writes of a lab, beside what the lab itself has written."""
    known = load_config(lab.dir.config)
    ssh = known.ssh
    login = ("--ssh-user", ssh.user, "--ssh-key", ssh.key, "--known-hosts", ssh.known_hosts)
    pawl(at, "init", "--kubeconfig", known.api.kubeconfig, *login)
    return known, yaml.safe_load((at / "pawl.yaml").read_text())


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
