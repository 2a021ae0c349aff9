"""Build the Debian root file system from which the disks of virtual machines are created."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

from lab.machines.cloudinit import USER
from lab.shell import run
from pawl.core.adapters.files import flock

_PACKAGES = (
    "linux-image-cloud-amd64", "initramfs-tools", "zstd", "systemd", "systemd-sysv", "udev", "dbus",
    "kmod", "e2fsprogs", "procps", "openssh-server", "sudo", "curl", "iproute2", "iptables",
    "conntrack", "ethtool", "socat", "containerd", "runc", "containernetworking-plugins",
)  # fmt: skip
_MMDEBSTRAP = (
    "mmdebstrap",
    "--variant=minbase",
    "--format=directory",
    f"--include={','.join(_PACKAGES)}",
    "--dpkgopt=force-unsafe-io",
    f'--customize-hook=chroot "$1" useradd --create-home --shell /bin/bash --password "*" {USER}',
    "trixie",
)


def build(cache: Path) -> Path:
    """Return a directory with Debian 13 and its kernel, downloading it if it is not cached.

    Raises:
        ToolFailed: mmdebstrap could not download or install the packages.
    """
    root = cache / "vm" / hashlib.sha256(repr(_MMDEBSTRAP).encode()).hexdigest()[:20]
    root.parent.mkdir(parents=True, exist_ok=True)
    with flock(root.with_suffix(".lock")):
        if not root.exists():
            draft = root.with_suffix(".new")
            shutil.rmtree(draft, ignore_errors=True)
            # The mount namespace keeps an interrupted build from leaving mounts in the draft.
            run(["unshare", "--mount", *_MMDEBSTRAP, str(draft)], timeout=3600)
            draft.rename(root)
    return root
