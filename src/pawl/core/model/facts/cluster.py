"""The observed state of a cluster, as immutable data with a single timestamp.

A value that could not be read is `None`, and its source is listed in `ClusterState.unread`, so
missing data is never mistaken for a healthy state. Versions are strings as the component reported
them, without a leading "v"; use `pawl.core.model.version` to compare them. Timestamps are Unix
time, sizes are in bytes and durations are in seconds.
"""

from typing import Literal

from msgspec.structs import force_setattr, replace

from pawl.core.model.facts.etcd_settings import EtcdSettings, Setting, Source
from pawl.core.model.facts.fact import Fact
from pawl.core.model.facts.groups import Group, GroupProgress
from pawl.core.model.facts.indexed import Indexed, indexed
from pawl.core.model.facts.startup import (
    ApiServerTrust,
    BootProblem,
    CrashEvidence,
    KubeletIdentity,
    StartupProblem,
)
from pawl.core.model.facts.workloads import AddOn, ApiService, DisruptionBudget, Workload
from pawl.core.model.text import single_line
from pawl.core.model.version import release_prefix

PRESSURE = ("MemoryPressure", "DiskPressure", "PIDPressure")
"""The node conditions under which a kubelet evicts pods and rejects new ones."""
CONTROL_PLANE_POOL = "control-plane"
"""The role of a control plane host, which is also the name of its node pool."""
ETCD_POOL = "etcd"


class Unread(Fact, frozen=True, kw_only=True, omit_defaults=True):
    """A data source, such as a host or an API, that pawl could not read. `why` explains the failure
    to the operator. `source` is a key, such as "host cp-1", and `path` is its file, if any."""

    source: str
    why: str
    cause: Literal["", "connection", "inspection", "etcd-auth", "no-binary"] = ""
    path: str = ""
    endpoints: tuple[EtcdMember, ...] = ()
    """If etcd's member list is unreadable: the state of each endpoint, without member IDs."""

    def __post_init__(self) -> None:
        """Escape control characters in the source name and the error message, because both contain
        untrusted text from hosts, servers and Kubernetes objects."""
        for name in ("source", "why"):
            force_setattr(self, name, single_line(getattr(self, name)))


class EtcdMember(Fact, frozen=True, kw_only=True):
    """One etcd member, as reported by its own endpoint.

    `member_id` and `cluster_id` are lowercase hexadecimal, as etcdctl prints them. `healthy` means
    that the endpoint served a linearizable read, which requires quorum. `storage_version` is empty
    before 3.6. `version` is None for a member that is listed but unreachable. `endpoint` is
    "closed" if pawl's connection is refused, and "foreign" if another member or another cluster
    responds at its address. While an endpoint is closed, `is_connected` shows whether the members
    that respond have a connection to one that does not; None means that this is unknown.
    """

    name: str
    host: str
    member_id: str
    client_url: str
    cluster_id: str = ""
    peer_urls: tuple[str, ...] = ()
    version: str | None = None
    cluster_version: str | None = None
    storage_version: str | None = None
    downgrade_target: str = ""
    learner: bool = False
    leader: bool = False
    healthy: bool = False
    endpoint: Literal["", "closed", "foreign"] = ""
    is_connected: bool | None = None
    term: int = 0
    raft_index: int = 0
    applied_index: int = 0
    db_size: int = 0
    db_in_use: int = 0
    alarms: tuple[str, ...] = ()
    certificate: Certificate | None = None
    """The certificate that the member serves. Only a command's first observation reads it."""


class HealthCheck(Fact, frozen=True, kw_only=True):
    """The result of one API server health check, from a line of /readyz?verbose."""

    name: str
    ok: bool


