"""Determining from a holder identity whether its process is alive."""

import os
import subprocess

from pawl.core.engine.identity import holder_identity, is_alive_locally, known_dead


def test_zombie_process_is_dead() -> None:
    """This happens in a container whose init process does not reap children."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        name = holder_identity(child.pid)
        assert is_alive_locally(name)
        assert child.stdin
        child.stdin.close()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert known_dead(name)


def test_process_in_another_pid_namespace_has_unknown_liveness() -> None:
    """The container has the same hostname, but its PID is unused or another process here."""
    host, boot, namespace, pid, started = holder_identity().split("/")
    for theirs in (started, f"{started}0"):
        name = f"{host}/{boot}/{namespace}0/{pid}/{theirs}"
        assert (known_dead(name), is_alive_locally(name)) == (False, False)
    assert known_dead(f"{host}/{boot}/{namespace}/{pid}/{started}0")
