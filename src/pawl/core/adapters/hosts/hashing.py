"""Compute SHA-256 checksums on hosts, and convert them to and from sha256sum format."""

import re
from collections.abc import Awaitable, Callable

from pawl.core.adapters.hosts import scripts
from pawl.core.model.facts.cluster import FileChecksums

TIMEOUT_SECONDS = 30.0
"""The timeout for hashing one component's files, which total up to 250 MB, on a slow disk."""
DIGEST = scripts.load("digest")
"""A shell function that prints the SHA-256 of stdin, preferring openssl for speed.

For a 105 MB API server binary, openssl takes 0.09 s of CPU time. A sha256sum that was built without
OpenSSL, as in Debian 12, takes 0.43 s.
"""
WRITE = scripts.load("write")
"""A shell function that writes stdin to a file and syncs it in 1 MiB blocks.

A single large `sync` blocks every etcd member on the same disk. Stalls of 0.7 s were measured.
"""
LISTING = scripts.load("digest", "list_checksums")
HASH_RUNNING_BINARY = scripts.load("digest", "hash_process", "hash_unit_binary")
"""A script that hashes a unit's running binary through /proc, even if the file was replaced."""
_LINE = re.compile(r"([0-9a-f]{64}) [ *]([\w.+-]+)")


class RunningChecksums:
    """Remembers the output of hash_process.sh, so that a host hashes each process only once."""

    def __init__(self) -> None:
        self._outputs: dict[tuple[str, str], str] = {}

    async def read(self, host: str, component: str, run: Callable[[str], Awaitable[str]]) -> str:
        """Pass the previous output to `run`, and return the checksum, or "" without a process."""
        output = (await run(self._outputs.pop((host, component), ""))).strip()
        if re.fullmatch(r"[0-9a-f]{64} [0-9.,]{1,120}", output):
            self._outputs[host, component] = output
        return output.partition(" ")[0]


def format_checksums(files: FileChecksums) -> str:
    """Format checksums as input for `sha256sum -c`."""
    return "".join(f"{sha256}  {name}\n" for name, sha256 in sorted(files.items()))


def parse_checksums(text: str) -> FileChecksums:
    """Parse sha256sum output, skipping lines in other formats and unexpected file names."""
    return {m[2]: m[1] for line in text.splitlines() if (m := _LINE.fullmatch(line))}
