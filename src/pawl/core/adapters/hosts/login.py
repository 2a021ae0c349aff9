"""Log in to hosts over SSH with the key, agent or OpenSSH configuration set in pawl.yaml.

Host keys are always verified. The known_hosts file is read for each connection, because a provider
adds the new host key to it when it rebuilds a machine.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from urllib.parse import urlsplit

import asyncssh
from msgspec.structs import replace

from pawl.core.adapters.deadlines import READ_SETTING, SSH_SETTING, root_cause
from pawl.core.model.endpoints import is_host
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.openssh import fallback_keys
from pawl.core.model.settings.policy import TimeoutConfig

DEFAULT_TIMEOUTS = TimeoutConfig()
KEEPALIVES = 5
"""The number of SSH keepalive intervals in `policy.timeouts.read`."""
# AES-GCM is hardware-accelerated on every server CPU. ChaCha20, asyncssh's default, is not.
CIPHERS = (
    "aes128-gcm@openssh.com",
    "aes256-gcm@openssh.com",
    "chacha20-poly1305@openssh.com",
    "aes256-ctr",
    "aes128-ctr",
)


HOST_KEYS = "ssh-ed25519,ecdsa-sha2-*,rsa-sha2-*"
"""Fallback host key algorithms, so that a host missing from known_hosts still presents a key."""
KEY_TYPES = ("ecdsa", "ed25519", "rsa")
"""SSH key types, as named by `ssh-keygen -t`."""


class NotTrusted(Unreachable):
    """A host presented an SSH host key that is not in known_hosts.

    Attributes:
        shown: The key's type and fingerprint, such as "ssh-ed25519 SHA256:…".
        other: Whether known_hosts has a different key for the host's address.
    """

    def __init__(self, name: str, address: str, shown: str, known_hosts: str, other: bool) -> None:
        self.name = name
        self.address = address
        self.shown = shown
        self.other = other
        detail = "has a different key for this host" if other else "has no key for this host"
        super().__init__(
            f"the host key of {name} ({shown}) is not trusted: {known_hosts} {detail}; if the "
            "host is new or was rebuilt, add its key to that file; otherwise, check which machine "
            "is using the address"
        )


class _Client(asyncssh.SSHClient):
    """An SSH client that rejects and records host keys that are not in known_hosts.

    If authentication with `key` fails, the client tries the user's other keys.
    """

    def __init__(self, key: str, on_connect: Callable[[], object]) -> None:
        self._on_connect = on_connect
        self.shown = "a certificate"
        self._next = iter(fallback_keys(key))
        self._connection: asyncssh.SSHClientConnection | None = None

    def connection_made(self, conn: asyncssh.SSHClientConnection) -> None:
        self._connection = conn
        self._on_connect()

    def public_key_auth_requested(self) -> Sequence[asyncssh.SSHKeyPair] | None:
        for file in self._next:
            with suppress(OSError, asyncssh.KeyImportError, asyncssh.KeyEncryptionError):
                return asyncssh.load_keypairs(file)
        return None

    @property
    def types(self) -> list[str]:
        """Return the SSH key types that the server advertises for authentication."""
        algorithms = b",".join(getattr(self._connection, "_server_sig_algs", ())).decode()
        return [kind for kind in KEY_TYPES if kind in algorithms]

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
    timeouts: TimeoutConfig = DEFAULT_TIMEOUTS,
) -> asyncssh.SSHClientConnection:
    """Open an SSH connection to a host.

    Args:
        through: The jump host connection to tunnel through, if any.
        timeouts: `read` limits the TCP connection, and `ssh` the login after it.

    Raises:
        NotTrusted: The host key is not in known_hosts.
        Unreachable: The address or an SSH file is invalid. asyncssh and network errors propagate.
    """
    if not is_host(address):  # ProxyCommand or Match exec could pass it to a shell
        raise Unreachable(
            f"cannot connect to {name}: {address!r} is not a valid host name or IP address"
        )
    connected = asyncio.Event()
    client = _Client(ssh.key, connected.set)
    try:
        known = _known_hosts(Path(ssh.known_hosts))
        login = asyncssh.connect(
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
            agent_forwarding=False,  # overrides `ssh.config`: a host could misuse the agent
            compression_algs=None,
            encryption_algs=list(CIPHERS),
            login_timeout=0,
            keepalive_interval=timeouts.read / KEEPALIVES,
            keepalive_count_max=KEEPALIVES - 1,
        )
        return await _within_timeouts(login, connected, timeouts)
    except asyncssh.HostKeyNotVerifiable as error:
        port = None if ssh.port == 22 else ssh.port
        other = bool(asyncssh.match_known_hosts(known, address, address, port)[0])
        raise NotTrusted(name, address, client.shown, ssh.known_hosts, other) from error
    except asyncssh.PermissionDenied as error:
        raise asyncssh.PermissionDenied(
            f"{error.reason}{_key_type_hint(ssh.key, client.types)}"
        ) from error
    except ValueError as error:  # the file became invalid after pawl.yaml was loaded
        raise Unreachable(
            f"{ssh.key or ssh.config} or {ssh.known_hosts} cannot be used for SSH: {error}"
        ) from error


async def _within_timeouts(
    login: Awaitable[asyncssh.SSHClientConnection],
    connected: asyncio.Event,
    timeouts: TimeoutConfig,
) -> asyncssh.SSHClientConnection:
    """Wait for a login, or raise `TimeoutError`.

    The kernel of a busy host still accepts a connection at once, so a host that is down can fail
    much sooner than a slow login.
    """
    try:
        async with asyncio.timeout(timeouts.ssh) as limit:
            check = asyncio.get_running_loop().call_later(
                timeouts.read,
                lambda: None if connected.is_set() or limit.expired() else limit.reschedule(0),
            )
            try:
                return await login
            finally:
                check.cancel()
    except TimeoutError:
        raise TimeoutError(
            f"login timed out after {timeouts.ssh:g} s (see {SSH_SETTING})"
            if connected.is_set()
            else f"no response within {min(timeouts.read, timeouts.ssh):g} s (see {READ_SETTING})"
        ) from None


def _key_type_hint(key: str, accepted: Sequence[str]) -> str:
    """Return advice on which SSH key type to use if the type of `key` may have been rejected.

    Before version 9.6, sshd advertises all algorithms that it supports instead of those that it
    accepts. A host in FIPS mode may therefore advertise ed25519 and still reject it.
    """
    algorithm = asyncssh.read_private_key(key).get_algorithm() if key else "ed25519"
    key_type = next((kind for kind in KEY_TYPES if kind in algorithm), "")
    if key_type and accepted and key_type not in accepted:
        return (
            f"; the host does not accept {key_type} keys, only {' and '.join(accepted)}: "
            f"ssh-keygen -t {accepted[0]}"
        )
    if key_type != "ed25519":
        return ""
    return (
        "; a host in FIPS mode does not accept ed25519 keys, only ecdsa and rsa: "
        "ssh-keygen -t ecdsa"
    )


def _known_hosts(file: Path) -> asyncssh.SSHKnownHosts:
    """Return the keys in a known_hosts file, or no keys if the file does not exist.

    Without this, asyncssh would fall back to the user's own known_hosts file.
    """
    return _parse_known_hosts(file.read_text() if file.exists() else "")


@lru_cache(maxsize=1)
def _parse_known_hosts(text: str) -> asyncssh.SSHKnownHosts:
    """Parse the content of a known_hosts file, which has a key for each host, once for all
    logins."""
    return asyncssh.import_known_hosts(text)


async def jump_host(ssh: SshConfig, timeouts: TimeoutConfig) -> asyncssh.SSHClientConnection:
    """Open an SSH connection to the configured jump host."""
    url = urlsplit(f"ssh://{ssh.jump}")
    through = replace(ssh, user=url.username or ssh.user, port=url.port or ssh.port, jump="")
    try:
        return await log_in(
            through, f"the jump host {ssh.jump}", url.hostname or "", timeouts=timeouts
        )
    except (OSError, asyncssh.Error) as error:
        reason = root_cause(error)
        raise Unreachable(f"cannot connect to the jump host {ssh.jump}: {reason}") from error
