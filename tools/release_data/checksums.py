"""Collect release checksums from sources that are independent of the download sites.

For Kubernetes, SHA-256 checksums of binaries come from the kops asset data. Releases that kops
lacks use the SHA-512 of the server archive from the CHANGELOG files. Both are read from Go modules,
which Go's checksum database authenticates. `curated/checksums.json` adds etcd's archives and the
newest minor version, which no module covers.
"""

import json
import re
import zipfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import yaml

from pawl.check.changelog.parse import releases

from . import sources
from .releases import FIRST

BINARIES = (
    "kube-apiserver",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kubeadm",
    "kubectl",
    "kubelet",
)
CURATED = Path(__file__).parent / "curated" / "checksums.json"
_BINARY = re.compile(r"v(\d+\.\d+\.\d+)/bin/linux/(amd64|arm64)/([a-z-]+)")
_ARCHIVE = re.compile(
    r"^\[kubernetes-server-linux-(amd64|arm64)\.tar\.gz\]\([^)]*\) \| `?([0-9a-f]{128})`?\s*$", re.M
)


def table(known: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the known rows merged with the checksums from Go modules and the curated file."""
    return merge(known, (*json.loads(CURATED.read_text()), *_binaries(), *_archives()))


def merge(known: Iterable[dict[str, Any]], new: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the known rows and the new ones, sorted. A known checksum never changes.

    Raises:
        ValueError: Two sources have different checksums for the same file.
    """
    rows = {_key(row): row for row in known}
    for row in new:
        existing = rows.setdefault(_key(row), row)
        for field in {"archive", "binaries"} & existing.keys() & row.keys():
            if existing[field] != row[field]:
                raise ValueError(
                    f"{row['project']} {row['version']} {row['platform']}: the checksums from "
                    f"{existing['source']} and {row['source']} differ"
                )
    return [rows[key] for key in sorted(rows)]


def _key(row: dict[str, Any]) -> tuple[Any, ...]:
    return row["project"], tuple(int(n) for n in row["version"].split(".")), row["platform"]


def _archives() -> list[dict[str, Any]]:
    rows = []
    for origin, text in sources.changelogs().values():
        for version, notes in releases(text):
            if version.pre or version.minor < FIRST:
                continue
            for arch, digest in _ARCHIVE.findall(notes):
                rows.append(
                    {
                        "project": "kubernetes",
                        "version": str(version),
                        "platform": f"linux-{arch}",
                        "archive": f"sha512:{digest}",
                        "source": origin,
                    }
                )
    return rows


def _binaries() -> list[dict[str, Any]]:
    found: dict[tuple[str, str], dict[str, str]] = {}
    # The module requires a newer Go version, but its archive is downloaded regardless.
    download = json.loads(sources.go("mod", "download", "-json", "k8s.io/kops@latest"))
    if "Zip" not in download:
        raise LookupError(f"k8s.io/kops: {download.get('Error')}")
    with zipfile.ZipFile(download["Zip"]) as module:
        for name in module.namelist():
            if not re.search(r"/pkg/assets/assetdata/k8s-1\.\d+\.yaml$", name):
                continue
            for file in yaml.safe_load(module.read(name))["files"]:
                match = _BINARY.fullmatch(file["name"])
                if match and match[3] in BINARIES:
                    found.setdefault((match[1], match[2]), {})[match[3]] = file["sha256"]
    return [
        {
            "project": "kubernetes",
            "version": version,
            "platform": f"linux-{arch}",
            "binaries": dict(sorted(binaries.items())),
            "source": f"pkg/assets/assetdata in k8s.io/kops {download['Version']}",
        }
        for (version, arch), binaries in found.items()
        if len(binaries) == len(BINARIES)
    ]
