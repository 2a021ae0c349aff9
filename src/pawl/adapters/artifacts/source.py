"""What a source of binaries is: it serves a binary, or says why it does not.

The contract, which tests/conformance/test_artifact_sources.py holds every source to:
- `provide` runs nothing that it got, and returns only what it verified: against a checksum that
  came with pawl or that the user gave, against a signature, or by building it;
- it puts complete binaries into the given directory, or nothing that anybody will use;
- it returns components that were asked for, each with all of its binaries. Others of the same
  release that came along are kept too;
- it raises `GivesWay` when it cannot serve, within 5 s when the reason is that it cannot be
  reached, so that the next source is asked;
- it raises ArtifactError, which ends the whole fetch, when what it got contradicts a checksum or a
  signature: that is no reason to look elsewhere quietly.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from pawl.adapters.artifacts.catalog import Component, Platform
from pawl.model.version import Version
from pawl.ports.artifacts import Report

WAYS_OUT = (
    "run `pawl data update`, or put the binaries into a directory, their SHA-256 into a file "
    "SHA256SUMS beside them, and name it (artifacts.local, or --from)"
)
"""What to do about a release whose binaries nothing vouches for."""
RELEASE_DATA = "the checksum in pawl's release data"


class GivesWay(Exception):
    """Says that a source cannot serve; `str(error)` is the reason, without a full stop."""


@dataclass(frozen=True, slots=True)
class Request:
    """Components of one project at one version for one platform."""

    components: tuple[Component, ...]
    version: Version
    platform: Platform

    @property
    def project(self) -> str:
        return self.components[0].project

    def without(self, served: Sequence[str]) -> Request | None:
        """Return the rest of the request, or None if all of it was served."""
        rest = tuple(c for c in self.components if c.name not in served)
        return Request(rest, self.version, self.platform) if rest else None

    def __str__(self) -> str:
        return f"{', '.join(c.name for c in self.components)} {self.version}"


class Files(dict[str, Path]):
    """The files of one component by name. `verified_by` is shown in the plan."""

    def __init__(self, files: Mapping[str, Path], verified_by: str) -> None:
        super().__init__(files)
        self.verified_by = verified_by


Provided = dict[str, Files]
"""The files by component name."""


class Source(Protocol):
    name: str
    """The name of the source in `artifacts.sources` and `--source`."""

    @property
    def place(self) -> str:
        """Where it looks: a path or an address, for the line that says who served."""
        ...

    async def provide(self, request: Request, into: Path, report: Report) -> Provided: ...