class ApiServer(Fact, frozen=True, kw_only=True):
    """One API server, queried directly rather than through the load balancer.

    `emulation_version` and `min_compatibility_version` are minor versions ("1.36") from /version
    (KEP-4330). They are None before 1.33 or if the server does not report them.
    """

    host: str
    url: str
    version: str | None = None
    emulation_version: str | None = None
    min_compatibility_version: str | None = None
    ready: bool = False
    checks: tuple[HealthCheck, ...] = ()
    inflight: int | None = None


class Controller(Fact, frozen=True, kw_only=True):
    """A kube-controller-manager, kube-scheduler or cloud-controller-manager on one host."""

    component: str
    host: str
    version: str | None = None
    healthy: bool = False
    leader: bool = False


class Taint(Fact, frozen=True, kw_only=True):
    key: str
    value: str = ""
    effect: str = "NoSchedule"


UnmanagedNodeKind = Literal["", "Windows", "virtual"]


class Node(Fact, frozen=True, kw_only=True):
    """A Kubernetes node.

    `cordoned_by` is "pawl:<run>" if pawl cordoned the node, and otherwise "". `unmanaged_kind` is
    set for Windows and virtual nodes, which pawl does not upgrade. `zone` is the value of the
    `topology.kubernetes.io/zone` label, or "".
    """

    name: str
    uid: str = ""
    instance_id: str = ""
    """The last segment of the provider ID."""
    host: str = ""
    zone: str = ""
    kubelet: str | None = None
    kube_proxy: str | None = None
    runtime: str = ""
    kernel: str = ""
    os_image: str = ""
    machine_id: str = ""
    boot_id: str = ""
    ready: bool = False
    is_lost: bool = False
    """Whether the kubelet has stopped posting its status."""
    conditions: tuple[str, ...] = ()
    taints: tuple[Taint, ...] = ()
    unschedulable: bool = False
    cordoned_by: str = ""
    scale_down_disabled_by_pawl: bool = False
    load_balancer_exclusion: str = ""
    """The origin of the exclusion from Service load balancers: "pawl", "other", or "" if none."""
    pods: int = 0
    volumes_attached: int = 0
    unmanaged_kind: UnmanagedNodeKind = ""

    @property
    def reporter(self) -> str:
        """Return a value that changes when another machine's kubelet takes over the Node."""
        return f"{self.machine_id} {self.boot_id} {self.kubelet}"[:200]

    @property
    def containerd(self) -> str:
        """Return the containerd version that the kubelet reports, or "" for another runtime."""
        name, _, version = self.runtime.partition("://")
        return release_prefix(version) if name == "containerd" else ""


class BalancerMember(Fact, frozen=True, kw_only=True):
    """One API server backend of the load balancer.

    Attributes:
        admin: The administrative state.
        check: The result of the load balancer's health check.
        has_virtual_ip: Whether this backend's host currently holds the virtual IP address.
        fixed: Whether the load balancer cannot add servers at runtime.
        rewrite_blocker: Why pawl cannot add or remove servers in the configuration file.
    """

    name: str
    address: str
    host: str = ""
    admin: Literal["ready", "drain", "maint"] = "ready"
    check: Literal["up", "down", "unknown"] = "unknown"
    sessions: int = 0
    has_virtual_ip: bool = False
    fixed: bool = False
    rewrite_blocker: str | None = None


Expiry = Literal["fatal", "degraded", "harmless"]
"""The effect of a certificate's expiry: "fatal" stops a component, "degraded" breaks one feature,
and "harmless" has no effect."""


