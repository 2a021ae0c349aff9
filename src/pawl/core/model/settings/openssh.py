"""The conventions of OpenSSH and sudo that pawl follows when it logs in."""

from pawl.core.model.endpoints import host_and_port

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
