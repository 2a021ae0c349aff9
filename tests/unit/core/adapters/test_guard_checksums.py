"""The guard hashes a staged file only if its last verification may no longer be valid."""

from __future__ import annotations

import hashlib
import os
import subprocess
from importlib import resources
from pathlib import Path

import pytest

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
CHECKSUMS = f"{hashlib.sha256(b'good').hexdigest()}  etcd\n"


def verify(staged: Path, checksums: str = CHECKSUMS) -> tuple[int, bool]:
    """Return the guard's exit code, and whether it hashed a file."""
    argv = ["sh", "-x", GUARD, f"{staged.parent}/epoch", "5", "5", "", "commit", "", str(staged)]
    done = subprocess.run(argv, input=checksums, capture_output=True, text=True, check=False)
    return done.returncode, "+ digest " in done.stderr


@pytest.fixture
def staged(tmp_path: Path) -> Path:
    directory = tmp_path / "3.6.0"
    directory.mkdir()
    (directory / "etcd").write_text("good")
    assert verify(directory) == (0, True)
    return directory


def test_unchanged_file_is_hashed_once_a_day(staged: Path) -> None:
    assert verify(staged) == (0, False)
    yesterday = (staged / ".checksums").stat().st_mtime - 25 * 3600
    os.utime(staged / ".checksums", (yesterday, yesterday))
    assert verify(staged) == (0, True)


def test_change_that_keeps_the_size_and_modification_time_is_rejected(staged: Path) -> None:
    file = staged / "etcd"
    before = file.stat()
    while file.stat().st_ctime_ns == before.st_ctime_ns:  # The clock may be coarse.
        file.write_text("evil")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert verify(staged) == (74, True)


@pytest.mark.parametrize("checksums", ["", f"{'0' * 64}  etcd\n", f"{CHECKSUMS}{'0' * 64}  more\n"])
def test_other_checksums_are_rejected(staged: Path, checksums: str) -> None:
    assert verify(staged, checksums)[0] == 74
