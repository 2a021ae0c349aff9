"""A simulated machine with its disks, binaries, flags, systemd units and fencing epoch."""

import hashlib
from dataclasses import dataclass, field, replace

from pawl.core.model.errors import Fenced
from pawl.core.model.facts.cluster import FileChecksums, ProcessState
from pawl.core.model.facts.startup import BootProblem
from pawl.core.ports.hosts import PlanStatus

START_SECONDS = {
    "etcd": 0.2,  # Measured: 0.07 to 0.25 s from restart to healthy.
    "kube-apiserver": 2.5,  # Measured: /readyz succeeds 2.5 s after the start.
    "kube-controller-manager": 1.0,
    "kube-scheduler": 1.0,
    "kubelet": 1.5,
    "kube-proxy": 0.5,
}
BOOT_SECONDS = 5.0
NEVER = float("inf")


def release_checksums(component: str, version: str) -> FileChecksums:
    """Return the checksums of the unmodified files of a simulated release."""
    return {component: hashlib.sha256(f"{component}-{version}".encode()).hexdigest()}


@dataclass
class Unit:
    """The process state of a component.

    `version`, `flags` and `checksum` (the binary's SHA-256 checksum) are those of the last start.
    `ready_at` is the time from which it serves.
    """

    state: ProcessState = "down"
    since: float = 0.0
    restarts: int = 0
    version: str = ""
    flags: tuple[str, ...] = ()
    checksum: str = ""
    ready_at: float = NEVER
    grace: float | None = None
    """For a static pod, the terminationGracePeriodSeconds that it was started with."""
    error: str = ""
    """The last error in its log."""
    crashed_start: float = 0.0
    """The start time of the last process that has crashed."""

    @property
    def up(self) -> bool:
        return self.state == "up"

    @property
    def last_error(self) -> str:
        return f'"command failed" err="{self.error}"' if self.error else ""


@dataclass(frozen=True)
class Stopped:
    """The version and flags of a component at the time that pawl stopped it temporarily."""

    epoch: int
    version: str
    flags: tuple[str, ...]
    grace: float | None = None
    data_identity: str = ""
    rolls_forward: bool = False
    """Whether pawl has started the kubelet since it stopped this static pod."""


