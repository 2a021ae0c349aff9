"""The data and the components of the simulated cluster. `World` completes it."""

import heapq
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from msgspec.structs import replace

from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import FileChecksums, KubeadmState
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.version import Minor
from pawl.core.ports.lease import LeaseRecord
from pawl.simulator import addresses
from pawl.simulator.etcd import SimEtcd
from pawl.simulator.group import SimGroup
from pawl.simulator.health_check_balancer import HealthCheckBalancer, shutdown_seconds
from pawl.simulator.kubernetes.leader_leases import Leases
from pawl.simulator.kubernetes.objects import NetworkState, SimService
from pawl.simulator.kubernetes.pods import SimPods
from pawl.simulator.kubernetes.rollout import SimAddOn
from pawl.simulator.machine import (
    BOOT_SECONDS,
    NEVER,
    START_SECONDS,
    SimHost,
    Unit,
    release_checksums,
)
from pawl.simulator.virtual import EPOCH, Notifier, VirtualClock, count_from

LOAD_BALANCER = "lb-1"
CRASH_LOOP_SECONDS = (1.5, 12.0, 32.0, 72.0, 152.0)
"""The times of a crashing static pod's first restarts. The kubelet restarts a container at once,
and then after a back-off that starts at 10 seconds and doubles."""
FLAP_SECONDS = 45.0


@dataclass(frozen=True)
class Change:
    """A change to the simulated cluster. A command that has nothing to do records no change."""

    at: float
    verb: str
    target: str

    @property
    def identity(self) -> tuple[str, str]:
        return (self.verb, self.target)


@dataclass
class BalancerEntry:
    """A server behind the load balancer."""

    host: str
    admin: str = "ready"
    drained_at: float = 0.0
    drained_by: int = 0
    """The fencing token (epoch) of the pawl process that drained this server from the load
    balancer, or 0."""


Trigger = Callable[["WorldState"], None]


