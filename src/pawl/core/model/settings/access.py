"""The sections `ssh`, `etcd` and `api` of pawl.yaml: how pawl reaches a cluster."""

from __future__ import annotations

from typing import NamedTuple

from pawl.core.model.settings.section import AccessFile, Port, SecretFile, Section

ETCD_PORT = 2379
ETCD_DATA_DIR = "/var/lib/etcd"


class SshConfig(Section, frozen=True, kw_only=True):
    """How pawl logs in to the hosts. Host keys are always verified against `known_hosts`. Only
    `hosts` and `workers.from_api` require this section. See docs/how-to/without-ssh.md."""

    user: str = "root"
    """SSH user name. Any user other than root needs passwordless `sudo`."""
    port: Port = 22
    """SSH port, the same on all hosts."""
    key: SecretFile = ""
    """Path to an SSH private key without a passphrase. Optional if `agent` or `config` is set. If a
    host rejects id_ed25519, pawl also tries id_ecdsa and id_rsa from the same directory."""
    known_hosts: AccessFile
    """Path to the known_hosts file with the hosts' public keys. pawl rereads the file for each
    connection."""
    jump: str = ""
    """Jump host (bastion) for all SSH connections, as `user@host:port`. The user and port default
    to `ssh.user` and `ssh.port`. The jump host's key must also be in `known_hosts`."""
    forward: bool = False
    """Tunnel connections to etcd and the API servers through SSH, for networks where a firewall
    blocks their ports. Requires AllowTcpForwarding in sshd. The prober does not write to etcd in
    this mode."""
    agent: bool = False
    """Use keys from the SSH agent ($SSH_AUTH_SOCK). The agent must also be available when you
    resume a run."""
    config: AccessFile = ""
    """Path to an OpenSSH client configuration, such as `~/.ssh/config`. pawl applies the options
    that this file sets for each host's address, such as HostName, IdentityFile and ProxyJump.
    Settings in the `ssh` section take precedence. Jump hosts from that file are verified against
    `~/.ssh/known_hosts`."""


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
    are listed in `hosts`. In a machine group, each name must resolve to a machine's address."""
    client_port: Port = ETCD_PORT
    """Client port of each etcd member in `hosts`."""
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
