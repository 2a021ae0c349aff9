"""The interface that every artifact source implements.

tests/conformance/core/adapters/artifacts/test_artifact_sources.py checks this contract for
`provide`:
- It never runs a fetched file, and returns only files that it built or verified against a signature
  or a checksum from pawl or the user.
- It writes complete binaries to the given directory. Partial files are never used.
- It returns requested components, each with all of its binaries. It may also return other
  components of the same release, which are cached too.
- It raises `SourceUnavailable` if it cannot provide the artifact, so that the next source is tried.
  A source that uses the network must limit its waits (`download_retries`).
- It raises ArtifactError if a file does not match its checksum or signature. This aborts the fetch,
  because silently trying another source would hide possible tampering.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from pawl.core.adapters.artifacts.catalog import Component, Platform
from pawl.core.model.packages import PackageInfo
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Download, ProgressCallback

UNVERIFIED_REMEDY = (
    "install a newer version of pawl, or put the binaries in a directory with a SHA256SUMS "
    "file that lists their checksums, and specify that directory (artifacts.local, or --from)"
)
"""The advice in error messages about binaries that pawl cannot verify."""
RELEASE_DATA = "the checksum in pawl's release data"


class SourceUnavailable(Exception):
    """A source cannot provide an artifact. The message is the reason, without a final period."""


@dataclass(frozen=True, slots=True)
class Request:
    """A request to fetch the binaries of components of one upstream project, such as etcd, at one
    version and for one platform."""

    components: tuple[Component, ...]
    version: Version
    platform: Platform

    @property
    def project(self) -> str:
        return self.components[0].project

    def without(self, served: Sequence[str]) -> Request | None:
        """Return a copy of this fetch request without the components in `served`, which were
        already found, or None if no components remain."""
        rest = tuple(c for c in self.components if c.name not in served)
        return Request(rest, self.version, self.platform) if rest else None

    def __str__(self) -> str:
        return f"{', '.join(c.name for c in self.components)} {self.version}"


class Files(dict[str, Path]):
    """The paths of one component's files, by file name. `verified_by` describes how the files were
    verified, and is shown in the plan. `downloads` and `packages` are also keyed by file name."""

    def __init__(self, files: Mapping[str, Path], verified_by: str) -> None:
        super().__init__(files)
        self.verified_by = verified_by
        self.downloads: dict[str, Download] = {}
        self.packages: dict[str, PackageInfo] = {}


Provided = dict[str, Files]
"""The files that an artifact source provides, keyed by component name."""


class Source(Protocol):
    name: str
    """One word that identifies the source in the cache and in the plan."""

    @property
    def location(self) -> str:
        """The path or URL of the source, shown in progress messages."""
        ...

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided: ...
