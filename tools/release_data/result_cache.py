"""Cache the results of the Go source analyzers in pawl's cache directory.

The source of a module version never changes, so each result is keyed by a hash of its inputs: the
analyzer's source, the Go version, the module versions and the query.
"""

import functools
import hashlib
import json
from collections.abc import Callable
from pathlib import Path

from pawl.core.adapters.files import cache_home, write_atomic

from . import sources


@functools.cache
def toolchain() -> str:
    """Return the Go version, which determines the parser packages that the analyzers use."""
    return sources.go("version").strip()


def cached(
    key: object, compute: Callable[[], str], *, cache: Path | None = None, go: str = ""
) -> str:
    """Return the cached result for the JSON key `key`, calling `compute` on a cache miss."""
    digest = hashlib.sha256(json.dumps([go or toolchain(), key]).encode()).hexdigest()
    path = (cache or cache_home() / "derived") / f"{digest}.json"
    if not path.exists():
        write_atomic(path, compute().encode())
    return path.read_text()
