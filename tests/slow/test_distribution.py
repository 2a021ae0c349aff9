"""Build the sdist and the wheel, and use the wheel as a user would, outside the checkout."""

import re
import subprocess
import sys
import zipfile
from os import environ
from pathlib import Path

import pytest

from pawl import __version__
from support.paths import ROOT

NAME = f"kubepawl-{__version__}"


def run(*command: str | Path, cwd: Path, exit_code: int = 0) -> str:
    """Run a command that cannot import the checkout, and return its standard output."""
    env = {name: value for name, value in environ.items() if name != "PYTHONPATH"}
    result = subprocess.run(
        command, cwd=cwd, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    assert result.returncode == exit_code, result.stdout + result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel from the sdist, which also shows that the sdist is complete."""
    dist = tmp_path_factory.mktemp("dist")
    build = (sys.executable, "-m", "hatchling", "build", "--directory", dist, "--target")
    run(*build, "sdist", cwd=ROOT)
    run("tar", "-xf", f"{NAME}.tar.gz", cwd=dist)
    run(*build, "wheel", cwd=dist / NAME)
    return dist / f"{NAME}-py3-none-any.whl"


def test_wheel_contains_every_file_of_the_package_and_nothing_else(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        packaged = {name for name in archive.namelist() if ".dist-info/" not in name}
    files = (path for path in (ROOT / "src/pawl").rglob("*") if "__pycache__" not in path.parts)
    assert packaged == {str(path.relative_to(ROOT / "src")) for path in files if path.is_file()}


def test_installed_wheel_runs_the_demo_without_extras(wheel: Path, tmp_path: Path) -> None:
    pins = re.findall(r"(?m)^(\S+==[^\\\n]+)", (ROOT / "requirements.lock").read_text())
    constraints, venv = tmp_path / "constraints.txt", tmp_path / "venv"
    constraints.write_text("\n".join(pins))
    run(sys.executable, "-m", "venv", "--without-pip", venv, cwd=tmp_path)
    pip = (sys.executable, "-m", "pip", "--python", venv / "bin/python")
    run(*pip, "install", "--no-compile", "--constraint", constraints, wheel, cwd=tmp_path)

    pawl = venv / "bin/pawl"
    assert __version__ in run(pawl, "--version", cwd=tmp_path)
    assert "simulated" in run(pawl, "demo", cwd=tmp_path).lower()
    (config,) = tmp_path.glob("*/pawl.yaml")
    # The simulator sends no traffic, so the report is incomplete.
    assert run(pawl, "report", cwd=config.parent).startswith("# demo")
