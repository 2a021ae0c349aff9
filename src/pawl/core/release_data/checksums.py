"""The checksums of known Kubernetes and etcd releases. They are part of pawl's own release data, so
a download mirror cannot alter them.

A user's corrections do not apply to them. Custom builds need a SHA256SUMS file
(docs/reference/artifacts.md).
"""

import functools
from typing import Annotated

import msgspec

from pawl.core.model.version import Version
from pawl.core.release_data.rows import Row
from pawl.core.release_data.table import table

SHA256 = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
Archive = Annotated[str, msgspec.Meta(pattern="^(sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}|)$")]


class ReleaseChecksums(Row, frozen=True, kw_only=True):
    """The checksums of one release for one platform, such as "linux-amd64".

    Attributes:
        binaries: The SHA-256 of each binary that is published separately, by name.
        archive: The checksum of the release archive, prefixed with the algorithm ("sha512:…").
    """

    project: str
    version: str
    platform: str
    binaries: dict[str, SHA256] = msgspec.field(default_factory=dict)
    archive: Archive = ""


@functools.cache
def _checksums_by_release() -> dict[tuple[str, str, str], ReleaseChecksums]:
    rows = table("checksums", ReleaseChecksums)
    return {(row.project, row.version, row.platform): row for row in rows}


def published_checksums(project: str, version: str, platform: str) -> ReleaseChecksums | None:
    """Return the checksums of a release ("kubernetes", "1.37.0", "linux-amd64"), or None."""
    return _checksums_by_release().get((project, version, platform))


def published_releases(project: str, platform: str) -> set[Version]:
    """Return the Kubernetes or etcd releases for which pawl has checksums on the given platform."""
    return {
        Version.parse(v)
        for name, v, built in _checksums_by_release()
        if (name, built) == (project, platform)
    }
