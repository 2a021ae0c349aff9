"""Cache the results of the Go source analyzers in pawl's cache directory.

The source of a module version never changes, so each result is keyed by a hash of its inputs: the
analyzer's source, the Go version, the module versions and the query.
"""

from __future__ import annotations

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


def kept(
    made_of: object, answer: Callable[[], str], *, cache: Path | None = None, go: str = ""
) -> str:
    """Return the cached result for the JSON key `made_of`, calling `answer` on a cache miss."""
    digest = hashlib.sha256(json.dumps([go or toolchain(), made_of]).encode()).hexdigest()
    place = (cache or cache_home() / "derived") / f"{digest}.json"
    if not place.exists():
        write_atomic(place, answer().encode())
    return place.read_text()
