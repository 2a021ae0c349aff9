"""Runs `pawl init` against a lab."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from pawl.core.adapters.config import load_config
from pawl.core.model.settings.config import Config
from pawl.lab.cluster import Lab
from support.lab.fault_injection import eventually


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
