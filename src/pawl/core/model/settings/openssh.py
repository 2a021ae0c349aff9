"""Build OpenSSH command lines from pawl's SSH settings, for generated scripts and hints."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from pawl.core.model.endpoints import host_and_port
from pawl.core.model.environment import SUDO_PASSWORD_VARIABLE
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig

KEYS = ("id_ed25519", "id_ecdsa", "id_rsa")
"""Default private key names that OpenSSH tries in ~/.ssh."""
END_OF_PASSWORD = "pawl-input-follows"
SKIP_PASSWORD = (
    "/bin/sh",
    "-c",
    f'while read -r l; do [ "$l" != {END_OF_PASSWORD} ] || exec "$@"; done; exit 1',
    "sh",
)
"""A command prefix that discards input up to the line `END_OF_PASSWORD`. If sudo does not read the
password, it would otherwise become part of a script or an uploaded file."""


def split_destination(text: str) -> tuple[str, str, int | None]:
    """Split `[user@]host[:port]`. The case of the host is kept, because aliases depend on it."""
    user, _, address = text.removeprefix("ssh://").rpartition("@")
    port = host_and_port(address)[1]
    return user, (address.rpartition(":")[0] if port else address).strip("[]"), port or None


def fallback_keys(key: str) -> tuple[str, ...]:
    """Return the paths of the default SSH keys to try if a host rejects `key`.

    Hosts in FIPS mode reject ed25519 keys. A key with a non-default name has no fallbacks.
    """
    folder, _, name = key.rpartition("/")
    after = KEYS[KEYS.index(name) + 1 :] if name in KEYS else ()
    return tuple(f"{folder}/{other}" for other in after)


def command(ssh: SshConfig) -> list[str]:
    """Return `ssh` with the options for all hosts, to be followed by `destination`."""
    if not ssh.jump:
        return _options(ssh)
    user, host, port = split_destination(ssh.jump)
    jump = HostConfig(name=host, address=host, roles=(), ssh_user=user, ssh_port=port)
    # -J would look up the jump host's key in the user's own known_hosts files.
    proxy_command = [*_options(ssh), "-W", "[%h]:%p", *destination(ssh, jump)]
    return [*_options(ssh), "-o", f"ProxyCommand={shlex.join(proxy_command)}"]


def destination(ssh: SshConfig, host: HostConfig) -> list[str]:
    """Return the arguments of `ssh` that select a host, its user and its port."""
    user, port = host.ssh_user or ssh.user, host.ssh_port or ssh.port
    login = f"{user}@" * bool(user) + (host.ssh_host or host.address)
    return ["-p", str(port), login] if port else [login]


def shell_function(ssh: SshConfig) -> list[str]:
    """Return the lines of a script that define `on`, which takes the result of `root_arguments`."""
    run = f'{shlex.join(command(ssh))} "$@"'
    if not _has_password(ssh):
        return [f"on() {{ {run}; }}"]
    password = f"${{{SUDO_PASSWORD_VARIABLE}:?set it to the sudo password}}"
    if ssh.sudo_password_file:
        password = f"$(head -n 1 {shlex.quote(ssh.sudo_password_file)})"
    send = f"printf '%s\\n' \"$password\" {END_OF_PASSWORD}"
    return [f"password={password}", f"on() {{ {{ {send}; cat; }} | {run}; }}"]


def root_arguments(ssh: SshConfig, host: HostConfig, argv: Sequence[str]) -> list[str]:
    """Return the arguments of `ssh` that run a command as root on a host."""
    sudo, skip = ("sudo -k -S --", SKIP_PASSWORD) if _has_password(ssh) else ("sudo -n --", ())
    by_user = {"root": "", "": f'$([ "$(id -u)" = 0 ] || echo {sudo}) '}
    prefix = by_user.get(host.ssh_user or ssh.user, f"{sudo} ")
    return [*destination(ssh, host), prefix + shlex.join((*skip, *argv))]


def _has_password(ssh: SshConfig) -> bool:
    return ssh.ask_sudo_password or bool(ssh.sudo_password_file)


def _options(ssh: SshConfig) -> list[str]:
    file = ["-F", ssh.config] if ssh.config else []
    key = ["-i", ssh.key] if ssh.key else []
    for other in fallback_keys(ssh.key):
        key += ["-o", f'IdentityFile="{other}"']  # -i warns about a missing file
    known = ["-o", f"UserKnownHostsFile={ssh.known_hosts}"] if ssh.known_hosts else []
    return ["ssh", "-a", *file, *key, *known, "-o", "StrictHostKeyChecking=yes"]
