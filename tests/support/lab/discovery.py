"""Runs `pawl init` against a lab."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from lab.cluster import Lab
from pawl.core.adapters.config import load_config
from pawl.core.model.settings.config import Config
from support.lab.fault_injection import eventually


def pawl(at: Path, *argv: str) -> str:
    """Run pawl and return its output, retrying while a busy lab is only partly readable."""
    output: list[str] = []

    def read() -> bool:
        done = subprocess.run(
            [sys.executable, "-m", "pawl", *argv],
            cwd=at, capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode in (0, 1, 3), done.stderr
        output[:] = [done.stdout]
        return done.returncode != 3

    eventually(f"pawl {argv[0]} is complete", read)
    return output[0]


def run_init(lab: Lab, at: Path) -> tuple[Config, dict[str, Any]]:
    """Run `pawl init` and return the lab's own configuration and the generated pawl.yaml."""
    known = load_config(lab.dir.config)
    ssh = known.ssh
    login = ("--ssh-user", ssh.user, "--ssh-key", ssh.key, "--known-hosts", ssh.known_hosts)
    pawl(at, "init", "--kubeconfig", known.api.kubeconfig, *login)
    return known, yaml.safe_load((at / "pawl.yaml").read_text())
