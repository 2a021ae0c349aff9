"""Where programs lie on hosts on which `sudo` looks into few directories."""

from __future__ import annotations

import subprocess

import pytest

from pawl.core.adapters.hosts.runtimes.pods import CRICTL_PRELUDE
from pawl.core.planning.rollback.pods import LIST


@pytest.mark.parametrize("script", [CRICTL_PRELUDE, LIST], ids=["run", "restore"])
@pytest.mark.parametrize("directory", ["/usr/local/bin", "/opt/bin"])
def test_crictl_is_found_where_kubespray_has_put_it(directory: str, script: str) -> None:
    """The second is Flatcar's, whose /usr nobody can write."""
    done = subprocess.run(
        ["/bin/sh", "-c", f'{script}echo "$PATH"'],
        env={"PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert directory in done.stdout.strip().split(":")