class Certificate(Fact, frozen=True, kw_only=True):
    """A certificate that a component on a host uses.

    Attributes:
        where: The file on the host that contains it, or the URL that serves it.
        not_after: The end of its validity.
        not_before: The start of its validity; 0 if unknown.
        component: The component that uses it; "" if unknown.
        rotated: Whether the kubelet renews it automatically.
        issuer: The name and key identifier of its CA.
        is_renewable: Whether it is one of kubeadm's files, and has the signature of the CA with
            which kubeadm would renew it on this host.
    """

    where: str
    subject: str
    not_after: float
    not_before: float = 0.0
    component: str = ""
    expiry: Expiry = "fatal"
    rotated: bool = False
    issuer: str = ""
    is_renewable: bool = False

    def needs_renewal(self, now: float, days: float) -> bool:
        """Return whether the certificate is needed, expires within `days` days, and will not be
        rotated automatically.

        The kubelet rotates a certificate after 70 to 90% of its lifetime, so rotation has failed if
        less than 10% is left (k8s.io/client-go/util/certificate, `nextRotationDeadline`).
        """
        left = self.not_after - now
        on_schedule = self.rotated and left > 0.1 * (self.not_after - self.not_before)
        return self.expiry != "harmless" and left < days * 86_400 and not on_schedule


FileChecksums = dict[str, str]
"""Maps file names to their SHA-256 checksums in lowercase hexadecimal."""


ProcessState = Literal["", "up", "starting", "stopping", "down", "failed"]


class Installed(Fact, frozen=True, kw_only=True, omit_defaults=True):
    """One component on one host, whether it is a systemd unit, a static pod or a package.

    Attributes:
        running_version: The version of the running process; "" if it is stopped or unknown.
        selected_version: The version that the next start would run.
        staged: The staged versions with their last verified checksums. The checksums are empty if
            the files were never verified or have changed since.
        binary_sha256: The SHA-256 checksum of the running binary, if it was requested.
        flags: The flags that pawl can edit. For etcd, `settings` covers all sources.
        flags_file: The file of a systemd unit to which pawl adds flags.
        read_only_flags: Whether pawl cannot edit the unit's flags, as with a wrapper script.
        state: The process state; "" for a component that is never started, such as kubectl.
        restarts: The number of restarts after a crash.
        since: The time at which the component entered `state`.
        stopped_by_pawl: Whether pawl stopped the component temporarily and it is still stopped.
        pod: Whether the component is a static pod.
        grace: The `terminationGracePeriodSeconds` of a static pod, if its manifest sets it.
        pulls: How the image is referenced, if the manifest has `imagePullPolicy: Always`.
        image_id: The `imageID` of a mirror pod, unless its manifest pins the image by digest.
        has_unknown_flags: Whether a mirror pod's flags depend on unknown environment variables.
        by_environment: Whether each flag is passed as an environment variable. The binary then
            ignores unknown flags.
        packaged: For containerd, whether its binary is in /usr/bin, where packages install it.
        logs: The command that shows the component's log on the host.
        crashed_version: The version of a static pod's last container that has exited.
        crashed_start: The time at which that container started.
        evidence: Set if the component has crashed. Polls reuse it (`with_known_evidence`).
    """

    component: str
    running_version: str = ""
    selected_version: str = ""
    staged: dict[str, FileChecksums] = {}
    binary_sha256: str = ""
    flags: tuple[str, ...] = ()
    flags_file: str = ""
    read_only_flags: bool = False
    state: ProcessState = ""
    restarts: int = 0
    since: float = 0.0
    stopped_by_pawl: bool = False
    pod: bool = False
    grace: float | None = None
    pulls: Literal["", "tag", "digest"] = ""
    image_id: str = ""
    has_unknown_flags: bool = False
    by_environment: bool = False
    packaged: bool = False
    logs: str = ""
    crashed_version: str = ""
    crashed_start: float = 0.0
    evidence: CrashEvidence | None = None
    settings: EtcdSettings | None = None

    @property
    def etcd_settings(self) -> EtcdSettings:
        """Return etcd's settings from all configuration sources. If only its flags were read,
        return the settings in those flags."""
        if self.settings is not None:
            return self.settings
        source: Source = "environment" if self.by_environment else "flag"
        pairs = (flag.partition("=") for flag in self.flags)
        return EtcdSettings(
            given=tuple(Setting(name=n, value=v, source=source) for n, _, v in pairs)
        )

    @property
    def fixed_settings(self) -> tuple[Setting, ...]:
        """Return the etcd settings that pawl cannot edit, because they are defined somewhere other
        than the flags that pawl manages."""
        source = "environment" if self.by_environment else "flag"
        editable = {(flag.partition("=")[0], source) for flag in self.flags}
        return tuple(s for s in self.etcd_settings.given if (s.name, s.source) not in editable)

    @property
    def version(self) -> str:
        """Return the component's running version or, if it is stopped, the version that its next
        start would run."""
        return self.running_version or self.selected_version

    @property
    def up(self) -> bool:
        """Return whether the component runs or is starting."""
        return self.state in ("up", "starting")

    @property
    def has_crashed(self) -> bool:
        """Return whether the host has restarted the component repeatedly, or has given up."""
        return self.restarts > 1 or self.state == "failed"

    @property
    def log_hint(self) -> str:
        """Return a phrase that directs the operator to the component's log."""
        return f"`{self.logs}`" if self.logs else f"the log of {self.component}"


