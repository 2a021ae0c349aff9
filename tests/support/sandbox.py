"""Runs Python code in the rehearsal's sandbox."""

import os
import subprocess
import sys
import textwrap

import pytest

from support.source_cluster import python_environment

needs_sandbox = pytest.mark.skipif(
    sys.platform != "linux"
    or subprocess.run(
        ["unshare", *(["--map-root-user"] if os.geteuid() else []), "--net", "--mount", "true"],
        capture_output=True,
        check=False,
    ).returncode
    != 0,
    reason="this user cannot create namespaces",
)


def run_python(*parts: str, stdin: bytes = b"") -> str:
    """Run the parts as one program in a new process, and return its output."""
    done = subprocess.run(
        [sys.executable, "-c", "\n".join(map(textwrap.dedent, parts))],
        input=stdin,
        capture_output=True,
        env=python_environment() | {"PRIVATE_VARIABLE": "1"},
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout.decode()
