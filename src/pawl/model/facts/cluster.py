"""What was observed: the live cluster as immutable facts, all with one timestamp.

Nothing here decides. A fact that could not be read is `None` and is named in
`ClusterState.unread`, so "not read" can never look like "clean". Versions are strings as the
component reported them, without a leading "v"; `pawl.model.version` gives them an order.
Times are seconds since the epoch (UTC), sizes are bytes, durations are seconds.
"""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec.structs import force_setattr

from pawl.model.facts.etcd_settings import EtcdSettings, Setting, Source
from pawl.model.facts.startup import ApiServerTrust, KubeletIdentity, StartupProblem
from pawl.model.text import line

CONTROL_PLANE_POOL = "control-plane"
"""The role of a control plane, and the pool of its node."""
INSPECTION_FAILED = "accepted the SSH connection, but the inspection script failed"
NOT_ROOT = "cannot become root"
"""Phrases in `Unread.why` that identify a host whose SSH server did answer."""


class Fact(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=False):
    """Base of all facts: frozen, compared by value, encodable to JSON as it is."""


class Unread(Fact, frozen=True, kw_only=True):
    """A source that gave no answer. `why` is a sentence for a person."""

    source: str
    why: str

    def __post_init__(self) -> None:
        """Escape both fields, because they repeat what hosts, servers and objects said."""
        for name in ("source", "why"):
            force_setattr(self, name, line(getattr(self, name)))


class EtcdMember(Fact, frozen=True, kw_only=True):
    """One member of the etcd cluster, as it reports itself at its own endpoint.

    `member_id` and `cluster_id` are lower-case hex, as etcdctl prints them. `healthy` is a
    linearizable read answered at this endpoint, which a member without quorum cannot give.
    `storage_version` is empty before 3.6. A member listed but not reachable has
    `version is None`.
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
    term: int = 0
    raft_index: int = 0
    applied_index: int = 0
    db_size: int = 0
    db_in_use: int = 0
    alarms: tuple[str, ...] = ()


class HealthCheck(Fact, frozen=True, kw_only=True):
    """One line of /readyz?verbose."""

    name: str
    ok: bool


class ApiServer(Fact, frozen=True, kw_only=True):
    """One API server, read at its own address, never through the load balancer.

    `emulation_version` and `min_compatibility_version` are minors ("1.36") from /version
    (KEP-4330; None before 1.33 or when not reported).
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


Apart = Literal["", "Windows", "virtual"]


class Node(Fact, frozen=True, kw_only=True):
    """A Kubernetes node. `cordoned_by` is "pawl:<run>" for ours, "" where unknown. `apart`: what it
    is where it is no Linux machine with a kubelet."""

    name: str
    host: str = ""
    kubelet: str | None = None
    kube_proxy: str | None = None
    runtime: str = ""
    kernel: str = ""
    os_image: str = ""
    machine_id: str = ""
    ready: bool = False
    conditions: tuple[str, ...] = ()
    taints: tuple[Taint, ...] = ()
    unschedulable: bool = False
    cordoned_by: str = ""
    pods: int = 0
    volumes_attached: int = 0
    apart: Apart = ""


class BalancerMember(Fact, frozen=True, kw_only=True):
    """One server behind the load balancer. `admin` is what was ordered, `check` what it sees.
    `holds`: users reach the API at an address that is on its host at the moment. `fixed`: the load
    balancer takes no other servers while it runs. `rewrite_blocker`: why pawl cannot add or remove
    servers in its configuration file."""

    name: str
    address: str
    host: str = ""
    admin: Literal["ready", "drain", "maint"] = "ready"
    check: Literal["up", "down", "unknown"] = "unknown"
    sessions: int = 0
    holds: bool = False
    fixed: bool = False
    rewrite_blocker: str | None = None


Expiry = Literal["fatal", "degraded", "harmless"]
"""The effect of a certificate's expiry: a component stops working, a feature does, or nothing."""


