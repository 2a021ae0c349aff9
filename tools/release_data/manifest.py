"""Assign the version of the release data."""

from __future__ import annotations

import hashlib
import json

from pawl.core.release_data import bundle


def digest() -> str:
    """Return the SHA-256 of all built-in tables."""
    total = hashlib.sha256()
    for name, path in sorted(bundle.BUILT_IN.items()):
        total.update(name.encode() + b"\0" + path.read_bytes())
    return total.hexdigest()


def stamp(today: str) -> int:
    """Increase the data version if a table has changed, and return the version."""
    old = json.loads(bundle.MANIFEST.read_bytes())
    new = old | {"schema": bundle.SCHEMA, "sha256": digest()}
    if new != old:
        new["version"] = max(old["version"] + 1, int(today.replace("-", "") + "01"))
        bundle.MANIFEST.write_text(json.dumps(new, indent=1) + "\n")
    return int(new["version"])
