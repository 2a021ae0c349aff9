"""Check the host's prerequisites for lab clusters and raise its kernel limits."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

from lab.shell import run
from pawl.core.model.errors import Refused
from pawl.core.model.version import printed_version

_TOOLS = {
    "systemd-nspawn": "systemd-container",
    "ip": "iproute2",
    "iptables": "iptables",
    "containerd": "containerd",
    "runc": "runc",
    "haproxy": "haproxy",
    "sshd": "openssh-server",
    "conntrack": "conntrack",
    "sudo": "sudo",
    "unshare": "util-linux",
    "sysctl": "procps",
}
"""Required commands and their Debian packages. Lab machines share the host's /usr."""

_MONITORING = {
    "prometheus": "prometheus",
    "prometheus-alertmanager": "prometheus-alertmanager",
}

_CRI_O = {"conmon": "conmon"}

_VMS = {
    "qemu-system-x86_64": "qemu-system-x86",
    "mmdebstrap": "mmdebstrap",
    "mkfs.ext4": "e2fsprogs",
}

_LIMITS = {
    # Each systemd, kubelet and containerd holds some tens of inotify instances; the kernel's
    # default of 128 for root is used up by four machines.
    "fs/inotify/max_user_instances": 8192,
    "fs/inotify/max_user_watches": 524288,
    "kernel/pid_max": 4194304,
}

_SYSCTLS = Path("/proc/sys")
_ORIGINAL_LIMITS = Path("/run/pawl-lab-limits")
"""The host's values of the raised limits. Like the raised values, they last until a reboot."""


def check(*, monitoring: bool = False, cri_o: bool = False, vms: bool = False) -> None:
    """Raise `Refused` with a list of all prerequisites that the host is missing."""
    reasons = []
    if os.geteuid() != 0:
        reasons.append("the lab creates namespaces and mounts; run it as root")
    more = (_MONITORING if monitoring else {}) | (_CRI_O if cri_o else {})
    if vms:
        more |= _VMS
        if os.uname().machine != "x86_64":
            reasons.append("the lab's virtual machines require an x86-64 host")
    for tool, package in (_TOOLS | more).items():
        path = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
        if shutil.which(tool, path=path) is None:
            reasons.append(f"{tool} is missing; install the package {package}")
    if not Path("/usr/lib/cni/bridge").exists():
        reasons.append(
            "/usr/lib/cni/bridge is missing; install the package containernetworking-plugins"
        )
    if "overlay" not in Path("/proc/filesystems").read_text():
        reasons.append("the kernel offers no overlay file system (modprobe overlay)")
    if reasons:
        raise Refused(reasons)


def containerd_version() -> str:
    """Return the version of the host's containerd, which every lab node starts with."""
    return printed_version("containerd", run(["/usr/bin/containerd", "--version"]))


def raise_limits(sysctls: Path = _SYSCTLS, originals: Path = _ORIGINAL_LIMITS) -> None:
    """Raise host-wide limits that several labs would hit, and save their values in `originals`."""
    for name, minimum in _LIMITS.items():
        with suppress(OSError):
            current = (sysctls / name).read_text()
            if int(current) < minimum:
                (originals / name).parent.mkdir(parents=True, exist_ok=True)
                (originals / name).write_text(current)
                (sysctls / name).write_text(str(minimum))


def restore_limits(sysctls: Path = _SYSCTLS, originals: Path = _ORIGINAL_LIMITS) -> None:
    """Revert `raise_limits`, except for limits that someone else has changed since."""
    for name, minimum in _LIMITS.items():
        with suppress(OSError):
            if int((sysctls / name).read_text()) == minimum:
                (sysctls / name).write_text((originals / name).read_text())
    shutil.rmtree(originals, ignore_errors=True)