@dataclass
class SimHost:
    name: str
    address: str
    roles: tuple[str, ...]
    pool: str = "default"
    architecture: str = ""
    up: bool = True
    machine_id: str = ""
    group: str = ""
    boot_id: str = ""
    awaits_reboot: bool | None = False
    boot_problems: tuple[BootProblem, ...] = ()
    has_v2_requests: bool = False
    """Whether the write-ahead log of the host's etcd member contains v2 requests."""
    rebooting: bool = False
    """Whether a reboot that pawl requested is in progress."""
    hostname: str = ""
    """The hostname, or "" if it is the same as `name`."""
    epochs: dict[str, int] = field(default_factory=dict)
    """The highest fencing token (epoch) that this host has accepted, by the file that stores it.
    Each cluster that uses this host has its own file."""
    plans: dict[tuple[str, str], PlanStatus] = field(default_factory=dict)
    """The status that this host has recorded for each started plan, keyed by the cluster's fencing
    token file and the plan's digest."""
    notes: dict[str, dict[str, str]] = field(default_factory=dict)
    """The value of `Host.notes`, by the cluster's fencing token file."""
    staged: dict[str, dict[str, FileChecksums]] = field(default_factory=dict)
    unstaged: set[tuple[str, str]] = field(default_factory=set)
    """The (component, version) pairs in `staged` that are only installed, from an image or a
    package, and have no copy in `layout.root`."""
    current: dict[str, str] = field(default_factory=dict)
    flags: dict[str, tuple[str, ...]] = field(default_factory=dict)
    grace: dict[str, float] = field(default_factory=dict)
    """The terminationGracePeriodSeconds of the static pods whose manifests set it."""
    units: dict[str, Unit] = field(default_factory=dict)
    pods: tuple[str, ...] = ()
    """The components that run as static pods."""
    api_server_urls: dict[str, str] = field(default_factory=dict)
    """The API server URL that the kubelet and each controller use."""
    package_sources: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """See `Host.package_sources`."""
    certificates: dict[str, float] = field(default_factory=dict)
    """The expiry of each kubeadm-managed certificate as Unix time, by file."""
    foreign_certificates: tuple[str, ...] = ()
    """The files in `certificates` whose issuer has no key on the host."""
    renewed: dict[str, float] = field(default_factory=dict)
    """The renewed `certificates` that are not installed yet."""
    missing: dict[str, str] = field(default_factory=dict)
    """The component that cannot start without each missing file."""
    edited: dict[str, tuple[str, float]] = field(default_factory=dict)
    """The component that needs each changed file, and the time of the change."""
    manifest_copies: dict[str, str] = field(default_factory=dict)
    """The version in a second manifest of each static pod. The kubelet runs that one."""
    disk_has_data: bool = True
    image_id: str = ""
    """The image ID in the mirror pod of a group's API server; "" if it has no mirror pod."""
    data_identity: str = "12.1700000000"
    disk_free: int = 50_000_000_000
    is_state_read_only: bool = False
    booted: float = 0.0
    stopped: dict[str, Stopped] = field(default_factory=dict)
    """The temporarily stopped components. An entry is removed when its component starts."""
    previous_kubelet: str = ""
    """The kubelet version that the watchdog reinstalls before it starts static pods."""
    cordon: tuple[str, str] | None = None
    """The node and the owner of the cordon that the watchdog removes."""
    renewed_at: float = 0.0
    """The time at which the watchdog's countdown last started."""
    has_recovered: bool = False
    """Whether the watchdog has started a component, and pawl has not been notified yet."""

    def fence(self, file: str, epoch: int) -> None:
        """Reject a fencing token (epoch) that is older than the stored one, and otherwise store it,
        as a real host does before each change."""
        seen = self.epochs.get(file, 0)
        if epoch < seen:
            raise Fenced(
                f"host {self.name} belongs to a newer pawl process (epoch {seen}; this process "
                f"has epoch {epoch}), so this process must stop. See `pawl runs`.",
                host=self.name,
                epoch=seen,
                file=file,
            )
        self.epochs[file] = epoch

    def record(self, component: str, epoch: int, version: str) -> None:
        """Record on the simulated host that pawl stopped a component. `version` is the version to
        restart, or "" if the stop is permanent."""
        self.stopped.pop(component, None)
        if version:
            flags = self.flags.get(component, ())
            grace = self.grace.get(component)
            self.stopped[component] = Stopped(
                epoch=epoch,
                version=version,
                flags=flags,
                grace=grace,
                data_identity=self.data_identity,
            )

    def revert(self, component: str) -> None:
        """Select the version and flags that a stopped component had before its stop."""
        record = self.stopped[component]
        self.current[component] = record.version
        self.flags[component] = record.flags
        self.grace.pop(component, None)
        if record.grace is not None:
            self.grace[component] = record.grace

    def set_pod_recovery(self, *, rolls_forward: bool) -> None:
        """Record which manifests suit the kubelet that is being started."""
        self.previous_kubelet = ""
        for pod in self.stopped.keys() & self.pods:
            self.stopped[pod] = replace(self.stopped[pod], rolls_forward=rolls_forward)

    def install(
        self,
        component: str,
        version: str,
        flags: tuple[str, ...] = (),
        files: FileChecksums | None = None,
    ) -> None:
        self.staged.setdefault(component, {})[version] = files or release_checksums(
            component, version
        )
        self.current[component] = version
        self.flags[component] = flags
        self.units.setdefault(component, Unit())

    def use_static_pods(self, pods: tuple[str, ...]) -> None:
        """Turn components into static pods, as kubeadm does.

        The API server uses only the local etcd member, and the kubelet and controllers use only the
        local API server.
        """
        self.pods = pods
        own = f"https://{self.address}:6443"
        self.api_server_urls = dict.fromkeys(
            ("kubelet", "kube-controller-manager", "kube-scheduler"), own
        )
        flags = ("--etcd-servers=https://127.0.0.1:2379",)
        self.flags["kube-apiserver"] = self.units["kube-apiserver"].flags = flags

    def staged_checksum(self, component: str, version: str) -> str:
        """Return the SHA-256 checksum of a staged binary, or "" if that version is not staged."""
        return self.staged.get(component, {}).get(version, {}).get(component, "")
