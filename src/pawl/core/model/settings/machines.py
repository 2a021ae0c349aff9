"""The `hosts` and `workers` sections of pawl.yaml: the hosts that are upgraded in place."""

from typing import Literal

from pawl.core.model.settings.section import Port, Section

Role = Literal["etcd", "control-plane", "worker", "load-balancer"]


class HostConfig(Section, frozen=True, kw_only=True):
    """A host of the cluster."""

    name: str
    """Name of the host in pawl's plans and output."""
    address: str
    """Address at which pawl reaches the host's SSH server and cluster components."""
    roles: tuple[Role, ...]
    """Roles of the host."""
    pool: str = "default"
    """Node pool. The nodes of a pool are upgraded together, after a canary node. Control plane
    nodes are always in the `control-plane` pool."""
    node: str = ""
    """Kubernetes node name, if it differs from `name`."""
    ssh_host: str = ""
    """OpenSSH alias or address to log in to. By default, pawl looks for `name` and then `address`
    in the OpenSSH configuration."""
    ssh_user: str = ""
    """SSH user for this host. Overrides `ssh.user`."""
    ssh_port: Port | None = None
    """SSH port of this host. Overrides `ssh.port`."""

    @property
    def node_name(self) -> str:
        return self.node or self.name


class UnlistedHost(HostConfig, frozen=True, kw_only=True):
    """A host that is not in pawl.yaml, and that pawl observes without SSH. `etcd_url` is its entry
    in `etcd.endpoints`, if any."""

    etcd_url: str = ""


class GroupHost(UnlistedHost, frozen=True, kw_only=True):
    """A host that is known from the driver of its machine group. `machine` is its `Machine.id`."""

    group: str
    machine: str


class WorkersConfig(Section, frozen=True, kw_only=True):
    """Workers that are not listed in `hosts`. See docs/how-to/changing-workers.md."""

    from_api: bool = False
    """Read the workers from the cluster's Node objects. Their SSH host keys must be in
    `ssh.known_hosts`. An entry in `hosts` takes precedence."""
    pool_label: str = ""
    """Node label whose value is the pool of a worker that is read from the API. Workers without the
    label are in the pool `default`."""


class ApiWorker(HostConfig, frozen=True, kw_only=True):
    """A worker that is known only from its Node object, so that its address is untrusted.

    Attributes:
        machine_id: The machine ID that its kubelet reports.
        is_ambiguous: Whether another node claims the same identity.
        identity_files: The arguments of the script that identifies the host.
    """

    machine_id: str
    is_ambiguous: bool
    identity_files: tuple[str, ...]
