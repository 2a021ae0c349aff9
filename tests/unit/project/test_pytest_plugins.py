"""Neither a host stall nor a missing prerequisite lets a test session pass in CI."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from support.paths import TESTS

STALLS = """
import signal, time, pytest
from support.host_stalls import HostStalls

PLUGIN = HostStalls()

def pytest_configure(config):
    config.pluginmanager.register(PLUGIN)

@pytest.hookimpl(tryfirst=True)
def pytest_runtest_logreport(report):
    if "quiet" in report.nodeid:
        report.start = report.stop = 0  # excludes real stalls of a busy host

def stall():
    PLUGIN.heartbeat.send_signal(signal.SIGSTOP)
    time.sleep(0.7)
    PLUGIN.heartbeat.send_signal(signal.SIGCONT)
"""


def run_pytest(directory: Path, conftest: str, tests: str) -> subprocess.CompletedProcess[str]:
    (directory / "conftest.py").write_text(conftest)
    (directory / "test_it.py").write_text(f"import conftest, pytest\n{tests}")
    environment = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        [sys.executable, "-m", "pytest"],
        cwd=directory,
        env=os.environ | environment,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("stalled_passes", "quiet_passes", "code"),
    [(True, True, 0), (False, True, 75), (True, False, 1), (False, False, 1)],
)
def test_session_is_inconclusive_only_if_the_host_stalled_during_every_failure(
    tmp_path: Path, stalled_passes: bool, quiet_passes: bool, code: int
) -> None:
    tests = (
        f"def test_stalled(): conftest.stall(); assert {stalled_passes}\n"
        f"def test_quiet(): assert {quiet_passes}\n"
    )
    done = run_pytest(tmp_path, STALLS, tests)
    assert done.returncode == code, done.stdout + done.stderr
    assert ("stalled during test_it.py::test_stalled" in done.stdout) != stalled_passes


@pytest.mark.parametrize(
    ("tests", "code"),
    [
        ("def test_it(): pytest.skip('no etcd')", 1),
        ("@pytest.mark.skipif(True, reason='no etcd')\ndef test_it(): pass", 1),
        ("pytest.skip('no etcd', allow_module_level=True)", 2),
        ("@pytest.mark.xfail(strict=True)\ndef test_it(): assert False", 0),
    ],
    ids=["call", "marker", "module", "xfail"],
)
def test_skipped_test_fails_with_its_reason(tmp_path: Path, tests: str, code: int) -> None:
    done = run_pytest(tmp_path, "pytest_plugins = ['support.no_skips']", tests)
    assert done.returncode == code, done.stdout + done.stderr
    assert ("no etcd" in done.stdout) == bool(code)
