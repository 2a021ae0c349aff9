"""Build a simulated cluster, and the sessions through which pawl processes access it."""

import copy
from collections.abc import Collection
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from msgspec.structs import replace

from pawl.core.engine.lease_watch import LeaseWatch
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.facts.machines import COMPONENTS
from pawl.core.model.settings.access import ApiConfig, EtcdConfig, SshConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.layout import CONTAINERD, CONTROL_PLANE, STATIC_PODS, LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import BackupConfig, PolicyConfig, SoakConfig
from pawl.core.model.version import Minor
from pawl.core.model.waivers import Waiver
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.cloud import CloudAccess
from pawl.core.ports.groups import GroupDriver
from pawl.core.ports.journal import Journal
from pawl.core.ports.kubespray import KubesprayInventory
from pawl.core.ports.lock import Locked, LockRecord
from pawl.core.ports.templates import Templates
from pawl.core.verify.checks.monitor import MetricCheckSetup
from pawl.core.verify.checks.pack_runner import PackRunner
from pawl.core.verify.checks.silencing import SilenceSetup
from pawl.simulator import hosts, ports
from pawl.simulator.compat_sources import CompatibleCluster
from pawl.simulator.etcd import Member
from pawl.simulator.group import SimGroup
from pawl.simulator.group_driver import SimGroupDriver
from pawl.simulator.hooks import SimHooks
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.kubernetes.add_ons import SimAddOns
from pawl.simulator.kubernetes.kube import SimKube, SimLeaderLeases
from pawl.simulator.kubernetes.objects import SimNode
from pawl.simulator.kubernetes.pod_network import SimPodNetwork
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.kubernetes.rollout import SimAddOn
from pawl.simulator.kubernetes.temporary_changes import SimTemporaryChanges
from pawl.simulator.machine import SimHost
from pawl.simulator.observer import SimObserver
from pawl.simulator.process import PawlProcess
from pawl.simulator.virtual import EPOCH
from pawl.simulator.world import World
from pawl.simulator.world_state import LOAD_BALANCER, BalancerEntry
lazy from pawl.simulator.observe import snapshot


class SimLock:
    """A simulated lock file, shared by the pawl processes on one workstation."""

    def __init__(self) -> None:
        self.held = False
        self.last = LockRecord()

    def acquire(self) -> LockRecord:
        if self.held:
            raise Locked(self.last)
        self.held = True
        return self.last

    def note(self, note: LockRecord) -> None:
        self.last = note

    def release(self) -> None:
        self.held = False

    def read(self) -> LockRecord:
        return self.last

    def is_held_in_database(self) -> bool:
        return False


class SimSession(CompatibleCluster):
    """One pawl process's connection to a simulated cluster. It implements
    `pawl.app.cluster.Cluster`."""

    prober = None
    waivers: tuple[Waiver, ...] = ()
    pack_runners: tuple[PackRunner, ...] = ()

    def __init__(
        self, world: World, config: Config, journal: Journal, lock: SimLock, name: str
    ) -> None:
        super().__init__(world)
        self.lock = lock
        self.process = PawlProcess(world, name)
        self.config, world.endpoint = config, config.api.endpoint
        self.path = Path("/nowhere/pawl.yaml")
        self.journal = journal
        self.own_plans: set[str] = set()
        self.clock = ports.SimClock(self.process)
        self.observer = SimObserver(self.process)
        self.hosts = hosts.SimHosts(self.process)
        kubeadm = config.layout.supports.kubeadm_phases
        self.runtime = hosts.SimRuntime(self.process, self.hosts, packages=kubeadm)
        self.kubeadm = hosts.SimKubeadm(self.process, self.hosts) if kubeadm else None
        self.kubespray: KubesprayInventory | None = ports.SimInventory()
        self.etcd = ports.SimEtcdPort(self.process)
        self.kube = SimKube(self.process)
        self.add_ons = SimAddOns(self.process)
        self.pod_network = SimPodNetwork(self.process)
        self.hooks = SimHooks(self.process, self.hosts)
        self.holders = SimLeaderLeases(self.process)
        self.temporary_changes = SimTemporaryChanges(self.process)
        self.workloads = ports.SimWorkloads(self.process)
        self.lease = LeaseWatch(ports.SimLease(self.process))
        self.balancer: Balancer | None = (
            ports.SimBalancer(self.process) if world.has_balancer else None
        )
        self.cloud: CloudAccess | None = None
        self.templates: Templates | None = None
        self.groups: dict[str, GroupDriver] = {
            name: SimGroupDriver(self.process, name) for name in world.groups
        }
        self.artifacts = ports.SimArtifacts(self.process)
        self.cached_lists = nullcontext
        self.health_checks: MetricCheckSetup | None = None
        self.silencing: SilenceSetup | None = None

    def debug_log(self, run: str) -> AbstractContextManager[Path | None]:
        """Return a context manager that does nothing instead of opening a debug log, because a
        simulation has no state directory."""
        return nullcontext()

    def read_schedule(self) -> None:
        """Do nothing instead of reloading the maintenance windows, because a simulation has no
        files. The schedule in `config` stays in effect."""


