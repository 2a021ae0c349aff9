"""Log in to a host over SSH as pawl.yaml says: with a key, an agent, or what OpenSSH's own
configuration names.

Host keys are always verified: the known_hosts file is read anew for each connection, since a
rebuilt machine comes with a new key that its provider has written there.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import asyncssh
from msgspec.structs import replace

from pawl.adapters.deadlines import cause
from pawl.model.endpoints import is_host
from pawl.model.errors import Unreachable
from pawl.model.settings.access import SshConfig
from pawl.model.settings.openssh import next_keys

LOGIN_SECONDS = 5.0
KEEPALIVE_SECONDS = 3.0
# AES-GCM has hardware help on every server CPU; asyncssh would prefer ChaCha20, which has none.
CIPHERS = (
    "aes128-gcm@openssh.com",
    "aes256-gcm@openssh.com",
    "chacha20-poly1305@openssh.com",
    "aes256-ctr",
    "aes128-ctr",
)


HOST_KEYS = "ssh-ed25519,ecdsa-sha2-*,rsa-sha2-*"
"""Asked for after those that known_hosts has: a host without any of these shows which it has."""
TYPES = ("ecdsa", "ed25519", "rsa")
"""Of keys, as `ssh-keygen -t` has them."""


class NotTrusted(Unreachable):
    """A host showed a key that known_hosts does not have for it.

    `shown` is its type and fingerprint: "ssh-ed25519 SHA256:…". `other`: known_hosts has another
    key for that address.
    """

    def __init__(self, name: str, address: str, shown: str, known_hosts: str, other: bool) -> None:
        self.name = name
        self.address = address
        self.shown = shown
        self.other = other
        whose = "has another key of it" if other else "has no key of it"
        super().__init__(
            f"the host key of {name} ({shown}) is not trusted: {known_hosts} {whose}; if the "
            "machine is new or was rebuilt, put its key there, otherwise look who answers"
        )


class _Client(asyncssh.SSHClient):
    """Trusts no key that known_hosts does not have, and remembers which one it was. Offers the
    user's next keys after `key`."""

    def __init__(self, key: str) -> None:
        self.shown = "a certificate"
        self._next = iter(next_keys(key))
        self._connection: asyncssh.SSHClientConnection | None = None

    def connection_made(self, conn: asyncssh.SSHClientConnection) -> None:
        self._connection = conn

    def public_key_auth_requested(self) -> Sequence[asyncssh.SSHKeyPair] | None:
        for file in self._next:
            with suppress(OSError, asyncssh.KeyImportError, asyncssh.KeyEncryptionError):
                return asyncssh.load_keypairs(file)
        return None

    @property
    def types(self) -> list[str]:
        """Return the `TYPES` of keys that the host says it takes."""
        told = b",".join(getattr(self._connection, "_server_sig_algs", ())).decode()
        return [kind for kind in TYPES if kind in told]

    def validate_host_public_key(
        self, host: str, addr: str, port: int, key: asyncssh.SSHKey
    ) -> bool:
        self.shown = f"{key.get_algorithm()} {key.get_fingerprint()}"
        return False


async def log_in(
    ssh: SshConfig,
    name: str,
    address: str,
    through: asyncssh.SSHClientConnection | None = None,
    seconds: float = LOGIN_SECONDS,
) -> asyncssh.SSHClientConnection:
    """Return a new connection to `address`, by way of another where one is given. `seconds` is the
    deadline: some hosts ask a directory or DNS for each login.

    Raises `NotTrusted`, `Unreachable`, or what asyncssh and the network say.
    """
    if not is_host(address):  # `ssh.config` may put it into a command: ProxyCommand, Match exec
        raise Unreachable(f"{name} is not asked: {address!r} is no host's name or IP address")
    client = _Client(ssh.key)
    known = _known_hosts(Path(ssh.known_hosts))
    try:
        return await asyncssh.connect(
            address,
            ssh.port,
            username=ssh.user,
            client_keys=[ssh.key] if ssh.key else (),
            known_hosts=known,
            server_host_key_algs=() if ssh.config else f"+{HOST_KEYS}",
            tunnel=through or (),
            agent_path=() if ssh.agent or ssh.config else None,
            config=[ssh.config] if ssh.config else None,
            client_factory=lambda: client,
            agent_forwarding=False,  # whatever `ssh.config` says: hosts could log in with it
            compression_algs=None,
            encryption_algs=list(CIPHERS),
            connect_timeout=seconds,
            login_timeout=seconds,
            keepalive_interval=KEEPALIVE_SECONDS,
            keepalive_count_max=2,
        )
    except asyncssh.HostKeyNotVerifiable as error:
        port = None if ssh.port == 22 else ssh.port
        other = bool(asyncssh.match_known_hosts(known, address, address, port)[0])
        raise NotTrusted(name, address, client.shown, ssh.known_hosts, other) from error
    except asyncssh.PermissionDenied as error:
        raise asyncssh.PermissionDenied(
            f"{error.reason}{_other_types(ssh.key, client.types)}"
        ) from error
    except ValueError as error:  # a file that was good when pawl.yaml was read
        raise Unreachable(
            f"{ssh.key or ssh.config} or {ssh.known_hosts} cannot be used for SSH: {error}"
        ) from error


def _other_types(key: str, taken: Sequence[str]) -> str:
    """Return which types of keys to try where that of `key` may be why it was refused. sshd before
    9.6 tells all that it knows, not what it takes, so one in FIPS mode may still refuse ed25519."""
    told = asyncssh.read_private_key(key).get_algorithm() if key else "ed25519"
    mine = next((kind for kind in TYPES if kind in told), "")
    if mine and taken and mine not in taken:
        return f"; it takes no {mine} keys, but {' and '.join(taken)}: ssh-keygen -t {taken[0]}"
    if mine != "ed25519":
        return ""
    return "; one in FIPS mode takes no ed25519 keys, but ecdsa and rsa: ssh-keygen -t ecdsa"


def _known_hosts(file: Path) -> str | bytes:
    """Return the file, or one without keys where there is none: asyncssh would take the user's."""
    return str(file) if file.exists() else b"# none\n"


async def jump_host(ssh: SshConfig, seconds: float) -> asyncssh.SSHClientConnection:
    """Return a new connection to the host through which the others are reached."""
    url = urlsplit(f"ssh://{ssh.jump}")
    through = replace(ssh, user=url.username or ssh.user, port=url.port or ssh.port, jump="")
    try:
        return await log_in(
            through, f"the jump host {ssh.jump}", url.hostname or "", seconds=seconds
        )
    except (OSError, asyncssh.Error) as error:
        why = cause(error, f"it took no login within {seconds:g} s")
        raise Unreachable(f"the jump host {ssh.jump} lets nobody through: {why}") from error
