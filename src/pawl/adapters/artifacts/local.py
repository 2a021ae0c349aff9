"""Binaries from a directory that somebody else filled.

DIR/<binary>, DIR/bin/<binary> and the layout of the hosts, DIR/<component>/<version>/<binary>, are
looked at. A binary is taken when its SHA-256 stands in the file SHA256SUMS (the format of
sha256sum) beside it: the user's own word, for own builds and for releases that pawl does not know.
Without that line it must be the file that its project released, by the checksums that came with
pawl.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import anyio

from pawl.adapters.artifacts.catalog import Component
from pawl.adapters.artifacts.source import RELEASE_DATA, Files, GivesWay, Provided, Request
from pawl.adapters.files import copy_hashed
from pawl.compat.knowledge.checksums import Sums, published
from pawl.model.errors import ArtifactError
from pawl.ports.artifacts import Report

Known = Callable[[str, str, str], Sums | None]
"""(project, version, platform) -> the checksums of that release."""

_SUM = re.compile(r"^([0-9a-fA-F]{64})[ \t]+\*?(\S.*)$")


def parse_sums(text: str) -> dict[str, str]:
    """File name → lower-case SHA-256 from the lines that sha256sum writes."""
    found = {}
    for line in text.splitlines():
        if match := _SUM.match(line.strip()):
            found[match[2].strip().removeprefix("./")] = match[1].lower()
    return found


class LocalDirectory:
    name = "local"

    def __init__(self, directory: Path, *, known: Known = published) -> None:
        self._directory = directory
        self._known = known

    @property
    def place(self) -> str:
        return str(self._directory)

    async def provide(self, request: Request, into: Path, report: Report) -> Provided:
        return await anyio.to_thread.run_sync(self._find, request, into)

    def _find(self, request: Request, into: Path) -> Provided:
        if not self._directory.is_dir():
            raise GivesWay(f"{self._directory} is not a directory")
        served: Provided = {}
        for component in request.components:
            if files := self._component(component, request, into):
                served[component.name] = files
        if not served:
            raise GivesWay(f"{self._directory} holds none of {request}")
        return served

    def _component(self, component: Component, request: Request, into: Path) -> Files | None:
        versioned = self._directory / component.name / str(request.version)
        for directory in (versioned, self._directory, self._directory / "bin"):
            files = {name: directory / name for name in component.binaries}
            if all(path.is_file() for path in files.values()):
                return self._taken(directory, files, request, into)
        return None

    def _taken(
        self, directory: Path, files: dict[str, Path], request: Request, into: Path
    ) -> Files:
        """Copy the files and verify the copies, which nobody else can change afterwards.

        Raises ArtifactError with every file for which there is no checksum.
        """
        sums_file = directory / "SHA256SUMS"
        own = parse_sums(sums_file.read_text(errors="replace")) if sums_file.is_file() else {}
        release = self._known(request.project, str(request.version), str(request.platform))
        released = release.binaries if release else {}
        copies = {name: into / name for name in files}
        problems = []
        for name, path in files.items():
            actual, _ = copy_hashed(path, copies[name], mode=0o600)
            if name in own:
                if actual != own[name]:
                    problems.append(f"{path} has SHA-256 {actual}, {sums_file} says {own[name]}")
            elif name not in released:
                problems.append(f"{path}: nothing vouches for it (its SHA-256 is {actual})")
            elif actual != released[name]:
                problems.append(
                    f"{path} has SHA-256 {actual}, but {name} {request.version} was released with "
                    f"{released[name]}"
                )
        if problems:
            for copy in copies.values():
                copy.unlink()
            raise ArtifactError(
                "; ".join(problems) + ". Nothing was taken from there. Compare each with what its "
                f"builder told you; when it is right, write it into {sums_file}: `sha256sum NAME`."
            )
        methods = {"a local SHA256SUMS file" if name in own else RELEASE_DATA for name in files}
        return Files(copies, "; ".join(sorted(methods)))
