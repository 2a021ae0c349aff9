"""Finding binaries on hosts where `sudo` uses a restricted PATH."""

import subprocess

import pytest

from pawl.core.adapters.hosts.runtimes.pods import CRICTL_PRELUDE
from pawl.core.planning.rollback.pods import LIST


@pytest.mark.parametrize("script", [CRICTL_PRELUDE, LIST], ids=["run", "restore"])
@pytest.mark.parametrize("directory", ["/usr/local/bin", "/opt/bin"])
def test_crictl_is_found_in_kubespray_directories(directory: str, script: str) -> None:
    """Flatcar uses /opt/bin because its /usr is read-only."""
    done = subprocess.run(
        ["/bin/sh", "-c", f'{script}echo "$PATH"'],
        env={"PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert directory in done.stdout.strip().split(":")