class Host(Fact, frozen=True, kw_only=True):
    """The state of a host, as read over SSH or, without SSH, from the Kubernetes API.

    Attributes:
        ssh: Whether pawl has SSH access to the host.
        reachable: Whether pawl read the host over SSH.
        architecture: The CPU architecture as a GOARCH value, such as "amd64".
        machine_id: An ID that changes when the machine is recreated.
        boot_id: An ID that changes with each boot.
        epoch: The highest fencing epoch that the host has accepted.
        notes: The lines that `Hosts.write_note` has stored, by name. They are not validated.
        installed: The components on the host.
        can_run_watchdog: Whether /etc/systemd/system is writable.
        etcd_data: Identifies etcd's data disk by the inode and creation time of its data. It is ""
            if the disk has no data, and None if the host is not an etcd member.
        api_server_urls: The API server URL in the kubeconfig of the kubelet and of each controller.
        manifests: The files in the kubelet's manifest directory, by the static pod they define.
        missing: Missing files, each mapped to the component (or kubeadm) that needs it to start.
        startup_problems: All other reasons why a component's next start would fail.
        awaits_reboot: Whether an update requires a reboot; None if the host does not report that.
        reboots_itself: Whether a reboot is scheduled, or unattended-upgrades may start one.
        boot_problems: The reasons why the host would not return to service after a reboot.
        package_sources: The minor versions of the Kubernetes package repositories, by file.
        has_v2_data: Whether the newest snapshot of etcd's v2 store contains user data.
    """

    name: str
    address: str
    roles: tuple[str, ...] = ()
    pool: str = "default"
    ssh: bool = True
    group: str = ""
    """The name of the host's machine group, or "" if the host is upgraded in place."""
    reachable: bool = False
    verified_address: str | None = None
    """For a worker whose kubelet reports `address`, the address or SSH alias at which pawl last
    verified its identity, or "" if there is none. None for all other hosts."""
    architecture: str = ""
    machine_id: str = ""
    boot_id: str = ""
    hostname: str = ""
    epoch: int = 0
    notes: dict[str, str] = {}
    installed: tuple[Installed, ...] = ()
    disk_free: dict[str, int] = {}
    etcd_data: str | None = None
    can_run_watchdog: bool = True
    api_server_urls: dict[str, str] = {}
    manifests: dict[str, tuple[str, ...]] = {}
    missing: dict[str, str] = {}
    missing_tools: tuple[str, ...] = ()
    """The tools that pawl's scripts need and that are missing from the host. crictl is listed only
    if ctr cannot be used instead."""
    noexec: tuple[str, ...] = ()
    """The directories from which an upgrade runs programs, but that are mounted `noexec`."""
    clock_offset: float | None = None
    cgroup_version: int | None = None
    kernel: str = ""
    awaits_reboot: bool | None = False
    reboots_itself: bool = False
    boot_problems: tuple[BootProblem, ...] = ()
    has_v2_data: bool = False
    package_sources: dict[str, tuple[str, ...]] = {}
    certificates: tuple[Certificate, ...] = ()
    startup_problems: tuple[StartupProblem, ...] = ()
    kubelet_identity: KubeletIdentity | None = None
    api_server_trust: ApiServerTrust | None = None
    audit_log: str | None = None
    """The host path of a static API server's audit log; "" if it is outside any hostPath volume."""

    @property
    def trusted_address(self) -> str:
        """Return the address that other programs may use to act on the host, or "" if none."""
        return self.address if self.verified_address is None else self.verified_address

    @property
    def ssh_failed(self) -> bool:
        """Return whether the host should be reachable over SSH, but is not."""
        return self.ssh and not self.reachable

    @property
    def node_pool(self) -> str:
        """Return the node pool, as used by --pool. All control plane nodes form one pool."""
        return CONTROL_PLANE_POOL if CONTROL_PLANE_POOL in self.roles else self.pool

    @property
    def maintenance_pool(self) -> str:
        """Return the pool by which hooks and maintenance select the host. Dedicated etcd hosts form
        the pool "etcd"."""
        return ETCD_POOL if self.roles == ("etcd",) else self.node_pool

    def component(self, component: str) -> Installed:
        """Return the installation details of a component on this host, or an empty `Installed` if
        the component is not installed."""
        found = (i for i in self.installed if i.component == component)
        return next(found, Installed(component=component))


