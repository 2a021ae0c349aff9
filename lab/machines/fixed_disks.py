"""File systems of a fixed size, which a test can fill without filling the host's disk."""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from lab.shell import run
from lab.store import LabDir, MachineDir
from pawl.core.model.errors import Refused

ROOT_SIZE, ETCD_SIZE = "12G", "2560M"


def _mount_points(machine: MachineDir) -> tuple[Path, Path]:
    return machine.path, (machine.disks / "etcd").resolve()


def mount(machine: MachineDir) -> None:
    """Give a new machine a sparse root disk and an in-memory etcd disk."""
    root, etcd = _mount_points(machine)
    if not root.is_mount():
        image = str(root.with_suffix(".ext4"))
        root.mkdir(parents=True, exist_ok=True)
        run(["mkfs.ext4", "-qF", "-m0", "-O", "^has_journal", image, ROOT_SIZE])
        run(["mount", "-o", "loop,nobarrier,noinit_itable", image, str(root)])
    if not etcd.is_mount():
        etcd.mkdir(parents=True, exist_ok=True)
        run(["mount", "-t", "tmpfs", "-o", f"size={ETCD_SIZE},mode=700", "tmpfs", str(etcd)])


def unmount_all(lab: LabDir) -> None:
    """Unmount the fixed disks of a lab whose machines have stopped."""
    for image in lab.path.glob("machines/*.ext4"):
        for path in filter(Path.is_mount, _mount_points(lab.machine(image.stem))):
            run(["umount", "--lazy", str(path)])


def fill(machine: MachineDir) -> None:
    """Use up the free space of a machine's disks. Raises `Refused` unless they are fixed disks."""
    if not all(map(Path.is_mount, _mount_points(machine))):
        raise Refused([f"{machine.name} shares the host's disk; create a lab with `fixed_disks`"])
    for path in _mount_points(machine):
        with (path / "filler").open("ab", buffering=0) as filler, suppress(OSError):
            margin = 2**24  # for concurrent writers, so that the allocation succeeds
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(path).free - margin)
            while filler.write(bytes(4096)):
                pass


def free(machine: MachineDir) -> None:
    """Revert `fill`."""
    for path in _mount_points(machine):
        (path / "filler").unlink(missing_ok=True)
