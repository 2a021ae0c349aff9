"""Moves the calling process into a sandbox, and verifies the sandbox from inside.

The sandbox has its own network, mount, PID, IPC and UTS namespaces. Its root is a file system in
memory, with read-only mounts of the given binaries, the system libraries and Python's standard
library. Its only network interface is the loopback. The kernel kills every process and frees the
file system when the sandbox's first process exits.

Root creates the namespaces directly and then gives up its privileges, which also works where user
namespaces are restricted. Any other user needs a user namespace (user_namespaces(7)).
"""

import ctypes
import fcntl
import os
import socket
import struct
import sysconfig
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from pawl.core.adapters.confine import check_result, restrict_system_calls

DIRECTORY = Path("/rehearsal")
"""The working directory inside the sandbox."""
USER = 65533
"""The UID and GID inside the sandbox. Debian reserves this number and systemd leaves it unused, so
no service can inspect the sandbox's processes, as those that run as `nobody` could."""

_NEW_USER_NAMESPACE = 0x10000000
_NEW_NAMESPACES = 0x00020000 | 0x04000000 | 0x08000000 | 0x20000000 | 0x40000000
"""CLONE_NEWNS, CLONE_NEWUTS, CLONE_NEWIPC, CLONE_NEWPID and CLONE_NEWNET (linux/sched.h)."""
_MS_BIND, _MS_REC, _MS_PRIVATE, _MNT_DETACH = 0x1000, 0x4000, 0x40000, 2
_MOUNT_SETATTR, _AT_FDCWD, _AT_RECURSIVE, _READ_ONLY_NOSUID = 442, -100, 0x8000, 3
_PR_SET_DUMPABLE, _PR_SET_NO_NEW_PRIVS = 4, 38
_SIOCGIFFLAGS, _SIOCSIFFLAGS, _IFF_UP = 0x8913, 0x8914, 1
_CAPABILITY_HEADER = struct.pack("Ii", 0x20080522, 0)
_NEW_ROOT = "/proc"
"""Where the new root is assembled. This directory always exists, and contains no file to mount."""
_SYSTEM_PATHS = ("/lib", "/lib64", "/usr/lib", "/usr/lib64", "/dev/null", "/dev/urandom")
_DOCUMENTATION_ADDRESSES = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}

_libc = ctypes.CDLL(None, use_errno=True)


def enter(binaries: Iterable[str]) -> dict[str, str]:
    """Continue in a new sandbox, as its first process. The caller must have only one thread.

    The original process waits for the sandbox and then exits. Installed Python packages cannot be
    imported afterward.

    Returns:
        The path inside the sandbox for each path in `binaries`.

    Raises:
        OSError: The kernel refused to create the sandbox.
    """
    inside = {path: f"/binaries/{number}" for number, path in enumerate(dict.fromkeys(binaries))}
    uid, gid = os.geteuid(), os.getegid()
    # If memory runs out, the kernel must kill the rehearsal rather than another process.
    Path("/proc/self/oom_score_adj").write_text("1000")
    check_result(_libc.unshare(_NEW_NAMESPACES | (_NEW_USER_NAMESPACE if uid else 0)), "unshare")
    if uid:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{USER} {uid} 1")
        Path("/proc/self/gid_map").write_text(f"{USER} {gid} 1")
    if child := os.fork():
        os._exit(1 if os.waitpid(child, 0)[1] else 0)

    system = (*_SYSTEM_PATHS, sysconfig.get_path("stdlib"))
    _replace_root({path: path for path in system if os.path.exists(path)} | inside)
    socket.sethostname("pawl-rehearsal")
    with socket.socket() as control:
        fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    os.environ.clear()

    if uid == 0:
        os.setgroups([])
        os.setresgid(USER, USER, USER)
        os.setresuid(USER, USER, USER)
    check_result(_libc.capset(_CAPABILITY_HEADER, bytes(24)), "capset")
    check_result(_libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "PR_SET_NO_NEW_PRIVS")
    # The components run as the same user, and must not be able to trace this process.
    check_result(_libc.prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0), "PR_SET_DUMPABLE")
    restrict_system_calls((socket.AF_UNIX, socket.AF_INET, socket.AF_INET6, socket.AF_NETLINK))
    return inside


def _replace_root(mounts: Mapping[str, str]) -> None:
    """Switch to an empty root in memory. `mounts` maps host paths to read-only paths in it."""
    os.umask(0o022)
    _mount("none", "/", "", _MS_REC | _MS_PRIVATE)
    _mount("none", _NEW_ROOT, "tmpfs", 0)
    for source, path in mounts.items():
        target = Path(_NEW_ROOT + path)
        target.parent.mkdir(parents=True, exist_ok=True)
        if os.path.isdir(source):
            target.mkdir(exist_ok=True)
        else:
            target.touch()
        _mount(source, str(target), "", _MS_BIND | _MS_REC)
        attributes = struct.pack("4Q", _READ_ONLY_NOSUID, 0, 0, 0)
        arguments = (_AT_FDCWD, bytes(target), _AT_RECURSIVE, attributes, ctypes.c_size_t(32))
        check_result(_libc.syscall(_MOUNT_SETATTR, *arguments), "mount_setattr (Linux 5.12)")
    os.chdir(_NEW_ROOT)
    check_result(_libc.pivot_root(b".", b"."), "pivot_root")
    check_result(_libc.umount2(b".", _MNT_DETACH), "umount")
    Path("/etc").mkdir(exist_ok=True)
    Path("/etc/hosts").write_text("127.0.0.1 localhost pawl-rehearsal\n")
    DIRECTORY.mkdir(exist_ok=True)
    os.chown(DIRECTORY, USER, USER)
    os.chdir(DIRECTORY)


def _mount(source: str, target: str, kind: str, flags: int) -> None:
    encoded = map(os.fsencode, (source, target, kind))
    check_result(_libc.mount(*encoded, ctypes.c_ulong(flags), None), f"mount {source}")


def isolation_gaps() -> Iterator[str]:
    """Yield each way in which the calling process is not isolated. No packet is sent."""
    if os.getpid() != 1:
        yield "other processes are visible"
    capabilities = ctypes.create_string_buffer(24)
    check_result(_libc.capget(_CAPABILITY_HEADER, capabilities), "capget")
    if os.geteuid() == 0 or any(capabilities.raw):
        yield "the process has privileges"
    if any(map(os.path.exists, ("/etc/passwd", "/proc/self", "/sys/class"))):
        yield "the host's files are visible"
    with socket.socket() as control:
        # Some kernel modules add a tunnel device to every network namespace. It stays down.
        for _, name in socket.if_nameindex():
            state = fcntl.ioctl(control, _SIOCGIFFLAGS, struct.pack("16s24x", name.encode()))
            if name != "lo" and struct.unpack_from("H", state, 16)[0] & _IFF_UP:
                yield f"the network interface {name} is up"
    for family, address in _DOCUMENTATION_ADDRESSES.items():
        if _can_create_socket(family, socket.SOCK_DGRAM, (address, 9)):
            yield f"there is a route to {address}"
    # Network namespaces do not separate AF_VSOCK, which connects a VM to its hypervisor.
    if _can_create_socket(socket.AF_VSOCK, socket.SOCK_STREAM):
        yield "AF_VSOCK sockets can be created"


def _can_create_socket(family: int, kind: int, peer: tuple[str, int] | None = None) -> bool:
    try:
        with socket.socket(family, kind) as created:
            return peer is None or created.connect_ex(peer) == 0
    except OSError:
        return False
