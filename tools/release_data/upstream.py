"""Download the checksums that are not yet in any Go module from the upstream release sites."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pawl.core.adapters.artifacts.download import ORIGINS
from pawl.core.adapters.artifacts.local import parse_checksums
from pawl.core.adapters.pages import fetch_page

from .checksums import BINARIES

Row = dict[str, Any]
ARCHITECTURES = ("amd64", "arm64")


def missing_checksums(
    releases: Iterable[Row], checksums: Iterable[Row], origins: Mapping[str, str] = ORIGINS
) -> Iterator[Row]:
    """Yield checksums for the newest patch of each minor, where `checksums` has none.

    A release that is tagged but not published yet is skipped.

    Raises:
        Unreachable: A download site does not respond.
    """
    known = {(row["project"], row["version"], row["platform"]) for row in checksums}
    for release in releases:
        project, version = release["project"], release["latest"]
        base = f"{origins[project]}/v{version}"
        for arch in ARCHITECTURES:
            row = {"project": project, "version": version, "platform": f"linux-{arch}"}
            if tuple(row.values()) in known or release["minor"] == "3.4":  # 3.4 has no etcdutl
                continue
            found = _etcd(base, version, arch) if project == "etcd" else _kubernetes(base, arch)
            if found:
                yield row | found


def _etcd(base: str, version: str, arch: str) -> Row | None:
    url = f"{base}/SHA256SUMS"
    digest = parse_checksums(_text(url)).get(f"etcd-v{version}-linux-{arch}.tar.gz")
    return {"archive": f"sha256:{digest}", "source": url} if digest else None


def _kubernetes(base: str, arch: str) -> Row | None:
    directory = f"{base}/bin/linux/{arch}"
    binaries = {name: _text(f"{directory}/{name}.sha256").strip() for name in BINARIES}
    if not all(re.fullmatch("[0-9a-f]{64}", digest) for digest in binaries.values()):
        return None
    return {"binaries": binaries, "source": f"{directory}/*.sha256"}


def _text(url: str) -> str:
    return (fetch_page(url, max_bytes=1 << 16) or b"").decode(errors="replace")