def with_known_evidence(host: Host, known: Host) -> Host | None:
    """Return a polled host with the crash evidence of an earlier read. Return None if a component
    has crashed since, so that the host's files and logs must be read again."""
    installed = []
    for it in host.installed:
        if it.has_crashed:
            before = known.component(it.component)
            if before.evidence is None or before.restarts != it.restarts:
                return None
            installed.append(replace(it, evidence=before.evidence))
        else:
            installed.append(it)
    return replace(host, installed=tuple(installed))


class KubeadmState(Fact, frozen=True, kw_only=True):
    """The settings in the kubeadm-config ConfigMap that select the versions that kubeadm installs.

    Attributes:
        exists: Whether the cluster has a ClusterConfiguration.
        version: Its `kubernetesVersion`, or "" if that is not a version.
        coredns: The version in `dns.imageTag`; "" for any other tag, and None if it is not set.
        disabled_add_ons: The add-ons that kubeadm skips: "coredns" or "kube-proxy".
        certificates: Its `certificatesDir`, or "". Kubespray changes it.
        external_etcd: Whether it has an `etcd.external` section.
        etcd_tag: Its `etcd.local.imageTag`, or "".
        is_etcd_tag_recorded: Whether pawl set that tag to record a release that it installed.
    """

    exists: bool = True
    version: str = ""
    coredns: str | None = None
    disabled_add_ons: tuple[str, ...] = ()
    certificates: str = ""
    external_etcd: bool = False
    etcd_tag: str = ""
    is_etcd_tag_recorded: bool = False


