"""The guard hashes a staged file only if its last verification may no longer be valid."""

import hashlib
import os
import subprocess
from importlib import resources
from pathlib import Path

import pytest

from pawl.core.adapters.hosts.runtimes.transfers import DOWNLOAD

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
CHECKSUMS = f"{hashlib.sha256(b'good').hexdigest()}  etcd\n"


def verify(staged: Path, checksums: str = CHECKSUMS, upload: str = "") -> tuple[int, bool]:
    """Return the guard's exit code, and whether it hashed a file."""
    argv = ["sh", "-x", GUARD, f"{staged.parent}/epoch", "5", "5", "", "commit"]
    argv += [upload, str(staged)]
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


@pytest.mark.parametrize("change", ["", "content", "checksum"])
def test_download_is_hashed_again_only_after_a_change(tmp_path: Path, change: str) -> None:
    file = tmp_path / "upload/etcd"
    script = f"curl() {{ printf good; }}\n{DOWNLOAD}"
    argv = ["sh", "-c", script, "sh", str(file), CHECKSUMS[:64], "4", "5", ""]
    subprocess.run(argv, input=b"http://mirror.example/etcd\n", check=True)
    before = file.stat()
    while change == "content" and file.stat().st_ctime_ns == before.st_ctime_ns:
        file.write_text("evil")
    checksums = f"{'0' * 64}  etcd\n" if change == "checksum" else CHECKSUMS
    result = verify(tmp_path / "3.6.0", checksums, str(file.parent))
    assert result == ((74, True) if change else (0, False))
