"""Identify the process that holds a lock, with a name that no later process can reuse.

A PID alone is reused, but it is unique together with the start time, PID namespace and boot ID. A
later pawl process on the same machine can therefore check whether the holder is still alive.
Containers that share a host name cannot see each other's processes, so they cannot check this.
"""

import os
import socket
from pathlib import Path

from pawl.core.verify.prober.process import start_time

SEPARATOR = "/"


def _boot_id() -> str:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return "unknown"


def _namespace() -> str:
    """Return the ID of this process's PID namespace."""
    try:
        return os.readlink("/proc/self/ns/pid").strip("pid:[]")
    except OSError:
        return "unknown"


def holder_identity(pid: int | None = None) -> str:
    """Return the identity of a process as "host/boot-id/pid-namespace/pid/start-time"."""
    pid = pid or os.getpid()
    machine = (socket.gethostname(), _boot_id(), _namespace())
    return SEPARATOR.join((*machine, str(pid), str(start_time(pid))))


def known_dead(name: str) -> bool:
    """Return whether the process that holds a lock or Lease ran on this machine and has exited.

    Only then can its Lease be taken before it expires.
    """
    parts = _local_identity_parts(name)
    if not parts:
        return False
    if parts[1] != _boot_id():
        return parts[1] != "unknown"
    return parts[2] == _namespace() and str(start_time(int(parts[3]))) != parts[4]


def is_alive_locally(name: str) -> bool:
    """Return whether the process that holds a lock or Lease is running on this machine.

    Returns False if that cannot be determined, for example for a process in another container.
    """
    parts = _local_identity_parts(name)
    return parts[1:3] == [_boot_id(), _namespace()] and not known_dead(name)


def _local_identity_parts(name: str) -> list[str]:
    """Split the identity string of a lock-holding process into its fields. Returns [] if it is
    malformed or belongs to another machine."""
    parts = name.split(SEPARATOR)
    is_local = len(parts) == 5 and parts[0] == socket.gethostname() and parts[3].isdecimal()
    return parts if is_local else []