@dataclass
class WorldState(ABC):
    cluster: str = "sim"
    uid: str = ""
    created_at: float = EPOCH
    hosts: dict[str, SimHost] = field(default_factory=dict)
    balancer: dict[str, BalancerEntry] = field(default_factory=dict)
    has_balancer: bool = True
    balancer_host: str = LOAD_BALANCER
    """The host that records which API servers are drained from the load balancer. "" means that
    each API server's own host records it, as with a cloud load balancer."""
    balancer_up: bool = True
    health_check_balancer: HealthCheckBalancer = field(default_factory=HealthCheckBalancer)
    """The model of a load balancer that pawl cannot drain."""
    groups: dict[str, SimGroup] = field(default_factory=dict)
    endpoint: str = ""
    """The URL at which clients reach the API."""
    dns: dict[str, tuple[str, ...]] = field(default_factory=dict)
    lost_addresses: set[str] = field(default_factory=set)
    """The addresses that have disappeared with their machines."""
    epoch_file: str = LayoutConfig().for_cluster("sim").epoch_file
    lease: LeaseRecord | None = None
    writes: int = 0
    """The number of writes to the Lease, which is used as its resource version."""
    changes: list[Change] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    unapproved: set[Minor] = field(default_factory=set)
    """The Kubernetes and etcd minor versions whose point of no return has not been approved. It is
    a violation if an API server serves one, or if all etcd members run one."""
    excused: set[str] = field(default_factory=set)
    """The machines that a test has broken on purpose. The simulator does not count their downtime
    as a safety violation by pawl."""
    crashing: set[tuple[str, str]] = field(default_factory=set)
    """The (component, version) pairs that exit right after starting. Use "component@host" to limit
    the fault to one host."""
    flapping: set[tuple[str, str]] = field(default_factory=set)
    """The pairs, as in `crashing`, that become ready and exit `FLAP_SECONDS` after each start."""
    never_ready: set[tuple[str, str]] = field(default_factory=set)
    releases: dict[tuple[str, str, str], FileChecksums] = field(default_factory=dict)
    """Checksums that replace the default ones of a simulated release's files, by (component,
    version, architecture or "" for any)."""
    manifests: list[dict[str, Any]] = field(default_factory=list)
    """The API objects that the rollback readiness checks read."""
    unsigned_packages: set[str] = field(default_factory=set)
    """The components whose releases include a package without a signature."""
    bad_checksums: set[tuple[str, str]] = field(default_factory=set)
    lost_images: set[tuple[str, str, str]] = field(default_factory=set)
    """The (host, component, version) entries whose image was removed or replaced after staging."""
    refused_configurations: dict[tuple[str, str], str] = field(default_factory=dict)
    """Why a containerd version rejects the configuration of a host, by (host, version)."""
    refused_flags: dict[tuple[str, str], str] = field(default_factory=dict)
    silent: set[str] = field(default_factory=set)
    """The data sources for which the simulator makes reads fail: "nodes", "machines", "load
    balancer", "watches" or "etcd member list"."""
    rejected_writes: set[str] = field(default_factory=set)
    """The resources that a webhook without a backend matches: "configmaps" or "leases"."""
    installing: dict[str, str] = field(default_factory=dict)
    """The process that holds the package manager's lock, by host."""
    failing_hooks: set[str] = field(default_factory=set)
    """The names of the hooks whose command fails."""
    hook_variables: dict[str, dict[str, str]] = field(default_factory=dict)
    """The environment of the last attempt of each hook, keyed by "HOOK HOST"."""
    reboot_seconds: float = 60.0
    """The duration of a reboot that pawl requests."""
    slow_locks: dict[str, float] = field(default_factory=dict)
    """The seconds that a command waits for the host's lock, by host."""
    slow_reads: bool = False
    """Whether a simulated read of the cluster returns the state from the moment that the read
    began, which is the stalest possible result."""
    unready: set[str] = field(default_factory=set)
    """The hosts whose API server is running but not ready."""
    triggers: dict[tuple[str, str, str], list[Trigger]] = field(default_factory=dict)
    """Callbacks that a test has registered to run once before or after a simulated operation, keyed
    by ("before" or "after", operation, target)."""
    settled: int = 0
    """A counter of changes to the simulated cluster, which lets watches skip unnecessary work."""
    add_ons: dict[str, SimAddOn] = field(default_factory=dict)
    """The add-ons by workload name."""
    services: list[SimService] = field(default_factory=list)
    api_services: dict[str, str] = field(default_factory=dict)
    """The reason why each aggregated API is unavailable, or "", by APIService name."""
    network: NetworkState = field(default_factory=NetworkState)
    records: dict[str, dict[str, str]] = field(default_factory=dict)
    kubeadm_config: str = "1.36.0"
    """The `kubernetesVersion` in kubeadm-config, or "" without kubeadm."""
    kubeadm_settings: KubeadmState = field(default_factory=KubeadmState)
    """The add-on and etcd settings in kubeadm-config."""
    kubeadm_sections: str = ""
    """More lines of the ClusterConfiguration."""
    kubeadm_flags: tuple[str, ...] = ()
    """The `apiServer.extraArgs` in kubeadm-config."""
    unpullable_images: frozenset[str] = frozenset()
    """Short names of images that the registry does not have."""
    overwritten: ObjectUpdate | None = None  # It reverts a `kubeadm upgrade apply` of pawl 0.6.
    rewritten_kubelets: dict[str, str] = field(default_factory=dict)
    """The hosts on which pawl 0.6 left kubeadm's files, each with what is lost for good, or ""."""
    object_updates: tuple[ObjectUpdate, ...] = ()
    """What kubeadm's dry runs show that the steps do to its objects."""
    foreign_changes: tuple[UnannouncedChange, ...] = ()
    """The changes that another program makes to those objects during a step."""

    def __post_init__(self) -> None:
        self.clock = VirtualClock(epoch=self.created_at)
        self._at: float | None = None
        self._heap: list[tuple[float, int, Callable[[], object]]] = []
        self._order = count_from(0)
        self._watches = Notifier()
        self._skew_seen: object = None
        self._stalled_at: float | None = None
        self.configured: set[str] = set()
        """The kubeadm phases that have already run."""
        self.etcd = SimEtcd(self)
        self.pods = SimPods(self)
        self.leases = Leases(self)
        self.nodes = self.pods.nodes

    # -- time --------------------------------------------------------------------------------------

    @property
    def now(self) -> float:
        return self._at if self._at is not None else self.clock.now()

    @contextmanager
    def instant(self) -> Iterator[None]:
        """Freeze the simulated clock for the duration of the `with` block, which makes frequent
        reads of `now` cheap."""
        before, self._at = self._at, self.now
        try:
            yield
        finally:
            self._at = before

    def later(self, seconds: float, callback: Callable[[], object]) -> None:
        heapq.heappush(self._heap, (self.now + seconds, next(self._order), callback))
        self._watches.notify()  # The event may be due before their timeouts.

    async def wait_for_change(self, seconds: float) -> None:
        """Wait until the cluster may have changed or an event is due, but at most `seconds`."""
        if self._heap:
            seconds = min(seconds, self._heap[0][0] - self.now)
        await self._watches.wait(seconds)

    def clear_schedule(self) -> None:
        """Cancel all events that are scheduled in the simulation."""
        self._heap.clear()
        self.etcd.is_advancing = False  # The next `settle` schedules the update again.

    def complete_transitions(self) -> None:
        """Complete the pending starts and stops of components.

        Their scheduled events are lost when the simulated cluster is saved.
        """
        for host in self.hosts.values():
            if host.rebooting:
                self.power_off(host.name)
                self.boot(host.name)
            for component, unit in host.units.items():
                if unit.state == "starting":  # in a crash loop
                    if component in host.pods:
                        unit.restarts = len(CRASH_LOOP_SECONDS)
                    else:
                        unit.state = "failed"
                elif unit.state == "stopping":
                    unit.state = "down"
                    if component in host.pods and component not in host.stopped:
                        self.start(host, component)
                elif unit.ready_at != NEVER:
                    unit.ready_at = min(unit.ready_at, self.now)
                    self._came_up(host, component)
        self.etcd.storage = self.etcd.cluster
        self.settle()

    def advance(self) -> None:
        """Apply all scheduled events that are due."""
        while self._heap and self._heap[0][0] <= self.clock.now():
            self._at, _, callback = heapq.heappop(self._heap)
            callback()
            self.settle()
            self._at = None

    def changed(self, verb: str, target: str) -> None:
        self.changes.append(Change(at=self.now, verb=verb, target=target))
        self.settle()

    def settle(self) -> None:
        self.settled += 1
        self._watches.notify()
        with self.instant():
            self.etcd.settle()
            self.pods.settle()
            self._delay_stalled_rollouts()
            self._check()

    def briefly(self, seconds: float, fault: set[str], *names: str) -> None:
        """Inject a temporary fault: add `names` to the set of failing objects `fault`, and remove
        them again after `seconds`."""
        fault.update(names)
        self.later(seconds, lambda: fault.difference_update(names))

    def trigger(self, when: str, verb: str, target: str) -> None:
        for callback in self.triggers.pop((when, verb, target), []):
            callback(self)
            self.settle()

    def on(self, when: str, verb: str, target: str, callback: Trigger) -> None:
        """Call `callback` once, immediately before or after an operation on a target."""
        self.triggers.setdefault((when, verb, target), []).append(callback)

    # -- machines and units ------------------------------------------------------------------------

    def host(self, name: str) -> SimHost:
        """Return the machine, or raise `Unreachable` if it is unknown or down."""
        found = self.hosts.get(name)
        if found is None:
            raise Unreachable(f"host {name} is not known.")
        if not found.up or (found.group and not self.groups[found.group].has_ssh):
            raise Unreachable(f"host {name} does not answer over SSH.")
        return found

    def runs(self, host: str, component: str) -> bool:
        """Return whether the component is running and serving."""
        found = self.hosts.get(host)
        if found is None or not found.up or component not in found.units:
            return False
        unit = found.units[component]
        return unit.up and self.now >= unit.ready_at

    def start(self, host: SimHost, component: str) -> bool:
        """Start a unit as systemd does. Returns False if it was already running."""
        unit = host.units.setdefault(component, Unit())
        if unit.state in ("up", "starting"):
            return False
        version = host.manifest_copies.get(component) or host.current.get(component, "")
        if (
            component == "kubelet"
            and unit.version
            and Minor.parse(unit.version) != Minor.parse(version)
        ):
            since = self.now
            self.later(1.0, lambda: self._restart_static_pods(host, since))
        unit.version, unit.flags = version, host.flags.get(component, ())
        unit.grace = host.grace.get(component)
        unit.checksum = host.staged_checksum(component, version)
        unit.state, unit.since, unit.restarts = "up", self.now, 0
        unit.ready_at = self.now + START_SECONDS.get(component, 1.0)
        refused = component == "etcd" and self.etcd.fails_to_start(host)
        refused = refused or component in host.missing.values()
        if refused or self._is_in(self.crashing, host, component, version):
            self.crash_loop(host, component)
        elif self._is_in(self.never_ready, host, component, version):
            unit.ready_at = NEVER
        else:
            self.later(START_SECONDS.get(component, 1.0), lambda: self._came_up(host, component))
            if self._is_in(self.flapping, host, component, version):
                self.later(FLAP_SECONDS, partial(self.flap, host, component, unit.since))
        return True

    def flap(self, host: SimHost, component: str, since: float) -> None:
        """End the process that started at `since`, and restart it after the kubelet's back-off."""
        unit = host.units[component]
        is_flapping = self._is_in(self.flapping, host, component, unit.version)
        if unit.up and unit.since == since and is_flapping:
            self._exit(host, component)
            back_off = min(10.0 * 2 ** (unit.restarts - 1), 300.0) if unit.restarts else 1.5
            delay = back_off if component in host.pods else 10.0
            self.later(delay, partial(self.retry, host, component, since))

    def retry(self, host: SimHost, component: str, since: float) -> None:
        """Restart a crashed component, as the kubelet or systemd does, and count the restart."""
        unit = host.units[component]
        if host.up and unit.state in ("starting", "failed") and unit.since == since:
            restarts, unit.state = unit.restarts, "down"
            self.start(host, component)
            unit.restarts = restarts + 1

    def _exit(self, host: SimHost, component: str) -> None:
        self.pods.record_heartbeat(host.name)
        unit = host.units[component]
        unit.ready_at, unit.state, unit.crashed_start = NEVER, "starting", self.now
        unit.error = f"simulated crash of {component} {unit.version}"
        for path in (path for path, owner in host.missing.items() if owner == component):
            unit.error = f"open {path}: no such file or directory"

    def _restart_static_pods(self, host: SimHost, since: float) -> None:
        """Restart the static pods started before `since`, as a kubelet minor upgrade does."""
        for component in host.pods:
            if host.units[component].up and host.units[component].since < since:
                delay = shutdown_seconds(host, component)
                self.stop(host, component)
                if delay:
                    self.later(delay, partial(self.start, host, component))
                else:
                    self.start(host, component)

    def _is_in(
        self, faults: set[tuple[str, str]], host: SimHost, component: str, version: str
    ) -> bool:
        return (component, version) in faults or (f"{component}@{host.name}", version) in faults

    def crash_loop(self, host: SimHost, component: str) -> None:
        """Make a component exit after each start. systemd gives up, but the kubelet never does."""
        self._exit(host, component)
        unit = host.units[component]
        if component in host.pods:
            for seconds in CRASH_LOOP_SECONDS:
                self.later(seconds, partial(self._count_restart, unit, unit.since))
            return

        def again() -> None:
            if unit.state != "starting":
                return  # The unit was stopped.
            unit.restarts += 1
            if unit.restarts >= 5:
                unit.state = "failed"
            else:
                self.later(1.0, again)

        self.later(0.5, again)

    def _count_restart(self, unit: Unit, since: float) -> None:
        if unit.state == "starting" and unit.since == since:
            unit.restarts += 1
            unit.crashed_start = self.now

    def _came_up(self, host: SimHost, component: str) -> None:
        if self.runs(host.name, component) and component in ("kubelet", "kube-proxy"):
            self.pods.register(host, component)
        for name in host.pods if component == "kubelet" and self.runs(host.name, component) else ():
            unit = host.units[name]
            if unit.state == "starting" and unit.since < host.booted:  # No kubelet has started it.
                unit.state = "down"
                self.start(host, name)

    def stop(self, host: SimHost, component: str) -> bool:
        self.pods.record_heartbeat(host.name)
        unit = host.units.setdefault(component, Unit())
        if unit.state == "stopping":
            return False
        if unit.state in ("down", "failed"):
            unit.state = "down"
            return False
        delay = 0.0
        if component == "containerd":
            self._stop_containers(host)
        if component == "kube-apiserver" and unit.up:
            self.stopped_in_service(host)
            delay = shutdown_seconds(host, component)
            self.health_check_balancer.stopped(self, host.name, delay)
        unit.state, unit.since, unit.ready_at = "stopping" if delay else "down", self.now, NEVER
        if delay:
            self.later(delay, partial(self._ended, unit, unit.since))
        return True

    def _stop_containers(self, host: SimHost) -> None:
        """Record a violation if stopping containerd terminates something that is still in use."""
        running = [
            c for c in ("kubelet", *host.pods) if host.units[c].state not in ("down", "failed")
        ]
        schedulable = [
            f"node {n.name}"
            for n in self.nodes.values()
            if n.host == host.name and not n.unschedulable
        ]
        if in_use := [*running, *schedulable]:
            self.violations.append(f"containerd on {host.name} was stopped under {in_use}")

    def _ended(self, unit: Unit, since: float) -> None:
        if unit.state == "stopping" and unit.since == since:
            unit.state = "down"

    def stopped_in_service(self, host: SimHost) -> None:
        """Record a violation if an API server that is about to end still receives traffic."""
        unit = host.units["kube-apiserver"]
        if unit.ready_at == NEVER or (unit.restarts and self.now < unit.ready_at):
            return  # It fails the load balancer's health check, so it has no traffic.
        entry = self.balancer.get(host.name) if self.has_balancer else None
        serving = [e for e in self.balancer.values() if e.admin == "ready"]
        if entry is not None and entry.admin == "ready" and len(serving) > 1:
            self.violations.append(f"API server {host.name} was stopped while in the balancer")

    def has_controllers(self) -> bool:
        """Return whether a controller manager and a scheduler run, which every new pod needs."""
        for component in ("kube-controller-manager", "kube-scheduler"):
            if any(self.runs(name, component) for name in self.hosts):
                continue
            # In a dry run, the controllers may be on hosts that pawl does not know.
            if any(component in host.units for host in self.hosts.values()):
                return False
        return True

    def _delay_stalled_rollouts(self) -> None:
        """Add the time that has passed without controllers to each unfinished add-on rollout."""
        for add_on in self.add_ons.values():
            if self._stalled_at is not None and add_on.complete_at > self._stalled_at:
                add_on.complete_at += self.now - self._stalled_at
        self._stalled_at = self.now if self.add_ons and not self.has_controllers() else None

    def observe_add_on(self, add_on: SimAddOn) -> AddOn:
        self._delay_stalled_rollouts()
        hosts = (self.hosts.get(node.host) for node in self.nodes.values())
        dead = sum(h is not None and not h.up and not h.rebooting for h in hosts)
        return add_on.observe(self.now, len(self.nodes), dead)

    def observe_kubeadm(self) -> KubeadmState:
        return replace(self.kubeadm_settings, version=self.kubeadm_config)

    def power_off(self, name: str) -> None:
        host = self.hosts[name]
        self.pods.record_heartbeat(host.name)
        host.up = False
        for unit in host.units.values():
            unit.state, unit.ready_at = "down", NEVER

    def release(self, component: str, version: str, architecture: str = "") -> FileChecksums:
        found = (self.releases.get((component, version, kind)) for kind in (architecture, ""))
        return next(filter(None, found), None) or release_checksums(component, version)

    @abstractmethod
    def boot(self, name: str) -> None:
        """Power on a machine."""

    def shut_down(self, name: str) -> None:
        """Begin a reboot that pawl requested. The downtime is checked against the invariants."""
        host = self.hosts[name]
        for component in host.units:
            self.stop(host, component)
        self.power_off(name)
        self.later(self.reboot_seconds, lambda: self.boot(name))

    def reboot(self, name: str, seconds: float = BOOT_SECONDS) -> None:
        self.excused.add(name)
        self.power_off(name)
        self.later(seconds, lambda: self.boot(name))

    # -- the control plane -------------------------------------------------------------------------

    def api_ready(self, host: str) -> bool:
        found = self.hosts.get(host)
        return (
            found is not None
            and self.runs(host, "kube-apiserver")
            and host not in self.unready
            and (not self.etcd.members or self.etcd.has_quorum())
            and ("etcd" not in found.pods or self.runs(host, "etcd"))
            and addresses.has_etcd_server(self, found)
        )

    def emulates(self, host: str) -> str:
        return flags.emulated_minor(self.hosts[host].units["kube-apiserver"].flags)

    def api(self) -> None:
        """Raise `Unreachable` unless an API server is reachable through the load balancer."""
        servers = (h for h in self.hosts if "kube-apiserver" in self.hosts[h].units)
        for host in servers:
            entry = self.balancer.get(host)
            out = self.has_balancer and (entry is None or entry.admin != "ready")
            if self.api_ready(host) and not out and addresses.has_endpoint(self):
                return
        raise Unreachable("the API does not answer through the load balancer.")

    def admit(self, resource: str) -> None:
        """Raise `Unreachable`, as pawl's client does for HTTP 500, if a webhook fails a write."""
        if resource in self.rejected_writes:
            raise Unreachable("Internal error occurred: failed calling webhook")

    @abstractmethod
    def _check(self) -> None:
        """Record the invariants that the cluster violates."""
