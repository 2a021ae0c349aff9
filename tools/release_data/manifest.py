"""Assign the version of the release data."""

import hashlib
import json

from pawl.core.release_data.table import DATA

MANIFEST = DATA / "manifest.json"


def digest() -> str:
    """Return the SHA-256 of all built-in tables."""
    total = hashlib.sha256()
    for path in sorted(set(DATA.glob("*.json")) - {MANIFEST}):
        total.update(path.stem.encode() + b"\0" + path.read_bytes())
    return total.hexdigest()


def stamp(today: str) -> int:
    """Increase the data version if a table has changed, and return the version."""
    old = json.loads(MANIFEST.read_bytes())
    new = old | {"sha256": digest()}
    if new != old:
        new["version"] = max(old["version"] + 1, int(today.replace("-", "") + "01"))
        MANIFEST.write_text(json.dumps(new, indent=1) + "\n")
    return int(new["version"])
