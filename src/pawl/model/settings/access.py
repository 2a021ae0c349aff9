"""The sections `ssh`, `etcd` and `api` of pawl.yaml: how pawl reaches a cluster."""

from __future__ import annotations

from pawl.model.settings.section import AccessFile, Port, SecretFile, Section


class SshConfig(Section, frozen=True, kw_only=True):
    """How pawl logs in to the hosts. Host keys are always verified against `known_hosts`."""

    user: str = "root"
    """Who logs in; anybody but root needs `sudo` without a password."""
    port: Port = 22
    """Of sshd, on all hosts."""
    key: SecretFile = ""
    """Private key, without a passphrase. May be left out with `agent` or `config`. A host that
    refuses id_ed25519 is offered id_ecdsa and id_rsa beside it."""
    known_hosts: AccessFile
    """The hosts' keys; read anew for each connection."""
    jump: str = ""
    """A host through which all others are reached: `user@host:port`, user and port as above where
    they are left out. Its key must stand in `known_hosts` too."""
    forward: bool = False
    """Reach etcd and API servers through their hosts' SSH too, where a firewall keeps other ports
    closed. sshd must allow it (AllowTcpForwarding), and the prober writes nothing to etcd then."""
    agent: bool = False
    """Ask the SSH agent ($SSH_AUTH_SOCK) for keys. It must be there when a run is gone on with."""
    config: AccessFile = ""
    """OpenSSH client configuration, such as `~/.ssh/config`: what it says of the hosts' addresses
    (HostName, IdentityFile, ProxyJump …) counts where this section says nothing. Its jump hosts are
    verified against `~/.ssh/known_hosts`."""


class EtcdConfig(Section, frozen=True, kw_only=True):
    """Client access to etcd. One endpoint for each member, https only."""

    ca: AccessFile
    """CA of the members' certificates."""
    cert: AccessFile
    """Client certificate that etcd's CA has signed."""
    key: SecretFile
    """Its private key."""
    client_port: Port = 2379
    """Where each member serves its clients."""
    data_dir: str = "/var/lib/etcd"
    """Data directory on the hosts. Used only for a member whose own settings cannot be read."""


class ApiConfig(Section, frozen=True, kw_only=True):
    """`endpoint` is what users connect to (the load balancer); members are read by own address."""

    endpoint: str
    """Where users connect, https."""
    kubeconfig: SecretFile
    """An administrator's: pawl reads and changes with it. Where it names no CA, those that this
    machine trusts count; `insecure-skip-tls-verify` is refused."""
    port: Port = 6443
    """Of each API server at its own address."""
