"""A simulated machine: disks, versions, links, flags, units, and the fence that it keeps."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field

from pawl.model.errors import Fenced
from pawl.model.facts.cluster import ProcessState, Sums
from pawl.ports.hosts import PlanStatus

START_SECONDS = {
    "etcd": 0.2,  # field: restart to healthy 0.07–0.25 s
    "kube-apiserver": 2.5,  # lab: /readyz ok 2.5 s after start
    "kube-controller-manager": 1.0,
    "kube-scheduler": 1.0,
    "kubelet": 1.5,
    "kube-proxy": 0.5,
}
BOOT_SECONDS = 5.0
NEVER = float("inf")


def release(component: str, version: str) -> Sums:
    """Return the checksums that the genuine files of a release have."""
    return {component: hashlib.sha256(f"{component}-{version}".encode()).hexdigest()}


@dataclass
class Unit:
    """A component as its host starts it, and its process. `version`, `flags` and `program` (its
    SHA-256) are what the process was started with; `ready_at` when it serves."""

    state: ProcessState = "down"
    since: float = 0.0
    restarts: int = 0
    version: str = ""
    flags: tuple[str, ...] = ()
    program: str = ""
    ready_at: float = NEVER
    grace: float | None = None
    """Of a static pod: terminationGracePeriodSeconds in the manifest that it was started by."""

    @property
    def up(self) -> bool:
        return self.state == "up"


@dataclass(frozen=True)
class Stopped:
    """What a unit ran with when a pawl process stopped it for a while."""

    epoch: int
    version: str
    flags: tuple[str, ...]
    grace: float | None = None


@dataclass
class SimHost:
    name: str
    address: str
    roles: tuple[str, ...]
    pool: str = "default"
    processor: str = ""
    up: bool = True
    machine_id: str = ""
    replaces: str = ""
    boot_id: str = ""
    hostname: str = ""
    """What it calls itself, "" for its name."""
    epochs: dict[str, int] = field(default_factory=dict)
    """By file: each cluster that works on this host has its own."""
    plans: dict[tuple[str, str], PlanStatus] = field(default_factory=dict)
    """The status of each started plan, by epoch file and digest."""
    staged: dict[str, dict[str, Sums]] = field(default_factory=dict)
    current: dict[str, str] = field(default_factory=dict)
    flags: dict[str, tuple[str, ...]] = field(default_factory=dict)
    grace: dict[str, float] = field(default_factory=dict)
    """terminationGracePeriodSeconds of static pods, where their manifests have it."""
    units: dict[str, Unit] = field(default_factory=dict)
    pods: tuple[str, ...] = ()
    """Components that are static pods of its kubelet."""
    asks: dict[str, str] = field(default_factory=dict)
    """Where its kubelet and its controllers reach the API, by component."""
    certificates: dict[str, float] = field(default_factory=dict)
    """When those that kubeadm has made end, by file; in seconds since the epoch."""
    disk_has_data: bool = True
    disk_free: int = 50_000_000_000
    booted: float = 0.0
    stopped: dict[str, Stopped] = field(default_factory=dict)
    """By component; until it is started."""

    def fence(self, file: str, epoch: int) -> None:
        """Compare and keep the epoch, as the guard on a real host does before each change."""
        seen = self.epochs.get(file, 0)
        if epoch < seen:
            raise Fenced(
                f"host {self.name} belongs to a newer pawl process (epoch {seen}, ours {epoch}): "
                "this pawl stops. See `pawl runs`.",
                host=self.name,
                epoch=seen,
                file=file,
            )
        self.epochs[file] = epoch

    def record(self, component: str, epoch: int, version: str) -> None:
        """Before a stop: `version` is what is to run again, "" when it is for good."""
        self.stopped.pop(component, None)
        if version:
            flags = self.flags.get(component, ())
            grace = self.grace.get(component)
            self.stopped[component] = Stopped(
                epoch=epoch, version=version, flags=flags, grace=grace
            )

    def install(
        self, component: str, version: str, flags: tuple[str, ...] = (), files: Sums | None = None
    ) -> None:
        self.staged.setdefault(component, {})[version] = files or release(component, version)
        self.current[component] = version
        self.flags[component] = flags
        self.units.setdefault(component, Unit())

    def lies(self, component: str, version: str) -> str:
        """Return the SHA-256 of the program of that version on the host; "" if there is none."""
        return self.staged.get(component, {}).get(version, {}).get(component, "")
