"""The on-disk layout of lab clusters, and the locks that serialize lab commands.

    /var/lib/pawl/labs/            PAWL_LAB_ROOT
    ├── .lock                      held briefly while an index or slot is allocated
    └── NAME/                      0700
        ├── lab.json  .lock        the lab's specification and its lock
        ├── pawl.yaml              pawl's configuration for this cluster
        ├── pki/  ssh/             CAs, certificates, keys, known_hosts
        ├── disks/MACHINE/etcd     data disks, which outlive their machine (disks links to tmpfs)
        └── machines/MACHINE/      spec.json, runtime.json, console.log, and upper/ work/ scratch/,
                                   which are deleted with the machine

Locks use flock(2), so the kernel releases them when the holding process exits for any reason.
"""

import contextlib
import hashlib
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

import msgspec

from lab.spec import LabSpec, MachineSpec
from pawl.core.adapters.files import flock
from pawl.core.model.errors import Refused


def default_root() -> Path:
    return Path(os.environ.get("PAWL_LAB_ROOT", "/var/lib/pawl/labs"))


def write(path: Path, data: bytes | str, mode: int = 0o644) -> None:
    """Replace a file atomically, without ever granting more permissions than `mode`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.new-{os.getpid()}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode)
    with os.fdopen(descriptor, "wb") as out:
        out.write(data.encode() if isinstance(data, str) else data)
    os.chmod(temporary, mode)
    os.replace(temporary, path)


MEMORY = Path("/dev/shm")
MEMORY_FREE = 2 << 30
"""Free bytes required in /dev/shm for a lab's data disks. Each etcd disk uses about 100 MB."""


class MachineDir:
    """The files and directories of one lab machine."""

    def __init__(self, lab: Path, name: str) -> None:
        self.path = lab / "machines" / name
        self.name = name
        self.spec_file = self.path / "spec.json"
        self.runtime_file = self.path / "runtime.json"
        self.console = self.path / "console.log"
        self.upper = self.path / "upper"
        self.work = self.path / "work"
        self.scratch = self.path / "scratch"
        self.mount = self.path / "mount"
        self.disks = lab / "disks" / name

    def read(self) -> MachineSpec:
        return msgspec.json.decode(self.spec_file.read_bytes(), type=MachineSpec)

    def save(self, spec: MachineSpec) -> None:
        write(self.spec_file, msgspec.json.format(msgspec.json.encode(spec)))

    def wipe(self) -> None:
        """Delete the machine's root filesystem and runtime state, but keep its data disks."""
        for part in (self.upper, self.work, self.scratch):
            shutil.rmtree(part, ignore_errors=True)
        self.runtime_file.unlink(missing_ok=True)


class LabDir:
    """The files and directories of one lab cluster."""

    def __init__(self, root: Path, name: str) -> None:
        self.root = root
        self.name = name
        self.path = root / name
        self.spec_file = self.path / "lab.json"
        self.config = self.path / "pawl.yaml"
        self.pki = self.path / "pki"
        self.ssh = self.path / "ssh"
        self.kubeconfig = self.path / "admin.kubeconfig"
        self.targets = self.path / "targets"

    @property
    def disks(self) -> Path:
        return self.path / "disks"

    def make_disks(self) -> None:
        """Create the directory for data disks, in memory if there is enough space, else on disk.

        etcd needs a dedicated disk. When ten lab machines share one, each fsync waits for the
        writes of all the others and takes 100 ms or more instead of 1 ms.

        Raises:
            Refused: The lab's in-memory disks were lost in a reboot of the host.
        """
        if self.disks.is_symlink() and not self.disks.exists():
            raise Refused(
                [
                    f"the in-memory data disks of lab {self.name!r} were lost in a reboot of "
                    f"this host; run `tools/lab down --name {self.name}`, then create the lab again"
                ]
            )
        if self.disks.exists():
            return
        if not MEMORY.is_dir() or shutil.disk_usage(MEMORY).free < MEMORY_FREE:
            self.disks.mkdir(mode=0o700)
            return
        memory_dir = self._memory_dir()
        self._remove_memory_dir()
        memory_dir.mkdir(mode=0o700)
        self.disks.symlink_to(memory_dir)

    def remove(self) -> None:
        """Delete all files of the lab, including its in-memory disks.

        lab.json is deleted last, because a non-empty directory without it is assumed not to belong
        to pawl and is never removed.
        """
        self._remove_memory_dir()
        lock = self.path / ".lock"  # deleted last, so that no other command starts earlier
        if self.exists():
            for path in self.path.iterdir():
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                elif path not in (self.spec_file, lock):
                    path.unlink()
            self.spec_file.unlink()
        lock.unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # it is not empty
            self.path.rmdir()

    def _memory_dir(self) -> Path:
        """Return the lab's directory in /dev/shm, which is unique across lab roots."""
        root = hashlib.sha256(str(self.root.resolve()).encode()).hexdigest()[:8]
        return MEMORY / f"pawl-lab-{self.name}-{root}"

    def _remove_memory_dir(self) -> None:
        """Delete the lab's directory in /dev/shm.

        /dev/shm is world-writable, so only a real directory owned by the current user is deleted.
        """
        memory_dir = self._memory_dir()
        try:
            found = memory_dir.lstat()
        except FileNotFoundError:
            return
        if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid():
            raise Refused(
                [f"{memory_dir} exists but was not created by pawl; inspect and remove it"]
            )
        shutil.rmtree(memory_dir)

    def exists(self) -> bool:
        return self.spec_file.exists()

    def read(self) -> LabSpec:
        try:
            return msgspec.json.decode(self.spec_file.read_bytes(), type=LabSpec)
        except FileNotFoundError:
            known = ", ".join(labs(self.root)) or "none"
            raise Refused(
                [f"there is no lab {self.name!r} (labs: {known}); create it with `tools/lab up`"]
            ) from None

    def index(self) -> int:
        """Return the lab's address index, even if another version of this code created the lab."""
        return int(msgspec.json.decode(self.spec_file.read_bytes())["index"])

    def save(self, spec: LabSpec) -> None:
        write(self.spec_file, msgspec.json.format(msgspec.json.encode(spec)))

    def machine(self, name: str) -> MachineDir:
        return MachineDir(self.path, name)

    def machines(self) -> list[MachineSpec]:
        """Return the lab's machines in boot order, skipping any that are deleted concurrently."""
        order = ("mirror", "etcd", "control-plane", "load-balancer", "monitoring", "worker")
        found = []
        for path in self.path.glob("machines/*/spec.json"):
            with contextlib.suppress(FileNotFoundError):
                found.append(self.machine(path.parent.name).read())
        return sorted(found, key=lambda m: (order.index(m.role), m.slot))

    @contextlib.contextmanager
    def locked(self, *, exclusive: bool) -> Iterator[None]:
        """Lock the lab: exclusively (`exclusive`) for up and down, shared for single-machine
        commands.

        Raises:
            Refused: Another command holds a conflicting lock, or a shared lock was requested for a
                lab that does not exist. No files are created for such a lab.
        """
        if not exclusive:
            self.read()
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        with flock(self.path / ".lock", exclusive=exclusive, wait=False) as acquired:
            if not acquired:
                raise Refused(
                    [f"another lab command is using lab {self.name!r}; wait for it to finish"]
                )
            yield


def labs(root: Path) -> list[str]:
    return sorted(p.parent.name for p in root.glob("*/lab.json"))
