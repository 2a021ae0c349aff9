"""Runs `pawl init` against a lab."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import yaml

from lab.cluster import Lab
from pawl.core.adapters.config import load_config
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.settings.config import Config
from support.lab.fault_injection import QUICK, merged
from support.lab.finding_codes import record_codes
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import PROBES
from support.lab.pawl_process import Pawl


def pawl(at: Path, *argv: str) -> str:
    """Run pawl and return its output."""
    command = [sys.executable, "-m", "pawl", *argv]
    done = subprocess.run(command, cwd=at, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1), done.stdout + done.stderr
    record_codes(done.stdout + done.stderr)
    return done.stdout


def run_init(lab: Lab, at: Path) -> tuple[Config, dict[str, Any]]:
    """Run `pawl init` and return the lab's own configuration and the generated pawl.yaml."""
    wait_until_healthy(lab)
    known = load_config(lab.dir.config)
    ssh = known.ssh
    assert ssh is not None
    login = ("--ssh-user", ssh.user, "--ssh-key", ssh.key, "--known-hosts", ssh.known_hosts)
    pawl(at, "init", "--kubeconfig", known.api.kubeconfig, *login)
    return known, yaml.safe_load((at / "pawl.yaml").read_text())


def with_lab_settings(directory: Path, artifacts: ArtifactsConfig, /, **over: Any) -> Path:
    """Add short soaks, the lab's artifact sources, a state directory and the settings in `over`
    to the pawl.yaml in `directory`, and return its path."""
    config = directory / "pawl.yaml"
    additions = {
        "artifacts": msgspec.to_builtins(artifacts),
        "policy": {"soak": dict.fromkeys(("etcd", "control_plane", "node"), 5)},
        "state": str(directory / "state"),
    }
    written = yaml.safe_load(config.read_text())
    config.write_text(yaml.safe_dump(merged(written, merged(additions, over))))
    return config


def initialized_pawl(lab: Lab, directory: Path, **over: Any) -> Pawl:
    """Run `pawl init`, and add only the lab's artifact sources, a policy, a state directory and
    the settings in `over`."""
    known, _ = run_init(lab, directory)
    settings = merged({"policy": QUICK}, over)
    return Pawl(lab, with_lab_settings(directory, known.artifacts, **settings))


def workstation(lab: Lab, directory: Path, minors: tuple[str, str]) -> Pawl:
    """Return pawl with a new configuration and an empty journal."""
    directory.mkdir()
    known, _ = run_init(lab, directory)
    pawl = Pawl(lab, with_lab_settings(directory, known.artifacts, probes=PROBES))
    pawl.minors = minors
    return pawl
