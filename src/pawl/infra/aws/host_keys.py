"""Obtain the SSH host keys of a new EC2 instance before the first login.

cloud-init prints the public host keys to the console when it generates them, and authorized callers
can read the console through the AWS API. This channel is independent of the network that the keys
protect. Without it, pawl would have to trust the first server that responds at the address.
"""

from __future__ import annotations

import re
from pathlib import Path

from pawl.core.adapters.files import lock_for_update, write_atomic

_KEY_BLOCK = re.compile(
    r"-----BEGIN SSH HOST KEY KEYS-----(.*?)-----END SSH HOST KEY KEYS-----", re.DOTALL
)
_KEY = re.compile(
    r"\b(ssh-ed25519|ecdsa-sha2-nistp(?:256|384|521)|ssh-rsa) (AAAA[A-Za-z0-9+/]{20,1500}={0,2})"
)


def parse_host_keys(console: str) -> tuple[str, ...]:
    """Extract the public host keys ("TYPE KEY") from the latest key block in console output."""
    blocks = _KEY_BLOCK.findall(console)
    return tuple(dict.fromkeys(" ".join(k) for k in _KEY.findall(blocks[-1]))) if blocks else ()


class KnownHosts:
    """The known_hosts file set in `ssh.known_hosts`. `port` is the SSH port of all hosts."""

    def __init__(self, file: Path, port: int) -> None:
        self._file = file.resolve()  # often a symlink into a dotfiles directory
        self._port = port

    def has_key(self, address: str, machine: str) -> bool:
        """Return whether pawl has stored an SSH host key for this machine at exactly this address
        in the known_hosts file."""
        lines = (line for line in self._lines() if self._matches_address(address, line))
        return any(line.endswith(f" {machine}") for line in lines)

    def put(self, address: str, keys: tuple[str, ...], machine: str) -> None:
        """Store a machine's host keys, replacing any earlier keys for the same address.

        Clouds reuse the addresses of terminated machines. Each line's comment names the machine.
        """
        new = [f"{self._pattern(address)} {key} {machine}" for key in keys]
        with lock_for_update(self._file):  # the clusters of a fleet may share one file
            kept = [line for line in self._lines() if not self._matches_address(address, line)]
            text = "".join(f"{line}\n" for line in [*kept, *new])
            mode = self._file.stat().st_mode & 0o777 if self._file.exists() else 0o644
            write_atomic(self._file, text.encode(), mode)

    def _pattern(self, address: str) -> str:
        return address if self._port == 22 else f"[{address}]:{self._port}"

    def _matches_address(self, address: str, line: str) -> bool:
        return line.split(" ", 1)[0] == self._pattern(address)

    def _lines(self) -> list[str]:
        return self._file.read_text().splitlines() if self._file.exists() else []
