"""A real Kubernetes binary starts with only the files that the lab puts into its image."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from lab.archive import runtime_files
from support.binaries import binaries
from support.versions import OLD


@pytest.mark.skipif(os.geteuid() != 0, reason="chroot needs root")
def test_scheduler_starts_in_its_image(tmp_path: Path) -> None:
    """conda-forge's build needs the dynamic loader, although it uses no shared library."""
    scheduler = binaries("kube-scheduler", OLD, tmp_path) / "kube-scheduler"
    for file in runtime_files(scheduler)[1:]:
        copy = tmp_path / file.relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    command = ["chroot", str(tmp_path), "/kube-scheduler", "--version"]
    assert OLD in subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.skipif(os.geteuid() != 0, reason="chroot needs root")
def test_redis_starts_without_the_hosts_library_configuration(tmp_path: Path) -> None:
    for file in runtime_files(Path("/usr/bin/redis-server")):
        copy = tmp_path / file.relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    command = ["chroot", str(tmp_path), "/usr/bin/redis-server", "--version"]
    assert "Redis" in subprocess.run(command, capture_output=True, text=True, check=True).stdout
