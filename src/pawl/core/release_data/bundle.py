"""Defines the file format of pawl's data about Kubernetes and etcd releases, and chooses between
the built-in data and a separately installed update.

A bundle is one JSON document that contains every table. It is not an archive, so nothing in it is
ever used as a path, and one rename installs it.

A process selects its data once and treats it as a constant, like package data. A plan therefore
never mixes two versions. Paths are plain, because `importlib.resources` would slow down the start
of `pawl lint`.
"""

from __future__ import annotations

import functools
import os
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from pawl.core.model.errors import ConfigError

SCHEMA = 1
"""The version of the release data format. Increase it when a table is added, or when an older pawl
would misread a row."""
DATA = Path(__file__).with_name("data")
MANIFEST = DATA / "manifest.json"
_TABLES = (
    *(
        "addons",
        "apis",
        "configurations",
        "conversions",
        "requirements",
        "disagreements",
        "etcd_rules",
    ),
    *("fields", "flags", "gates", "in_tree", "notes", "plugins", "releases", "sources"),
    *("addon_compatibility", "checksums", "corefile"),
)
BUILT_IN: Mapping[str, Path] = {name: DATA / f"{name}.json" for name in _TABLES}
"""Maps the name of each release data table to the JSON file that ships with pawl."""


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata that identifies a bundle of release data. `version` has the form YYYYMMDDNN: the
    build date followed by a serial number."""

    kind: Literal["pawl-release-data"]
    schema: int
    version: Annotated[int, msgspec.Meta(ge=10**9, lt=10**10)]


class Bundle(Manifest, frozen=True, kw_only=True):
    """A bundle of release data, which consists of version metadata and data tables. Each table is
    decoded only when it is used."""

    tables: dict[str, msgspec.Raw]


def built_in() -> Manifest:
    """Return the version metadata of the release data that ships with pawl."""
    return msgspec.json.decode(MANIFEST.read_bytes(), type=Manifest)


def pack() -> bytes:
    """Return the release data that ships with pawl, in the same bundle format as an installed
    update."""
    tables = {name: msgspec.Raw(path.read_bytes().strip()) for name, path in BUILT_IN.items()}
    return msgspec.json.encode(Bundle(**msgspec.structs.asdict(built_in()), tables=tables))


def installed_path(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the path of the file in which an update of the release data is installed.

    It is not in the cache, because CI systems often share caches between trusted and untrusted
    jobs.
    """
    directory = environment.get("PAWL_DATA", "")
    if directory and not os.path.isabs(directory):
        raise ConfigError("PAWL_DATA", [f"{directory} is not an absolute path"])
    homes = (environment.get("XDG_DATA_HOME", ""), os.path.expanduser("~/.local/share"))
    home = next(filter(os.path.isabs, homes), "/var/lib")
    return Path(directory or os.path.join(home, "pawl"), "release-data.json")


def check_owner(path: Path, status: os.stat_result) -> None:
    """Raise ConfigError if anyone other than the current user and root can modify the file."""
    if status.st_uid not in (0, os.geteuid()) or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        problem = (
            "other users can modify this path, and release data determines which binaries run as "
            "root. It must belong to you or root, without write permission for group and others. "
            "Fix the permissions, or set PAWL_DATA to another directory."
        )
        raise ConfigError(str(path), [problem])


def read_protected(path: Path) -> bytes:
    """Read a file after verifying that other users cannot modify it or its directory."""
    check_owner(path.parent, path.parent.stat())
    with path.open("rb") as file:
        check_owner(path, os.fstat(file.fileno()))
        return file.read()


def load(path: Path) -> Bundle | None:
    """Load the release data update that is installed at `path`, or return None if pawl's built-in
    release data should be used instead.

    That is the case if there is no bundle, or if it is not newer or has another schema, as happens
    after an upgrade of pawl.

    Raises:
        ConfigError: The file is corrupt, or other users can modify it.
    """
    if not os.path.exists(path):
        return None
    content = read_protected(path)
    try:
        manifest = msgspec.json.decode(content, type=Manifest)
        if manifest.schema != SCHEMA or manifest.version <= built_in().version:
            return None
        return msgspec.json.decode(content, type=Bundle)
    except msgspec.DecodeError as error:
        remedy = "Delete it, then run `pawl artifact data update`."
        problem = f"the release data is corrupt ({error}). {remedy}"
        raise ConfigError(str(path), [problem]) from error


@functools.cache
def installed() -> Bundle | None:
    """Return the installed release data update that this process uses, or None if it uses the
    built-in data."""
    return load(installed_path())


def version() -> int:
    """Return the version of the release data that this process uses."""
    return (installed() or built_in()).version


def table_json(name: str) -> bytes:
    """Return the JSON of one table in the active release data."""
    bundle = installed()
    return bytes(bundle.tables[name]) if bundle else BUILT_IN[name].read_bytes()