class Certificate(Fact, frozen=True, kw_only=True):
    """A certificate that a component on a host uses.

    Attributes:
        where: The file on the host that contains it.
        not_after: The end of its validity.
        not_before: The start of its validity; 0 if unknown.
        component: The component that uses it; "" if unknown.
        rotated: Whether the kubelet renews it automatically.
    """

    where: str
    subject: str
    not_after: float
    not_before: float = 0.0
    component: str = ""
    expiry: Expiry = "fatal"
    rotated: bool = False

    def needs_renewal(self, now: float, days: float) -> bool:
        """Return whether it expires within `days`, that matters, and rotation will not renew it.

        The kubelet rotates a certificate after 70 to 90% of its lifetime, so rotation has failed
        if less than 10% is left (k8s.io/client-go/util/certificate, `nextRotationDeadline`).
        """
        left = self.not_after - now
        on_schedule = self.rotated and left > 0.1 * (self.not_after - self.not_before)
        return self.expiry != "harmless" and left < days * 86_400 and not on_schedule


Sums = dict[str, str]
"""SHA-256 (lower-case hex) of files, by name."""


ProcessState = Literal["", "up", "starting", "stopping", "down", "failed"]


class Installed(Fact, frozen=True, kw_only=True, omit_defaults=True):
    """One component on one host, however it is run there.

    `runs` is the version of its process: "" where none runs, or it cannot be told. `chosen` is the
    version that a start would run. `ready` are the versions that lie there, each with the sums that
    its files were last found to have: none where nobody has compared them, or one has changed
    since. `program` is the SHA-256 of the program that its process runs, where it was asked for.
    `state` is "" where there is nothing to start, as for kubectl; `since` is when it entered it,
    `restarts` how often it has crashed and was started again. `by_pawl`: it is down because an
    pawl process has stopped it for a while, and nobody has started it since. `pod`: it is a static
    pod of the host's kubelet. `by_environment`: each flag comes as an environment variable of its
    own, and one that the program does not know is passed over. `grace`: seconds after which the
    kubelet kills a static pod that was told to end, where its manifest has
    `terminationGracePeriodSeconds`. `pulls`: by what each start asks the registry for its image,
    where its manifest has `imagePullPolicy: Always`. `logs` is the command that shows on that host
    what it says. `flags` are the ones that pawl can edit; for etcd, `settings` has all sources.
    """

    component: str
    runs: str = ""
    chosen: str = ""
    ready: dict[str, Sums] = {}
    program: str = ""
    flags: tuple[str, ...] = ()
    state: ProcessState = ""
    restarts: int = 0
    since: float = 0.0
    by_pawl: bool = False
    pod: bool = False
    grace: float | None = None
    pulls: Literal["", "tag", "digest"] = ""
    by_environment: bool = False
    logs: str = ""
    settings: EtcdSettings | None = None

    @property
    def etcd_settings(self) -> EtcdSettings:
        """Return etcd's settings; only those in `flags` if the other sources were not read."""
        if self.settings is not None:
            return self.settings
        source: Source = "environment" if self.by_environment else "flag"
        pairs = (flag.partition("=") for flag in self.flags)
        return EtcdSettings(
            given=tuple(Setting(name=n, value=v, source=source) for n, _, v in pairs)
        )

    @property
    def fixed_settings(self) -> tuple[Setting, ...]:
        """Return etcd's settings that are defined outside `flags`, which pawl does not edit."""
        source = "environment" if self.by_environment else "flag"
        editable = {(flag.partition("=")[0], source) for flag in self.flags}
        return tuple(s for s in self.etcd_settings.given if (s.name, s.source) not in editable)

    @property
    def version(self) -> str:
        """Return the running version, else the one that a start would run."""
        return self.runs or self.chosen

    @property
    def up(self) -> bool:
        """Return whether the component runs or is starting."""
        return self.state in ("up", "starting")

    @property
    def log_hint(self) -> str:
        """Return where a person can read why it is in this state, for use in a sentence."""
        return f"`{self.logs}`" if self.logs else f"the log of {self.component}"


