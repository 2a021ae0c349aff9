"""A program that is asked here can change nothing, reach nobody and read nothing of the operator's.

bash stands for it, because it can try all of that without another program.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from pawl.core.adapters import confine
from pawl.core.adapters.hosts.oracle import CachedOracle
from pawl.core.model.errors import Unreachable
from pawl.core.model.version import Version
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.preflight.host_config.facts import FlagUse, HostUse

confined = pytest.mark.skipif(bool(confine.sandbox_blocker()), reason=confine.sandbox_blocker())


@pytest.fixture
def place() -> Iterator[Path]:
    """Below /tmp itself: pytest's own directories are closed to `nobody`."""
    with tempfile.TemporaryDirectory(dir="/tmp") as made:
        Path(made, "copy").write_text("ours\n")
        confine.chown_to_sandbox_user(made)
        yield Path(made)


def run(place: Path, script: str) -> subprocess.CompletedProcess[str]:
    command = confine.command(str(place), "/bin/bash", ["-c", script])
    return subprocess.run(command, cwd=place, capture_output=True, text=True, check=False)


@confined
def test_it_reads_and_writes_in_its_own_place(place: Path) -> None:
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
def test_all_else_is_refused(place: Path, tried: str) -> None:
    done = run(place, f"{{ {tried}; }} && echo done")
    assert "Permission denied" in done.stderr
    assert "done" not in done.stdout
    assert not Path("/tmp/pawl-test-outside").exists()


@confined
@pytest.mark.skipif(os.geteuid() != 0, reason="only root has a user to leave")
def test_roots_program_is_nobodys(place: Path) -> None:
    assert run(place, "echo $EUID").stdout == f"{confine.NOBODY}\n"


@confined
@pytest.mark.skipif(os.geteuid() != 0, reason="its own files lie open to an ordinary user")
def test_a_place_that_it_cannot_enter_is_told_and_not_taken_for_an_answer(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    done = run(tmp_path, "echo begun")
    assert done.returncode == confine.NOT_STARTED_STATUS
    assert done.stdout == ""
    assert done.stderr.startswith(confine.ERROR_PREFIX)


class Held:
    """An artefact store that has every release, and gives none."""

    async def local_versions(self, component: str) -> list[Version]:
        return [Version.parse("1.37.0")]


def ask(flags: Sequence[str], why_not: str) -> object:
    uses = tuple(FlagUse(component="kubelet", flag=f, path="/x", line=1) for f in flags)
    oracle = CachedOracle(Held(), [], sandbox_blocker=lambda: why_not)  # type: ignore[arg-type]
    readings = [HostConfigSnapshot(use=HostUse(host="w", flags=uses))]
    return asyncio.run(oracle.validate(readings, "kubelet", "1.37.0"))


def test_where_nothing_can_be_confined_nothing_is_asked() -> None:
    with pytest.raises(Unreachable, match="no Landlock here"):
        ask(["--v=2"], "no Landlock here")
