"""Runs a binary in a sandbox without network access and with one writable directory.

    python -I -S confine.py DIRECTORY BINARY ARGUMENT...

This command executes BINARY, which can read and write below DIRECTORY (its working directory, which
must be accessible to it) and read the system libraries. It cannot open other files, create sockets
of any family, or run other binaries. If root starts it, it runs as `nobody`.

- Landlock (Linux 5.13) restricts file access. It needs no privileges and also applies to root.
- seccomp blocks socket(2), and so both the network and the sockets of local daemons.
- Resource limits restrict CPU time, memory and file size.

Landlock and seccomp are available to unprivileged users and in containers: the default profiles of
Docker (moby 43199) and Podman (containers/common 1081) allow the Landlock system calls. User
namespaces, and therefore bubblewrap, are blocked by those profiles and by Ubuntu 24.04, and
systemd's sandbox requires root. If Landlock is unavailable, `sandbox_blocker` returns the reason,
and the binary must not be run.

This file runs as a standalone script, so that no code runs between fork and exec in a multithreaded
process. It imports only the standard library.
"""

import ctypes
import errno
import os
import platform
import resource
import struct
import sys
from collections.abc import Iterable, Sequence

NOT_STARTED_STATUS = 125
"""The exit status if the sandboxed binary was not started. The reason is printed to standard error
after `ERROR_PREFIX`."""
ERROR_PREFIX = "pawl did not start it: "
NOBODY = 65534
"""The UID of `nobody` on Debian, Ubuntu and Fedora, and the kernel's UID for unmapped users."""

_CREATE, _ADD, _RESTRICT = 444, 445, 446
"""Landlock's system call numbers, which are the same on every architecture."""
_EXECUTE, _WRITE, _READ, _LIST = 1, 2, 4, 8
_RIGHTS = {1: 13, 2: 14, 3: 15, 4: 15}
"""The number of filesystem access rights in each Landlock ABI version; 16 since version 5."""
_SYSTEM_CALLS = {
    "x86_64": (0xC000003E, 41, (425, 248, 249, 250)),
    "aarch64": (0xC00000B7, 198, (425, 217, 218, 219)),
}
"""For each CPU architecture: the AUDIT_ARCH (linux/audit.h), the number of socket(2), and the
numbers of io_uring_setup(2), add_key(2), request_key(2) and keyctl(2)."""
_X32_BIT = 0x40000000
_LIBRARIES = ("/lib", "/lib64", "/usr/lib", "/usr/lib64", "/etc/ld.so.cache")

_libc = ctypes.CDLL(None, use_errno=True)


def command(workdir: str, binary: str, arguments: Iterable[str]) -> list[str]:
    """Return the command line that runs `binary` in a sandbox limited to `workdir`."""
    return [sys.executable, "-I", "-S", __file__, workdir, binary, *arguments]


def chown_to_sandbox_user(workdir: str) -> None:
    """Make the sandbox user the owner of a directory tree, if pawl runs as root.

    Do not write to the directory afterward, because its new owner could have created symlinks in
    it.
    """
    if os.geteuid() == 0:
        for directory, _, files in os.walk(workdir, topdown=False):
            for name in files:
                os.lchown(os.path.join(directory, name), NOBODY, NOBODY)
            os.lchown(directory, NOBODY, NOBODY)


def sandbox_blocker() -> str | None:
    """Return why this machine cannot run a binary in a sandbox, or None if it can."""
    if platform.system() != "Linux":
        return f"pawl cannot run Linux binaries on {platform.system()}"
    if platform.machine() not in _SYSTEM_CALLS:
        return f"pawl cannot sandbox binaries on {platform.machine()}"
    if _landlock_version() < 1:
        return "this machine has no sandbox, which requires Linux 5.13 or newer with Landlock"
    return None


def _landlock_version() -> int:
    """Return the Landlock ABI version, or -1 if Landlock is unavailable."""
    return int(_libc.syscall(_CREATE, None, ctypes.c_size_t(0), ctypes.c_uint32(1)))