class Host(Fact, frozen=True, kw_only=True):
    """What a host itself says.

    `installed` are the components found there, each once. `boot_id` changes with each boot,
    `machine_id` with each new machine. `hostname` is what it calls itself. `epoch` is the highest
    epoch of a pawl process that the host has accepted. `etcd_data` tells one data disk of an etcd
    member from another (inode and birth of its data); "" when the disk holds none, None where none
    is expected. `asks` is where its kubelet and its controllers reach the API, by component: the
    server in the kubeconfig of each.
    `manifests` are the files in its kubelet's directory, by the static pod that each describes.
    `processor` is its kind in Go's words, such as amd64, as releases are named.
    `missing` are files that are not there, each with the component that reads it when it starts, or
    with kubeadm. `startup_problems` are all other reasons why a component's next start would fail.
    """

    name: str
    address: str
    roles: tuple[str, ...] = ()
    pool: str = "default"
    reachable: bool = False
    processor: str = ""
    machine_id: str = ""
    boot_id: str = ""
    hostname: str = ""
    epoch: int = 0
    installed: tuple[Installed, ...] = ()
    disk_free: dict[str, int] = {}
    etcd_data: str | None = None
    asks: dict[str, str] = {}
    manifests: dict[str, tuple[str, ...]] = {}
    missing: dict[str, str] = {}
    missing_tools: tuple[str, ...] = ()
    """Tools that pawl's scripts need. Includes crictl only if ctr cannot replace it."""
    clock_offset: float | None = None
    cgroup_version: int | None = None
    kernel: str = ""
    awaits_reboot: bool = False
    certificates: tuple[Certificate, ...] = ()
    startup_problems: tuple[StartupProblem, ...] = ()
    kubelet_identity: KubeletIdentity | None = None
    api_server_trust: ApiServerTrust | None = None
    audit_log: str | None = None
    """The host path of a static API server's audit log; "" if it is outside any hostPath volume."""

    @property
    def node_pool(self) -> str:
        """Return the pool of its node, as --pool names it: control planes are one of their own."""
        return CONTROL_PLANE_POOL if CONTROL_PLANE_POOL in self.roles else self.pool

    def of(self, component: str) -> Installed:
        """Return the component as it is there; one without any facts where it is not."""
        found = (i for i in self.installed if i.component == component)
        return next(found, Installed(component=component))


class Machine(Fact, frozen=True, kw_only=True):
    """A machine as its provider sees it. `versions` is what its image holds, by component;
    `replaced_by` what may replace it just now beside pawl, and how to stop that. `replaces` is
    the `Image.replaces` that pawl created it with, or "" if pawl did not create it."""

    name: str
    address: str
    roles: tuple[str, ...]
    pool: str = "default"
    identity: str = ""
    running: bool = True
    versions: dict[str, str] = {}
    replaced_by: str = ""
    replaces: str = ""


class DisruptionBudget(Fact, frozen=True, kw_only=True):
    """A PodDisruptionBudget and what it allows now (policy/v1 status)."""

    namespace: str
    name: str
    allowed: int
    healthy: int
    desired_healthy: int
    expected: int
    max_unavailable: str = ""
    min_available: str = ""
    selected: tuple[str, ...] = ()
    """Pods ("namespace/name") that it selects."""
    sync_failed: str = ""
    """Why its controller cannot compute it (condition DisruptionAllowed, reason SyncFailed)."""
    observed: bool = True
    """Whether the controller has computed the numbers at all."""
    operator: str = ""
    """The custom resource ("Kind/name") whose operator can open the PDB during a drain, or ""."""
    resolvable: bool = False
    """Whether a surge or a switchover is likely to open the PDB. The drain forecast decides."""


class Workload(Fact, frozen=True, kw_only=True):
    """A controller of pods and how many of them are ready."""

    kind: str
    namespace: str
    name: str
    desired: int
    ready: int
    nodes: tuple[str, ...] = ()


Images = tuple[tuple[str, str], ...]
"""(container, image) of a workload's pods, in the order of its template."""


class AddOn(Fact, frozen=True, kw_only=True):
    """A workload that an upgrade changes, as "kube-system/DaemonSet/kube-proxy". `rolling`: why its
    rolling update is not complete, "" when it is. `kept_by_others`: another tool writes it again,
    so kubeadm must not."""

    workload: str
    images: Images = ()
    rolling: str = ""
    kept_by_others: bool = False


