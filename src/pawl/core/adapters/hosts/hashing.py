"""Compute SHA-256 checksums on hosts, and convert them to and from sha256sum format."""

from __future__ import annotations

import re

from pawl.core.model.facts.cluster import FileChecksums

TIMEOUT_SECONDS = 30.0
"""The timeout for hashing one component's files, which total up to 250 MB, on a slow disk."""
DIGEST = """\
digest() { { openssl dgst -sha256 -r 2>/dev/null || sha256sum; } | cut -d' ' -f1; }
"""
"""A shell function that prints the SHA-256 of stdin, preferring openssl for speed.

For a 105 MB API server binary, openssl takes 0.09 s of CPU time. A sha256sum that was built without
OpenSSL, as in Debian 12, takes 0.43 s.
"""
WRITE = """\
write() { dd bs=1M iflag=fullblock oflag=dsync status=none of="$1"; }
"""
"""A shell function that writes stdin to a file and syncs it in 1 MiB blocks.

A single large `sync` blocks every etcd member on the same disk. Stalls of 0.7 s were measured.
"""
LISTING = f"""\
{DIGEST}cd -- "$1" 2>/dev/null || exit 0
for file in *; do
	[ -f "$file" ] || continue
	printf '%s  %s\\n' "$(digest <"$file")" "$file"
done
"""
HASH_RUNNING_BINARY = f"""\
{DIGEST}set -e
pid=$(systemctl show -p MainPID -- "$1")
pid=${{pid#*=}}
[ "${{pid:-0}}" -gt 0 ] || exit 0
digest <"/proc/$pid/exe"
"""
"""A script that hashes a unit's running binary through /proc, even if the file was replaced."""
_LINE = re.compile(r"([0-9a-f]{64}) [ *]([\w.+-]+)")


def format_checksums(files: FileChecksums) -> str:
    """Format checksums as input for `sha256sum -c`."""
    return "".join(f"{sha256}  {name}\n" for name, sha256 in sorted(files.items()))


def parse_checksums(text: str) -> FileChecksums:
    """Parse sha256sum output, skipping lines in other formats and unexpected file names."""
    return {m[2]: m[1] for line in text.splitlines() if (m := _LINE.fullmatch(line))}
