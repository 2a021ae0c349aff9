"""Cache the output of `helm template` between runs.

Helm takes about 0.2 seconds per chart. A chart repository is linted on every commit, but most
commits change only one chart. The cache key covers every input: the chart's files, the arguments
and the helm binary.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import time
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from pawl.core.adapters.files import cache_home, write_atomic

MAX_AGE_DAYS = 30.0
"""Cached chart output is deleted after it has been unused for this many days."""
_ENTRY_NAME = re.compile(r"[0-9a-f]{64}|\.[0-9a-f]{64}\.[0-9a-f]{12}")
"""Matches the file names of complete and partially written cache entries.

PAWL_CACHE may point to a directory in which other tools store charts, so pawl never deletes files
with any other name.
"""
Rendered = tuple[list[tuple[str, bytes]], str]
"""A chart's (template path, document) pairs, and an error message if they are incomplete."""


class ChartCache:
    """An on-disk cache of rendered Helm charts."""

    def __init__(self) -> None:
        self._wrote = False

    def get(self, key: str) -> Rendered | None:
        """Return the cached chart output for `key`, or None if it is missing or unreadable."""
        if not key:
            return None
        with contextlib.suppress(OSError, RuntimeError, zlib.error, msgspec.MsgspecError):
            path = self._path(key)
            data = path.read_bytes()
            os.utime(path)
            found: Rendered = msgspec.msgpack.decode(zlib.decompress(data), type=Rendered)
            return found
        return None

    def put(self, key: str, rendered: Rendered) -> None:
        """Store a rendered chart. Write errors are ignored; the chart is rendered again later."""
        if not key:
            return
        with contextlib.suppress(OSError, RuntimeError):  # disk full, or no home directory
            write_atomic(self._path(key), zlib.compress(msgspec.msgpack.encode(rendered), 1))
            self._wrote = True

    def clean(self) -> None:
        """Delete expired cache entries if a new entry was written since the last cleanup."""
        if self._wrote:
            self._wrote = False
            for file in self._path("").iterdir():
                if not _ENTRY_NAME.fullmatch(file.name):
                    continue
                with contextlib.suppress(OSError):
                    if time.time() - file.stat().st_mtime > MAX_AGE_DAYS * 86_400.0:
                        file.unlink()

    def _path(self, key: str) -> Path:
        return cache_home() / "charts" / key


def cache_key(chart: str, helm_binary: str, argv: Sequence[str]) -> str:
    """Return a chart's cache key, or "" if the chart contains anything but regular files."""
    helm = os.stat(helm_binary)
    inputs = (os.path.realpath(helm_binary), helm.st_size, helm.st_mtime_ns, *argv)
    digest = hashlib.sha256(repr(inputs).encode(errors="surrogateescape"))
    try:
        for name in _files(chart):
            data = Path(chart, name).read_bytes() if name else Path(chart).read_bytes()
            digest.update(f"\0{name}\0{len(data)}\0".encode(errors="surrogateescape"))
            digest.update(data)
    except OSError:
        return ""
    return digest.hexdigest()


def _files(chart: str) -> Iterator[str]:
    """Yield the relative paths of a chart's files, or "" for a packaged chart.

    Raises:
        OSError: The chart contains a special file, or a symlink to a directory, whose content could
            change without changing the cache key.
    """
    if not os.path.isdir(chart):
        yield ""
    for directory, names, files in os.walk(chart):
        names.sort()
        if any(os.path.islink(os.path.join(directory, name)) for name in names):
            raise OSError("a link to a directory")
        for file in sorted(files):
            path = os.path.join(directory, file)
            if not os.path.isfile(path):
                raise OSError("not a regular file; reading a pipe would block")
            yield os.path.relpath(path, chart)
