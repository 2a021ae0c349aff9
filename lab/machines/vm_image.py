"""Build the Debian root file system from which the disks of virtual machines are created."""

import hashlib
import shutil
from pathlib import Path

from lab.machines.cloudinit import USER
from lab.shell import run
from pawl.core.adapters.files import flock

_SYSTEM = (
    "linux-image-cloud-amd64", "initramfs-tools", "zstd", "systemd", "systemd-sysv", "udev", "dbus",
    "kmod", "e2fsprogs", "procps", "openssh-server", "sudo", "iproute2",
)  # fmt: skip
_NODE = (
    "curl", "iptables", "conntrack", "ethtool", "socat", "containerd", "runc",
    "containernetworking-plugins",
)  # fmt: skip
_MMDEBSTRAP = (
    "mmdebstrap",
    "--variant=minbase",
    "--format=directory",
    "--dpkgopt=force-unsafe-io",
    f'--customize-hook=chroot "$1" useradd --create-home --shell /bin/bash --password "*" {USER}',
)


def build(cache: Path, suite: str = "trixie", packages: tuple[str, ...] = _NODE) -> Path:
    """Return a directory with Debian, its kernel and `packages`, downloading it if necessary.

    Raises:
        ToolFailed: mmdebstrap could not download or install the packages.
    """
    command = (*_MMDEBSTRAP, f"--include={','.join((*_SYSTEM, *packages))}", suite)
    root = cache / "vm" / hashlib.sha256(repr(command).encode()).hexdigest()[:20]
    root.parent.mkdir(parents=True, exist_ok=True)
    with flock(root.with_suffix(".lock")):
        if not root.exists():
            draft = root.with_suffix(".new")
            shutil.rmtree(draft, ignore_errors=True)
            # The mount namespace keeps an interrupted build from leaving mounts in the draft.
            run(["unshare", "--mount", *command, str(draft)], timeout=3600)
            draft.rename(root)
    return root