class Webhook(Fact, frozen=True, kw_only=True):
    """An admission webhook that fails closed, and the nodes its backend's ready pods run on.

    `holds` are resources that it matches and that moving a pod needs ("pods", "leases");
    `blocks_backend`: it matches the creation of its own backend's pods. `in_use`: its selectors
    match existing objects.
    """

    name: str
    service: str
    nodes: tuple[str, ...] = ()
    holds: tuple[str, ...] = ("pods",)
    blocks_backend: bool = True
    in_use: bool = True


class ClusterState(Fact, frozen=True, kw_only=True):
    """All facts of one observation. `complete` is false as soon as anything was not read.
    `left_alone`: the nodes that are no Linux machines; they are in no other list."""

    cluster: str
    taken_at: float
    hosts: tuple[Host, ...] = ()
    members: tuple[EtcdMember, ...] = ()
    api_servers: tuple[ApiServer, ...] = ()
    controllers: tuple[Controller, ...] = ()
    nodes: tuple[Node, ...] = ()
    left_alone: tuple[Node, ...] = ()
    balancer: tuple[BalancerMember, ...] = ()
    machines: tuple[Machine, ...] = ()
    budgets: tuple[DisruptionBudget, ...] = ()
    workloads: tuple[Workload, ...] = ()
    add_ons: tuple[AddOn, ...] = ()
    webhooks: tuple[Webhook, ...] = ()
    unread: tuple[Unread, ...] = ()

    @property
    def complete(self) -> bool:
        return not self.unread

    def host(self, name: str) -> Host | None:
        return next((h for h in self.hosts if h.name == name), None)

    def installed(self, host: str, component: str) -> Installed:
        """Return the component on that host; one without any facts where either is not known."""
        found = self.host(host)
        return found.of(component) if found else Installed(component=component)

    def member(self, host: str) -> EtcdMember | None:
        """Return the etcd member on that host; if two are listed, the one that runs."""
        there = [m for m in self.members if m.host == host]
        return max(there, key=lambda m: (m.healthy, m.version is not None), default=None)

    def api_server(self, host: str) -> ApiServer | None:
        return next((a for a in self.api_servers if a.host == host), None)

    def controller(self, component: str, host: str) -> Controller | None:
        return next(
            (c for c in self.controllers if c.component == component and c.host == host), None
        )

    def node(self, name: str) -> Node | None:
        return next((n for n in self.nodes if n.name == name), None)

    def add_on(self, workload: str) -> AddOn | None:
        return next((a for a in self.add_ons if a.workload == workload), None)

    def pool_of(self, node: Node) -> str:
        host = self.host(node.host or node.name)
        return host.node_pool if host else "default"

    def balancer_member(self, host: str) -> BalancerMember | None:
        return next((b for b in self.balancer if b.host == host), None)

    def serves(self, host: str) -> bool:
        """Return whether the API server there is ready, and in the balancer if there is one."""
        server = self.api_server(host)
        return server is not None and server.ready and self.in_balancer(host)

    def holds_address(self, host: str) -> bool:
        """Return whether all users are on this host's API server, by an address that moves."""
        entry = self.balancer_member(host)
        return entry is not None and entry.holds

    def in_balancer(self, host: str) -> bool:
        """Return whether the balancer sends traffic to this host; True where there is none."""
        entry = self.balancer_member(host)
        sent = entry is not None and entry.admin == "ready" and entry.check != "down"
        return sent or not self.balancer

    def machine(self, name: str) -> Machine | None:
        return next((m for m in self.machines if m.name == name), None)

    @property
    def replaced_by(self) -> str:
        """Return what replaces machines just now beside pawl; "" for nothing."""
        return next((m.replaced_by for m in self.machines if m.replaced_by), "")

    @property
    def voters(self) -> tuple[EtcdMember, ...]:
        return tuple(m for m in self.members if not m.learner)

    @property
    def leader(self) -> EtcdMember | None:
        return next((m for m in self.members if m.leader), None)