class ClusterState(Fact, frozen=True, kw_only=True):
    """The result of one observation of the cluster.

    `complete` is false if any source could not be read. `unmanaged_nodes` lists the Windows and
    virtual nodes, which do not appear in any other field. Without `etcd_access`, pawl has no etcd
    credentials, and `members` is empty. `uid` is the last known UID of the kube-system namespace.
    `kubeadm` is None if kubeadm does not manage the cluster or its ConfigMap could not be read.
    `recorded_minor` is the highest minor version that the journal or a ConfigMap shows as served.
    Only the planning of a rollback sets it.
    """

    cluster: str
    taken_at: float
    uid: str = ""
    hosts: tuple[Host, ...] = ()
    etcd_access: bool = True
    members: tuple[EtcdMember, ...] = ()
    api_servers: tuple[ApiServer, ...] = ()
    controllers: tuple[Controller, ...] = ()
    nodes: tuple[Node, ...] = ()
    unmanaged_nodes: tuple[Node, ...] = ()
    balancer: tuple[BalancerMember, ...] = ()
    groups: tuple[Group, ...] = ()
    progress: tuple[GroupProgress, ...] = ()
    unavailable_apis: tuple[ApiService, ...] = ()
    budgets: tuple[DisruptionBudget, ...] = ()
    workloads: tuple[Workload, ...] = ()
    add_ons: tuple[AddOn, ...] = ()
    kubeadm: KubeadmState | None = None
    recorded_minor: str = ""
    unread: tuple[Unread, ...] = ()

    @property
    def complete(self) -> bool:
        return not self.unread

    @property
    def has_api(self) -> bool:
        """Return whether any API server is ready."""
        return any(server.ready for server in self.api_servers)

    @property
    def kubeadm_version(self) -> str:
        """Return the Kubernetes version in kubeadm-config, or "" if it is unknown."""
        return self.kubeadm.version if self.kubeadm else ""

    @property
    def node_index(self) -> Indexed[Node]:
        return indexed(self, "nodes")

    def host(self, name: str) -> Host | None:
        return indexed(self, "hosts").find("name", name)

    def is_worker(self, name: str) -> bool:
        """Return whether a host, or the host of a node, is known and has only the worker role."""
        node = self.node(name)
        hosts = [h for h in (self.host(name), node and self.host(node.host)) if h]
        return bool(hosts) and all(host.roles == ("worker",) for host in hosts)

    def installed(self, host: str, component: str) -> Installed:
        """Return the installation details of a component on a host, or an empty `Installed` if the
        host or the component is unknown."""
        found = self.host(host)
        return found.component(component) if found else Installed(component=component)

    def member(self, host: str) -> EtcdMember | None:
        """Return the etcd member on a host. If two are listed, the running one is preferred."""
        members = [m for m in self.members if m.host == host]
        return max(members, key=lambda m: (m.healthy, m.version is not None), default=None)

    def api_server(self, host: str) -> ApiServer | None:
        return next((a for a in self.api_servers if a.host == host), None)

    def controller(self, component: str, host: str) -> Controller | None:
        return next(
            (c for c in self.controllers if c.component == component and c.host == host), None
        )

    def node(self, name: str) -> Node | None:
        return self.node_index.find("name", name)

    def node_on(self, host: str) -> Node | None:
        """Return the node that runs on a host. A node without a known host is matched by name."""
        named = self.node(host)
        if named is not None and named.host in ("", host):
            return named
        return self.node_index.find("host", host) if host else None

    def add_on(self, workload: str) -> AddOn | None:
        return next((a for a in self.add_ons if a.workload == workload), None)

    def pool_of(self, node: Node) -> str:
        host = self.host(node.host or node.name)
        return host.node_pool if host else "default"

    def balancer_member(self, host: str) -> BalancerMember | None:
        return next((b for b in self.balancer if b.host == host), None)

    def is_serving(self, host: str) -> bool:
        """Return whether the host's API server is ready and enabled in the load balancer, if
        any."""
        server = self.api_server(host)
        return server is not None and server.ready and self.in_balancer(host)

    def holds_address(self, host: str) -> bool:
        """Return whether this host holds the virtual IP address, and so receives all API
        traffic."""
        entry = self.balancer_member(host)
        return entry is not None and entry.has_virtual_ip

    def in_balancer(self, host: str) -> bool:
        """Return whether the API load balancer sends traffic to this host. Return True if the
        cluster has no load balancer."""
        entry = self.balancer_member(host)
        is_enabled = entry is not None and entry.admin == "ready" and entry.check != "down"
        return is_enabled or not self.balancer

    def group(self, name: str) -> Group | None:
        return next((g for g in self.groups if g.name == name), None)

    @property
    def voters(self) -> tuple[EtcdMember, ...]:
        return tuple(m for m in self.members if not m.learner)

    @property
    def leader(self) -> EtcdMember | None:
        return next((m for m in self.members if m.leader), None)
