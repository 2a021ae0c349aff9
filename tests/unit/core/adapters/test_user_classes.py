"""Custom classes load from PYTHONPATH, however Python was started."""

import os
import subprocess
import sys
from pathlib import Path

import pawl

LOAD = """
import sys
sys.path.insert(0, sys.argv[1])
from pawl.core.adapters.user_classes import load_class
print(load_class("artifacts.sources", "team_sources:Mirror").__name__)
"""


def test_class_in_pythonpath_is_found_when_started_like_pipx_does(tmp_path: Path) -> None:
    (tmp_path / "team_sources.py").write_text("class Mirror: ...\n")
    result = subprocess.run(
        [sys.executable, "-E", "-B", "-c", LOAD, str(Path(pawl.__file__).parents[1])],
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.stdout == "Mirror\n", result.stderr