def _run(workdir: str, binary: str, arguments: Sequence[str]) -> None:
    """Enter the sandbox and execute the binary. Never returns; raises OSError if setup fails."""
    if reason := sandbox_blocker():
        raise OSError(errno.ENOSYS, reason)
    file = os.open(binary, os.O_RDONLY | os.O_CLOEXEC)
    _set_resource_limits()
    check_result(_libc.prctl(38, 1, 0, 0, 0), "PR_SET_NO_NEW_PRIVS")
    _restrict_files(workdir, file)
    if os.geteuid() == 0:
        os.setgroups([])
        os.setresgid(NOBODY, NOBODY, NOBODY)
        os.setresuid(NOBODY, NOBODY, NOBODY)
    # Fail here if the directory is inaccessible; otherwise its files would appear to be valid.
    os.listdir(workdir)
    restrict_system_calls()
    os.execve(file, [binary, *arguments], os.environ)


def _set_resource_limits() -> None:
    for kind, limit in (
        (resource.RLIMIT_CORE, 0),
        (resource.RLIMIT_CPU, 60),
        (resource.RLIMIT_DATA, 4 << 30),
        (resource.RLIMIT_FSIZE, 16 << 20),
    ):
        hard = resource.getrlimit(kind)[1]
        limit = limit if hard == resource.RLIM_INFINITY else min(limit, hard)
        resource.setrlimit(kind, (limit, limit))


def _restrict_files(workdir: str, binary: int) -> None:
    everything = (1 << _RIGHTS.get(_landlock_version(), 16)) - 1
    rules = check_result(
        _libc.syscall(
            _CREATE, struct.pack("Q", everything), ctypes.c_size_t(8), ctypes.c_uint32(0)
        ),
        "Landlock",
    )
    _allow(rules, binary, _READ | _EXECUTE)
    for path, rights in (
        (workdir, everything & ~_EXECUTE),
        ("/dev/null", _READ | _WRITE),
        *((library, _READ | _LIST | _EXECUTE) for library in _LIBRARIES),
    ):
        if os.path.exists(path):
            opened = os.open(path, os.O_PATH | os.O_CLOEXEC)
            _allow(rules, opened, rights if os.path.isdir(path) else rights & ~_LIST)
    check_result(_libc.syscall(_RESTRICT, ctypes.c_int(rules), ctypes.c_uint32(0)), "Landlock")


def _allow(rules: int, opened: int, rights: int) -> None:
    """Add a Landlock rule that grants `rights` on an open file or directory tree."""
    what = struct.pack("=Qi", rights, opened)
    check_result(
        _libc.syscall(_ADD, ctypes.c_int(rules), ctypes.c_int(1), what, ctypes.c_uint32(0)),
        "Landlock",
    )


def restrict_system_calls(socket_families: Sequence[int] = ()) -> None:
    """Install a seccomp filter that allows socket(2) only for the given address families.

    The filter also blocks io_uring, which can create sockets, and the kernel's keyrings, which may
    hold the user's credentials. System calls of other architectures and of the x32 ABI are all
    blocked, because their numbers differ. The process must have set PR_SET_NO_NEW_PRIVS.
    """
    machine, socket_call, blocked_calls = _SYSTEM_CALLS[platform.machine()]
    load, equals, at_least = 0x20, 0x15, 0x35  # classic BPF (linux/bpf_common.h)
    refuse, allow = (0x06, 0, 0, 0x00050000 | errno.EACCES), (0x06, 0, 0, 0x7FFF0000)
    program = [(load, 0, 0, 4), (equals, 1, 0, machine), refuse]
    program += [(load, 0, 0, 0), (at_least, 0, 1, _X32_BIT), refuse]
    for call in blocked_calls:
        program += [(equals, 0, 1, call), refuse]
    program += [(equals, 1, 0, socket_call), allow, (load, 0, 0, 16)]  # 16: the first argument
    for family in socket_families:
        program += [(equals, 0, 1, family), allow]
    instructions = b"".join(struct.pack("HBBI", *each) for each in (*program, refuse))
    code = ctypes.create_string_buffer(instructions, len(instructions))
    filter_ = ctypes.create_string_buffer(
        struct.pack("HP", len(instructions) // 8, ctypes.addressof(code))
    )
    check_result(_libc.prctl(22, 2, filter_, 0, 0), "seccomp")


def check_result(result: int, what: str) -> int:
    """Return the result of the C library call `what`, or raise OSError if the call failed."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")
    return result


if __name__ == "__main__":
    try:
        _run(sys.argv[1], sys.argv[2], sys.argv[3:])
    except OSError as error:
        print(f"{ERROR_PREFIX}{error}", file=sys.stderr)
        sys.exit(NOT_STARTED_STATUS)
