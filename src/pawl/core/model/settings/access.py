"""The sections `ssh`, `etcd` and `api` of pawl.yaml: how pawl reaches a cluster."""

from typing import NamedTuple

from pawl.core.model.settings.section import AccessFile, Port, SecretFile, Section

ETCD_PORT = 2379
ETCD_DATA_DIR = "/var/lib/etcd"


class SshConfig(Section, frozen=True, kw_only=True):
    """How pawl logs in to the hosts. With `ssh: {}`, pawl uses your OpenSSH configuration and SSH
    agent, and these settings override them. Host keys are always verified. Only `hosts` and
    `workers.from_api` require this section. See docs/how-to/connect.md."""

    user: str = ""
    """SSH user name. Defaults to the user that `ssh` would use. Any user other than root needs
    `sudo`."""
    port: Port | None = None
    """SSH port. Defaults to the port that `ssh` would use."""
    key: SecretFile = ""
    """Path to the SSH private key to offer first. A key with a passphrase must be in the SSH agent.
    If a host rejects id_ed25519, pawl also tries id_ecdsa and id_rsa from the same directory."""
    known_hosts: AccessFile = ""
    """Path to the known_hosts file with the hosts' public keys. Defaults to the files that `ssh`
    would use. pawl rereads the file for each connection."""
    jump: str = ""
    """Jump host (bastion) for all SSH connections, as `user@host:port` or an OpenSSH alias. Unless
    it is an alias, the user and port default to `ssh.user` and `ssh.port`."""
    forward: bool = False
    """Tunnel connections to etcd and the API servers through SSH, for networks where a firewall
    blocks their ports. The prober also uses the tunnels."""
    config: AccessFile = ""
    """Path to the OpenSSH client configuration, if it is not `~/.ssh/config`."""
    sudo_password_file: SecretFile = ""
    """Path to a file whose first line is the sudo password. Overrides $PAWL_SUDO_PASSWORD."""
    ask_sudo_password: bool = False
    """Prompt for the sudo password on a terminal, unless a file or $PAWL_SUDO_PASSWORD has it."""


class EtcdConfig(Section, frozen=True, kw_only=True):
    """Client access to etcd. pawl connects to each member directly, over HTTPS only. Without this
    section, pawl does not check, back up or upgrade etcd."""

    ca: AccessFile
    """Path to the CA certificate that signed the etcd members' certificates."""
    cert: AccessFile
    """Path to a client certificate signed by the etcd CA."""
    key: SecretFile
    """Path to the private key of the etcd client certificate."""
    endpoints: tuple[str, ...] = ()
    """Client URL of each member, such as `https://etcd-0.example:2379`. Required unless the members
    are listed in `hosts` or are kubeadm's stacked etcd. In a machine group, each name must resolve
    to a machine's address."""
    client_port: Port = ETCD_PORT
    """Client port of each etcd member, unless `endpoints` is set."""
    data_dir: str = ETCD_DATA_DIR
    """etcd data directory on the hosts. Used only if pawl cannot read a member's own
    configuration."""


class EtcdAddress(NamedTuple):
    """The client address of an etcd member, and a name for it."""

    name: str
    address: str
    port: int


class ApiConfig(Section, frozen=True, kw_only=True):
    """Access to the Kubernetes API, both through the load balancer and to each API server
    directly."""

    endpoint: str
    """HTTPS URL that clients use to reach the Kubernetes API, usually the load balancer."""
    kubeconfig: SecretFile
    """Path to an administrator kubeconfig, which pawl uses to read and change the cluster. If the
    kubeconfig specifies no CA, the system trust store is used. `insecure-skip-tls-verify` is
    rejected."""
    host: str = ""
    """Name of the control plane host that `endpoint` points to, if the endpoint is that host's DNS
    name or public address instead of a load balancer. Plans then predict its downtime."""
    port: Port = 6443
    """Port on which each API server listens at its own address."""
    tls_server_name: str = ""
    """Name to verify in an API server's certificate when pawl connects to its own address. Set it
    to `kubernetes` if the certificates omit the machines' addresses."""
    direct: bool = True
    """Whether pawl can connect to each API server's own address. If false, pawl reads their
    versions and readiness from their mirror pods, which can be out of date."""
