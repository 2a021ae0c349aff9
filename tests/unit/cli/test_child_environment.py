"""Only pawl's own processes inherit the sudo password."""

import os
import re
import subprocess
import sys
from pathlib import Path

from support.paths import ROOT

SCRIPT = """
import pathlib, subprocess
from pawl.cli.main import main
from pawl.core.verify.prober.process import start_detached

def command(arguments):
    show = ["sh", "-c", "echo ${PAWL_SUDO_PASSWORD-unset}"]
    subprocess.run(show)
    start_detached(show, pathlib.Path(arguments[0])).wait()

main(dispatch=command)
"""


def test_only_a_detached_run_inherits_the_password(tmp_path: Path) -> None:
    log, environment = tmp_path / "log", os.environ | {"PAWL_SUDO_PASSWORD": "secret"}
    printed = subprocess.check_output([sys.executable, "-c", SCRIPT, log], env=environment)
    assert (printed, log.read_bytes()) == (b"unset\n", b"secret\n")


def test_no_module_extends_the_unfiltered_environment() -> None:
    copy = re.compile(r"(\*\*|\| |dict\()os\.environ|os\.environ( \||\.copy)")
    assert [f for f in (ROOT / "src").rglob("*.py") if copy.search(f.read_text())] == []
