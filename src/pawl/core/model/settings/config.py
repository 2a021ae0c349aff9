"""Types for pawl.yaml, which describes a cluster and how pawl connects to it.

The JSON Schema (`pawl config schema`) and the reference in docs/ are generated from these structs,
so their docstrings are user documentation. Paths are relative to pawl.yaml. The file never contains
secrets, only the paths of files that do.
"""

import re
from typing import Annotated, Literal

from msgspec import Meta, field

from pawl.core.model.endpoints import host_and_port
from pawl.core.model.settings.access import (
    ETCD_DATA_DIR,
    ETCD_PORT,
    ApiConfig,
    EtcdAddress,
    EtcdConfig,
    SshConfig,
)
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.settings.aws import AwsConfig
from pawl.core.model.settings.gitops import GitopsConfig
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig, Role, WorkersConfig
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.notifiers import NotifierConfig
from pawl.core.model.settings.policy import BackupConfig, PolicyConfig
from pawl.core.model.settings.probes import ProbesConfig
from pawl.core.model.settings.section import LocalFile, LocalPath, Section
from pawl.core.model.settings.web_ui import WebUiConfig

CLUSTER_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
"""Matches valid cluster names. A cluster name is used in file names, both locally and on the
hosts."""


def sanitize_cluster_name(cluster: str) -> str:
    """Convert a cluster name from a kubeconfig, which may be an ARN, to a valid pawl cluster
    name."""
    if CLUSTER_NAME.fullmatch(cluster):
        return cluster
    return re.sub(r"[^A-Za-z0-9]+", "-", cluster).strip("-")[:63] or "cluster"


class FindingsConfig(Section, frozen=True, kw_only=True):
    """Checks that `pawl plan` runs in addition to inspecting the live cluster state. All checks are
    enabled by default, and every plan lists the disabled checks. `waivers`, `corrections` and
    `addons` are file paths (see docs/reference/findings.md, docs/how-to/release-data.md and
    docs/how-to/inventory.md). A missing waivers file is treated as empty."""

    skip: tuple[Literal["scan", "hosts", "binaries", "changelog", "inventory"], ...] = ()
    """Checks to disable. `scan` inspects API objects, Helm releases, metrics and audit logs, like
    `pawl check scan`. `hosts` checks the flags and configuration files on the hosts. `binaries`
    validates those flags and files against the target version's binaries. `changelog` reports
    urgent release notes. `inventory` checks the compatibility of add-ons and charts, like
    `pawl check inventory`."""
    addons: tuple[LocalFile, ...] = ()
    """Files with your own add-on compatibility entries. `pawl check inventory` also uses them."""
    owners: LocalFile = ""
    """File that maps objects to owners, and owners to notifiers. See docs/how-to/inventory.md."""
    waivers: LocalPath = ".pawl-waivers.yaml"
    """File that lists the waived findings and the acknowledged release notes."""
    corrections: LocalFile = ""
    """File with your corrections to pawl's built-in release data."""


class KubesprayConfig(Section, frozen=True, kw_only=True):
    """The Kubespray files that manage this cluster (see docs/how-to/kubespray.md)."""

    inventory: LocalPath = ""
    """The inventory file or directory. A run writes the cluster's new versions to it."""
    directory: LocalPath = ""
    """The Kubespray checkout or Ansible collection. For a minor version such as `--to 1.34`, pawl
    chooses a patch release that this Kubespray can install."""


class SimulatorConfig(Section, frozen=True, kw_only=True):
    """If this section is present, commands act on the simulated cluster that `pawl demo` has saved
    in the `state` directory. Commands then connect to no host and need no credentials."""

    speed: Annotated[float, Meta(ge=1)] = 60.0
    """Simulated seconds per real second during a run."""


