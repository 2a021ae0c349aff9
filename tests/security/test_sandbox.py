"""A sandboxed binary cannot modify files, use the network or read the operator's data.

The tests use bash as the binary, because its built-ins can attempt all of these.
"""

import asyncio
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from pawl.core.adapters import confine
from pawl.core.adapters.hosts.flag_validator import BinaryFlagValidator
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.host_config import FlagUse, HostUse
from pawl.core.model.version import Version
from pawl.core.ports.inuse import HostConfigSnapshot

confined = pytest.mark.skipif(
    bool(confine.sandbox_blocker()), reason=confine.sandbox_blocker() or ""
)


@pytest.fixture
def place() -> Iterator[Path]:
    """Create a directory directly in /tmp, because the sandbox user cannot enter pytest's."""
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        Path(directory, "copy").write_text("ours\n")
        confine.chown_to_sandbox_user(directory)
        yield Path(directory)


def run(place: Path, script: str) -> subprocess.CompletedProcess[str]:
    command = confine.command(str(place), "/bin/bash", ["-c", script])
    return subprocess.run(command, cwd=place, capture_output=True, text=True, check=False)


@confined
def test_binary_can_read_and_write_its_own_directory(place: Path) -> None:
    done = run(place, 'read line <copy; echo "$line" >made; echo gone >/dev/null; echo "$line"')
    assert (done.returncode, done.stdout, done.stderr) == (0, "ours\n", "")
    assert (place / "made").read_text() == "ours\n"


@confined
@pytest.mark.parametrize(
    "tried",
    [
        "echo x >/tmp/pawl-test-outside",
        "echo x >../pawl-test-outside",
        "read line </etc/passwd",
        "read line </proc/self/environ",
        "exec 3<>/dev/tcp/127.0.0.1/9",
        "exec 3<>/dev/udp/127.0.0.1/9",
        "/bin/cat copy",
        "echo '#!/bin/bash' >tool; chmod 700 tool; ./tool",
    ],
)
def test_all_other_access_is_denied(place: Path, tried: str) -> None:
    done = run(place, f"{{ {tried}; }} && echo done")
    assert "Permission denied" in done.stderr
    assert "done" not in done.stdout
    assert not Path("/tmp/pawl-test-outside").exists()


@confined
@pytest.mark.skipif(os.geteuid() != 0, reason="only root has a user to leave")
def test_binary_started_by_root_runs_unprivileged(place: Path) -> None:
    assert run(place, "echo $EUID").stdout == f"{confine.NOBODY}\n"


@confined
@pytest.mark.skipif(os.geteuid() != 0, reason="a non-root user can always enter it")
def test_inaccessible_directory_is_reported_as_a_start_failure(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    done = run(tmp_path, "echo begun")
    assert done.returncode == confine.NOT_STARTED_STATUS
    assert done.stdout == ""
    assert done.stderr.startswith(confine.ERROR_PREFIX)


class StubStore:
    """An artifact store that lists a release but provides no files."""

    async def local_versions(self, component: str) -> list[Version]:
        return [Version.parse("1.37.0")]


def validate_flags(flags: Sequence[str], blocker: str) -> object:
    uses = tuple(FlagUse(component="kubelet", flag=f, path="/x", line=1) for f in flags)
    flag_validator = BinaryFlagValidator(StubStore(), [], sandbox_blocker=lambda: blocker)  # type: ignore[arg-type]
    snapshots = [HostConfigSnapshot(use=HostUse(host="w", flags=uses))]
    return asyncio.run(flag_validator.validate(snapshots, "kubelet", "1.37.0"))


def test_validation_does_not_run_without_a_sandbox() -> None:
    with pytest.raises(Unreachable, match="no Landlock here"):
        validate_flags(["--v=2"], "no Landlock here")