class SimCluster:
    """A simulated cluster. Create it inside a virtual-time event loop, and call `session()` once
    for each simulated pawl process."""

    def __init__(
        self,
        *,
        etcd: int = 3,
        control_planes: int = 3,
        workers: int = 3,
        kubernetes: str = "1.36.0",
        etcd_version: str = "3.5.33",
        policy: PolicyConfig | None = None,
        workloads: bool = True,
        elections: int | None = 1,
        stacked: bool = False,
        kubeadm: bool = False,
        containerd: str = "",
        created_at: float = EPOCH,
    ) -> None:
        """Create a healthy simulated cluster.

        Args:
            elections: The random seed for spontaneous etcd leader elections, or None to disable
                them.
            stacked: Run the etcd members on the control plane hosts.
            kubeadm: Like `stacked`, with static pods and kube-proxy as a DaemonSet.
            containerd: The containerd version on the nodes, or "" to simulate no runtime.
            created_at: The Unix time at which the virtual loop started.
        """
        stacked = stacked or kubeadm
        self._kubeadm = kubeadm
        self.world = World(kubeadm_config=kubernetes if kubeadm else "", created_at=created_at)
        self.journal = MemoryJournal()
        self.lock = SimLock()
        world = self.world
        members = [f"{'cp' if stacked else 'etcd'}-{i}" for i in range(1, etcd + 1)]
        for i, name in enumerate(members, 1):
            world.etcd.members[name] = Member(host=name, member_id=f"{i:x}{i:x}{i:x}")
            if not stacked:
                self._host(name, f"198.18.1.{i}", ("etcd",), {"etcd": etcd_version})
        for i in range(1, control_planes + 1):
            parts = dict.fromkeys(CONTROL_PLANE, kubernetes)
            roles: tuple[str, ...] = ("control-plane",)
            if f"cp-{i}" in members:
                parts, roles = {"etcd": etcd_version, **parts}, (*roles, "etcd")
            if kubeadm:
                parts["kubelet"] = kubernetes
            self._host(f"cp-{i}", f"198.18.2.{i}", roles, parts)
            if kubeadm:
                world.hosts[f"cp-{i}"].use_static_pods(tuple(c for c in STATIC_PODS if c in parts))
                world.nodes[f"cp-{i}"] = SimNode(
                    name=f"cp-{i}", host=f"cp-{i}", kubelet=kubernetes, kube_proxy=""
                )
            world.balancer[f"cp-{i}"] = BalancerEntry(host=f"cp-{i}")
        for i in range(1, workers + 1):
            proxy = () if kubeadm else ("kube-proxy",)
            parts = dict.fromkeys(("kubelet", *proxy), kubernetes)
            self._host(f"worker-{i}", f"198.18.3.{i}", ("worker",), parts)
            world.nodes[f"worker-{i}"] = SimNode(
                name=f"worker-{i}",
                host=f"worker-{i}",
                kubelet=kubernetes,
                kube_proxy="" if kubeadm else kubernetes,
            )
        for node in world.nodes.values() if containerd else ():
            self.run_component(world.hosts[node.host], CONTAINERD, containerd)
            node.containerd = containerd
        for workload, name in KUBEADM_ADD_ONS.items() if kubeadm else ():
            release = kubernetes if name == "kube-proxy" else hosts.coredns_of(kubernetes)
            images = ((name, f"registry.k8s.io/{name}:v{release}"),)
            world.add_ons[workload] = SimAddOn(workload, images)
        if control_planes:
            self._host(LOAD_BALANCER, "198.18.4.1", ("load-balancer",), {})
        else:
            world.has_balancer = False
        minor = Minor.parse(etcd_version)
        world.etcd.cluster = world.etcd.storage = minor
        if workers > 1 and workloads:
            world.pods.deployments.append(
                Deployment(namespace="shop", name="web", replicas=2 * workers, minimum=workers)
            )
            world.pods.deployments.append(
                Deployment(namespace="shop", name="worker", replicas=workers)
            )
        if etcd:
            world.etcd.lead(members[0])
            world.etcd.leader_changes = 0
            if elections is not None:
                world.etcd.enable_random_elections(elections)
        world.settle()
        for pod in world.pods.pods.values():
            pod.ready_at = created_at
        world.violations.clear()
        self.config = self._config(policy)

    def _host(self, name: str, address: str, roles: tuple[str, ...], parts: dict[str, str]) -> None:
        host = SimHost(
            name=name,
            address=address,
            roles=roles,
            machine_id=f"machine-{name}",
            boot_id="boot-0",
        )
        for component, version in parts.items():
            self.run_component(host, component, version)
        self.world.hosts[name] = host

    def run_component(self, host: SimHost, component: str, version: str) -> None:
        """Install a component that has been running for an hour."""
        host.install(component, version)
        unit = host.units[component]
        unit.state, unit.version, unit.ready_at = "up", version, self.world.created_at - 3600
        unit.checksum = host.staged_checksum(component, version)
        unit.since = self.world.created_at - 3600

    def _config(self, policy: PolicyConfig | None) -> Config:
        balanced = self.world.has_balancer
        return Config(
            cluster="sim",
            hosts=tuple(
                HostConfig(name=h.name, address=h.address, roles=h.roles)  # type: ignore[arg-type]
                for h in self.world.hosts.values()
            ),
            ssh=SshConfig(key="key", known_hosts="known_hosts"),
            layout=LayoutConfig(kind="kubeadm" if self._kubeadm else "units"),
            etcd=EtcdConfig(ca="ca", cert="cert", key="key"),
            api=ApiConfig(endpoint="https://198.18.4.1:6443", kubeconfig="kubeconfig"),
            load_balancer=LoadBalancerConfig(host=LOAD_BALANCER) if balanced else None,
            backup=BackupConfig(directory="backups"),
            policy=policy
            or PolicyConfig(
                approvals=(), soak=SoakConfig(etcd=120.0, control_plane=120.0, node=60.0)
            ),
        )

    def add_group(
        self, role: GroupRole, name: str = "", hosts: Collection[str] = (), *, surge: bool = True
    ) -> SimGroup:
        """Move hosts, by default all that have this role, into a group without SSH access.

        Without `surge`, and for etcd, each new machine takes the name of the old one.
        """
        name = name or ("default" if role == "worker" else role)
        members = [h for h in self.world.hosts.values() if role in h.roles and not h.group]
        members = [h for h in members if not hosts or h.name in hosts]
        surge = surge and role != "etcd"
        group = self.world.groups[name] = SimGroup(
            name=name,
            role=role,
            version=members[0].current[COMPONENTS[role]],
            components=tuple(c for c in members[0].current if c != CONTAINERD),
            size=len(members),
            can_surge=surge,
            revisions={h.name: 1 for h in members},
            settings={"scaling": "active"} if surge else {},
        )
        for host in members:
            host.group = host.pool = name
            host.machine_id = host.name if surge else host.machine_id
        settings = GroupConfig(
            name=name, role=role, asg=name, publish=("terraform", "apply", "-var=version={version}")
        )
        self.config = replace(
            self.config,
            hosts=tuple(h for h in self.config.hosts if h.name not in group.revisions),
            groups=(*self.config.groups, settings),
        )
        return group

    def session(self, name: str = "pawl") -> SimSession:
        self.world.health_check_balancer.configure(self.config.load_balancer)
        return SimSession(self.world, self.config, self.journal, self.lock, name)

    def copy(self, *, elections: int | None = 2) -> SimCluster:
        """Return an independent copy of the cluster and its journal.

        Scheduled events are not copied. `elections` has the same meaning as for a new cluster.
        """
        other = copy.deepcopy(self)
        other.world.clear_schedule()
        other.world.etcd.stalled.clear()
        if elections is not None:
            other.world.etcd.enable_random_elections(elections)
        return other

    def state(self) -> ClusterState:
        self.world.advance()
        return snapshot(self.world)
