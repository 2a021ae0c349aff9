"""Install release data, and report which data is in use (docs/how-to/release-data.md)."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import msgspec

from pawl.check.inventory import compat
from pawl.core.adapters.files import lock_for_update, write_atomic
from pawl.core.adapters.release_data import fetch_verified
from pawl.core.model.dates import is_iso_date
from pawl.core.model.errors import ArtifactError, Refused
from pawl.core.model.plural import abbreviate
from pawl.core.model.release_notes import ReleaseNote
from pawl.core.model.version import Minor, Version
from pawl.core.release_data import bundle, corefile, etcd_rules, rows
from pawl.core.release_data.checksums import ReleaseChecksums
from pawl.core.release_data.completeness import missing_rules
from pawl.core.release_data.store import MAX_AGE_DAYS, ReleaseData

TRUSTED_KEY = "trusted-key.pem"
"""File name of the default public key that verifies release data. The file is in the directory of
the installed bundle."""
_TYPES: dict[str, Any] = {
    "addon_compatibility": list[compat.Addon],
    "addons": list[rows.AddonApi],
    "apis": list[rows.Api],
    "configurations": list[rows.Configuration],
    "conversions": list[rows.Conversion],
    "corefile": corefile.Table,
    "requirements": list[rows.VersionRequirement],
    "disagreements": list[rows.Disagreement],
    "fields": list[rows.FieldChange],
    "flags": list[rows.Flag],
    "gates": list[rows.FeatureGate],
    "in_tree": list[rows.InTree],
    "notes": list[ReleaseNote],
    "plugins": list[rows.Plugin],
    "releases": list[rows.Release],
    "sources": list[dict[str, str | dict[str, str]]],
    "checksums": list[ReleaseChecksums],
}


class DataStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of the release data in use.

    `as_of` is the date of its newest release, and `source` is a path or "built-in".
    """

    version: int
    source: str
    as_of: str
    age_days: int
    outdated: bool
    kubernetes: str
    etcd: str


def status(today: str) -> DataStatus:
    """Return the version, age and newest releases of the data that this process uses."""
    tables, source = ReleaseData(), "built-in"
    path = bundle.installed_path()
    if bundle.installed():
        source = str(path)
    elif os.path.exists(path):
        source += f" ({path} is ignored because it is not newer or has a different schema)"
    latest = {row.project: row.latest for row in tables.releases}
    return DataStatus(
        version=bundle.version(),
        source=source,
        as_of=tables.as_of,
        age_days=tables.age_days(today),
        outdated=tables.age_days(today) > MAX_AGE_DAYS,
        kubernetes=latest["kubernetes"],
        etcd=latest["etcd"],
    )


def update(
    source: str, path: Path, *, sha256: str = "", key: Path | None = None
) -> tuple[int, int]:
    """Verify the bundle of Kubernetes release data at `source`, and install it at `path` if it is
    newer than the data in use.

    Args:
        source: An HTTPS URL or a file.
        path: The location of the installed bundle.
        sha256: The expected checksum of the bundle.
        key: The file with the signer's public key. Without `key` and `sha256`, pawl uses
            `TRUSTED_KEY` next to `path`.

    Returns:
        The data versions before and after. They are equal if there was nothing to install.

    Raises:
        ArtifactError: The bundle fails verification or is invalid.
        Refused: The bundle is older than the data in use.
    """
    public_key = key.read_bytes() if key else None
    if not key and not sha256 and path.with_name(TRUSTED_KEY).exists():
        public_key = bundle.read_protected(path.with_name(TRUSTED_KEY))
    content = fetch_verified(source, sha256=sha256, public_key=public_key)
    try:
        new = _validate(content)
    except (ValueError, msgspec.DecodeError) as error:
        raise ArtifactError(
            f"this version of pawl cannot use the release data: {error}. Nothing was installed."
        ) from error
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    bundle.check_owner(path.parent, path.parent.stat())
    with lock_for_update(path):
        current = (bundle.load(path) or bundle.built_in()).version
        if new < current:
            reason = f"Release data {new} is older than the data in use ({current})."
            raise Refused(
                [f"PAWL-K009 {reason} Run `pawl artifact data update` with a newer bundle."]
            )
        if new > current:
            write_atomic(path, content, mode=0o644)
    return current, new


def _validate(content: bytes) -> int:
    """Decode every table in a verified bundle of release data, and return the bundle's version.
    Raises ValueError if a table is invalid."""
    schema = msgspec.json.decode(content, type=bundle.Manifest).schema
    if schema != bundle.SCHEMA:
        raise ValueError(
            f"it has schema {schema}, but this version of pawl reads schema {bundle.SCHEMA}"
        )
    found = msgspec.json.decode(content, type=bundle.Bundle)
    if names := sorted(found.tables.keys() ^ bundle.BUILT_IN.keys()):
        raise ValueError(f"the table {names[0]!r} is missing or unknown")
    etcd_rules.decode(bytes(found.tables["etcd_rules"]))
    tables = {n: msgspec.json.decode(found.tables[n], type=kind) for n, kind in _TYPES.items()}
    if {row.project for row in tables["releases"]} != {"kubernetes", "etcd"}:
        raise ValueError("it must list releases of Kubernetes and etcd")
    for row in tables["releases"]:  # these become parts of paths and URLs
        if Version.parse(row.latest).minor_line != Minor.parse(row.minor):
            raise ValueError(f"{row.latest} is not a release of {row.minor}")
    sources = {name: value for row in tables["sources"] for name, value in row.items()}
    if not {"minor", "notes"} <= sources.keys() or not is_iso_date(str(sources.get("as_of"))):
        raise ValueError("the table 'sources' is incomplete")
    if found.version > bundle.built_in().version and (missing := missing_rules(found)):
        raise ValueError(
            f"it lacks built-in rules ({abbreviate(missing)}). Rebuild the bundle, or upgrade pawl "
            "if these rules were withdrawn"
        )
    return found.version
