"""The scripts of the lab's Terraform module do not depend on the user's Python."""

from __future__ import annotations

import subprocess
from pathlib import Path

from lab.immutable.account import copy_module


def test_stop_script_imports_boto3_without_a_python_in_path(tmp_path: Path) -> None:
    copy_module(tmp_path)
    environment = {"PATH": str(tmp_path), "HOME": str(tmp_path)}
    result = subprocess.run(
        [tmp_path / "stop"], env=environment, capture_output=True, text=True, check=False
    )
    assert "NoRegionError" in result.stderr
