"""Whether a process lives, by the name that it has left."""

from __future__ import annotations

import os
import subprocess

from pawl.core.engine.identity import holder_identity, is_alive_locally, known_dead


def test_who_has_ended_is_dead_though_its_parent_has_not_heard_it() -> None:
    """As in a container whose first process collects none."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        name = holder_identity(child.pid)
        assert is_alive_locally(name)
        assert child.stdin
        child.stdin.close()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert known_dead(name)


def test_nobody_can_tell_of_another_container_with_the_same_host_name() -> None:
    """Its pids count in a namespace of their own: here the same number is nobody's, or
    another's."""
    host, boot, namespace, pid, started = holder_identity().split("/")
    for theirs in (started, f"{started}0"):
        name = f"{host}/{boot}/{namespace}0/{pid}/{theirs}"
        assert (known_dead(name), is_alive_locally(name)) == (False, False)
    assert known_dead(f"{host}/{boot}/{namespace}/{pid}/{started}0")
