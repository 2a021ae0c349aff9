"""Fetch the latest Kubernetes patch versions and cache them to supplement the release data."""

import re
from collections.abc import Sequence
from pathlib import Path

import msgspec

from pawl.core.adapters.files import cache_home, write_atomic
from pawl.core.adapters.pages import fetch_page
from pawl.core.model.errors import Unreachable
from pawl.core.model.json_input import decode_json
from pawl.core.model.version import Version
from pawl.core.release_data.rows import Release, minor_sort_key

OFFICIAL = "https://dl.k8s.io/release"


class Refreshed(msgspec.Struct, frozen=True, kw_only=True):
    """The releases that were found on the Kubernetes release site, and the date of the query."""

    day: str
    rows: tuple[Release, ...]


def cache_file() -> Path:
    return cache_home() / "releases.json"


def load_cached() -> Refreshed | None:
    """Return the cached latest patch versions, or None if the cache is missing or unreadable."""
    try:
        return decode_json(cache_file().read_bytes(), Refreshed)
    except OSError, msgspec.DecodeError:
        return None


def refresh(rows: Sequence[Release], today: str, base: str = OFFICIAL) -> Refreshed:
    """Fetch the latest patch version of each supported minor version and of the next one.

    The release site does not publish dates, so the date on which pawl first saw a release is used
    as its release date.

    Raises:
        Unreachable: A request failed. The existing cache is left unchanged.
    """
    before = load_cached()
    cached = {row.minor: row for row in before.rows} if before else {}

    def first_seen(minor: str, version: str) -> str:
        row = cached.get(minor)
        return row.latest_released if row and row.latest == version else today

    found = []
    kubernetes = [r for r in rows if r.project == "kubernetes"]
    for row in kubernetes:
        if row.end_of_life and row.end_of_life < today:
            continue
        version = _stable(base, row.minor)
        if version and (not row.latest or Version.parse(version) > Version.parse(row.latest)):
            day = first_seen(row.minor, version)
            found.append(
                msgspec.structs.replace(
                    row, latest=version, latest_released=day, source=f"{base}, {day}"
                )
            )
    minor = f"1.{minor_sort_key(kubernetes[-1].minor)[1] + 1}"
    if version := _stable(base, minor):
        released = cached[minor].released if minor in cached else today
        found.append(
            Release(
                project="kubernetes",
                minor=minor,
                released=released,
                latest=version,
                latest_released=first_seen(minor, version),
                source=f"{base}, first seen {released}",
            )
        )
    refreshed = Refreshed(day=today, rows=tuple(found))
    write_atomic(cache_file(), msgspec.json.encode(refreshed))
    return refreshed


def _stable(base: str, minor: str) -> str:
    url = f"{base}/stable-{minor}.txt"
    try:
        data = fetch_page(url, max_bytes=1000)
    except Unreachable as error:
        raise Unreachable(f"{error}; using the built-in release data") from error
    if data is None:
        return ""
    text = data.decode("utf-8", "replace").strip()
    if not re.fullmatch(rf"v{re.escape(minor)}\.\d+", text):
        raise Unreachable(f"{url} returned {text[:40]!r}, which is not a release version")
    return text[1:]