class Config(Section, frozen=True, kw_only=True):
    """The top level of pawl.yaml."""

    cluster: str
    """Cluster name, made of letters, digits, `.`, `_` and `-`. A plan is valid only for the cluster
    with this name. If several clusters share a host, the name distinguishes their files on that
    host."""
    hosts: tuple[HostConfig, ...] = ()
    """The hosts that pawl upgrades in place. With `workers.from_api`, workers can be omitted."""
    ssh: SshConfig | None = None
    etcd: EtcdConfig | None = None
    api: ApiConfig
    load_balancer: LoadBalancerConfig | None = None
    groups: tuple[GroupConfig, ...] = ()
    """The machine groups, whose machines pawl replaces. Do not list them in `hosts`."""
    workers: WorkersConfig = field(default_factory=WorkersConfig)
    aws: AwsConfig = field(default_factory=AwsConfig)
    layout: LayoutConfig = field(default_factory=LayoutConfig)
    kubespray: KubesprayConfig | None = None
    add_ons: tuple[AddOnConfig, ...] = ()
    """The CNI and other add-ons that are upgraded with the cluster, in this order."""
    hooks: tuple[HookConfig, ...] = ()
    """Commands that run before and after each node is drained and uncordoned."""
    artifacts: ArtifactsConfig = field(default_factory=ArtifactsConfig)
    backup: BackupConfig = field(default_factory=BackupConfig)
    policy: PolicyConfig = field(default_factory=PolicyConfig)
    findings: FindingsConfig = field(default_factory=FindingsConfig)
    probes: ProbesConfig = field(default_factory=ProbesConfig)
    notifiers: tuple[NotifierConfig, ...] = ()
    web_ui: WebUiConfig = field(default_factory=WebUiConfig)
    metrics: MetricsConfig | None = None
    gitops: GitopsConfig = field(default_factory=GitopsConfig)
    chaos_provider: str = ""
    """Your class that injects the faults of chaos experiments, as `module:Class`. Its constructor
    receives the configuration, and `inject_fault(check)` returns an async context manager."""
    simulator: SimulatorConfig | None = None
    state: LocalPath = ".pawl/{cluster}"
    """Directory for the journal and evidence files (mode 0700). `{cluster}` expands to the cluster
    name, so that several clusters can share a parent directory."""
    store: str = ""
    """URL of a PostgreSQL database that stores the journals of many clusters, so that several
    runners can share them: `postgresql://pawl@db.example/pawl`. The server's TLS certificate is
    verified (`sslmode=verify-full`) unless the URL specifies another mode. By default the journal
    is a file in `state`."""

    @property
    def etcd_port(self) -> int:
        return self.etcd.client_port if self.etcd else ETCD_PORT

    @property
    def etcd_data_dir(self) -> str:
        return self.etcd.data_dir if self.etcd else ETCD_DATA_DIR

    @property
    def etcd_addresses(self) -> list[EtcdAddress]:
        """Return the client address of each etcd member, from `etcd.endpoints` or `hosts`."""
        if urls := self.etcd.endpoints if self.etcd else ():
            return [EtcdAddress(url.removeprefix("https://"), *host_and_port(url)) for url in urls]
        return [EtcdAddress(h.name, h.address, self.etcd_port) for h in self.with_role("etcd")]

    @property
    def proxied_port(self) -> int:
        """Return the API server port if node-local proxies connect to it, and otherwise 0."""
        return self.api.port if self.load_balancer and self.load_balancer.kind == "local" else 0

    @property
    def has_joining_members(self) -> bool:
        """Return whether each control plane machine runs an etcd member that `kubeadm join` has
        added, and pawl finds the members through these machines instead of pawl.yaml."""
        if self.etcd is None or self.etcd.endpoints or not self.layout.supports.kubeadm_phases:
            return False
        is_listed = self.with_role("etcd") or self.with_role("control-plane")
        return not (is_listed or any(group.role == "etcd" for group in self.groups))

    @property
    def uses_ssh_tunnel(self) -> bool:
        return self.ssh is not None and self.ssh.forward

    @property
    def endpoint_host(self) -> str:
        """Return the host whose API server is `api.endpoint`, or "" for a load balancer."""
        if self.load_balancer and self.load_balancer.kind != "local":
            return ""
        name, port = host_and_port(self.api.endpoint)
        hosts = self.with_role("control-plane") if (port or 443) == self.api.port else ()
        return next((h.name for h in hosts if name in (h.address, h.name)), self.api.host)

    @property
    def failover_addresses(self) -> tuple[str, ...]:
        """Return the API server addresses between which the prober fails over, as the nodes' local
        proxies do. The result is empty if the prober uses only `api.endpoint`."""
        if not (self.load_balancer and self.endpoint_host) or self.uses_ssh_tunnel:
            return ()
        return tuple(h.address for h in self.with_role("control-plane"))

    def with_role(self, role: Role) -> tuple[HostConfig, ...]:
        return tuple(h for h in self.hosts if role in h.roles)
