"""Build OpenSSH command lines from pawl's SSH settings, for generated scripts and hints."""

from __future__ import annotations

import shlex
from urllib.parse import urlsplit

from pawl.core.model.settings.access import SshConfig

KEYS = ("id_ed25519", "id_ecdsa", "id_rsa")
"""Default private key names that OpenSSH tries in ~/.ssh."""


def fallback_keys(key: str) -> tuple[str, ...]:
    """Return the paths of the default SSH keys to try if a host rejects `key`.

    Hosts in FIPS mode reject ed25519 keys. A key with a non-default name has no fallbacks.
    """
    folder, _, name = key.rpartition("/")
    after = KEYS[KEYS.index(name) + 1 :] if name in KEYS else ()
    return tuple(f"{folder}/{other}" for other in after)


def command(ssh: SshConfig) -> list[str]:
    """Return `ssh` with its options, to be followed by USER@ADDRESS and a command."""
    proxy_options: list[str] = []
    if ssh.jump:
        jump = urlsplit(f"ssh://{ssh.jump}")
        user, port = jump.username or ssh.user, jump.port or ssh.port
        # -J would look up the jump host's key in the user's own known_hosts files.
        proxy_command = [*_options(ssh, port), "-W", "[%h]:%p", f"{user}@{jump.hostname}"]
        proxy_options = ["-o", f"ProxyCommand={shlex.join(proxy_command)}"]
    return [*_options(ssh, ssh.port), *proxy_options]


def _options(ssh: SshConfig, port: int) -> list[str]:
    file = ["-F", ssh.config] if ssh.config else []
    key = ["-i", ssh.key] if ssh.key else []
    for other in fallback_keys(ssh.key):
        key += ["-o", f'IdentityFile="{other}"']  # -i warns about a missing file
    key += [] if ssh.agent or ssh.config else ["-o", "IdentitiesOnly=yes"]
    known = ["-o", f"UserKnownHostsFile={ssh.known_hosts}", "-o", "StrictHostKeyChecking=yes"]
    return ["ssh", "-a", *file, *key, "-p", str(port), *known]
