"""An unprivileged user on a host cannot block an upgrade."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from pawl.core.adapters.hosts.ssh import GUARD

HOLD_LOCK = """
import fcntl, os, sys
lock = open(sys.argv[1], "w")
open("/proc/self/comm", "w").write("lock-holder")
os.setuid(int(sys.argv[2]))
fcntl.lockf(lock, fcntl.LOCK_EX)
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to switch users")
@pytest.mark.parametrize(("user", "installs"), [(0, True), (65534, False)])
def test_only_a_lock_held_by_root_counts_as_a_package_manager(
    tmp_path: Path, user: int, installs: bool
) -> None:
    (tmp_path / "dpkg").mkdir()
    argv = [sys.executable, "-c", HOLD_LOCK, str(tmp_path / "dpkg/lock"), str(user)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        guard = ["sh", "-s", "--", "/nonexistent", "0", "0", "", "package-managers"]
        result = subprocess.run(guard, input=GUARD, capture_output=True, text=True, check=True)
        process.communicate()
    assert ("lock-holder" in result.stdout.splitlines()) is installs


def test_only_root_can_take_the_guard_lock(tmp_path: Path) -> None:
    """The lock's directory may predate pawl and be readable by everyone."""
    tmp_path.chmod(0o755)
    argv = ["sh", "-s", "--", str(tmp_path / "shop.epoch"), "1", "1", "", "claim"]
    subprocess.run(argv, input=GUARD, text=True, check=True)
    assert (tmp_path / "lock").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "shop.epoch").stat().st_mode & 0o777 == 0o644
