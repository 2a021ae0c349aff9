"""Provide binaries from a local directory that the operator has populated.

pawl searches DIR/<component>/<version>/<binary> (the layout on hosts), DIR/<binary> and
DIR/bin/<binary>. A binary is accepted if its SHA-256 matches the SHA256SUMS file (in sha256sum
format) in the same directory. This allows custom builds and releases that pawl does not know. A
binary that is not listed there must match the upstream checksum in pawl's release data.
"""

import re
from collections.abc import Callable
from pathlib import Path

import anyio

from pawl.core import user_files
from pawl.core.adapters.artifacts.catalog import Component
from pawl.core.adapters.artifacts.source import (
    RELEASE_DATA,
    Files,
    Provided,
    Request,
    SourceUnavailable,
)
from pawl.core.adapters.files import copy_hashed
from pawl.core.model.errors import ArtifactError
from pawl.core.ports.artifacts import ProgressCallback
from pawl.core.release_data.checksums import ReleaseChecksums, published_checksums

ChecksumLookup = Callable[[str, str, str], ReleaseChecksums | None]
"""A function that returns the checksums of a release, given its project, version and platform."""

_SUM = re.compile(r"^([0-9a-fA-F]{64})[ \t]+\*?(\S.*)$")


def parse_checksums(text: str) -> dict[str, str]:
    """Parse sha256sum output into lowercase SHA-256 digests by file name."""
    found = {}
    for line in text.splitlines():
        if match := _SUM.match(line.strip()):
            found[match[2].strip().removeprefix("./")] = match[1].lower()
    return found


class LocalDirectory:
    """The `local` artifact source, which copies and verifies binaries from a directory."""

    name = "local"

    def __init__(self, directory: Path, *, checksums: ChecksumLookup = published_checksums) -> None:
        self._directory = directory
        self._checksums = checksums

    @property
    def location(self) -> str:
        return str(self._directory)

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        return await anyio.to_thread.run_sync(self._find, request, into)

    def _find(self, request: Request, into: Path) -> Provided:
        if not self._directory.is_dir():
            raise SourceUnavailable(f"{self._directory} is not a directory")
        served: Provided = {}
        for component in request.components:
            if files := self._component(component, request, into):
                served[component.name] = files
        if not served:
            raise SourceUnavailable(f"{self._directory} does not contain {request}")
        return served

    def _component(self, component: Component, request: Request, into: Path) -> Files | None:
        versioned = self._directory / component.name / str(request.version)
        for directory in (versioned, self._directory, self._directory / "bin"):
            files = {name: directory / name for name in component.binaries}
            if all(path.is_file() for path in files.values()):
                return self._copy_and_verify(directory, files, request, into)
        return None

    def _copy_and_verify(
        self, directory: Path, files: dict[str, Path], request: Request, into: Path
    ) -> Files:
        """Copy binaries to a private directory and verify the copies, which others cannot modify.

        Raises:
            ArtifactError: A file has no checksum or does not match it. The error lists all such
                files.
        """
        checksum_file = directory / "SHA256SUMS"
        local_checksums = (
            parse_checksums(user_files.read_text(checksum_file, errors="replace"))
            if checksum_file.is_file()
            else {}
        )
        release = self._checksums(request.project, str(request.version), str(request.platform))
        released = release.binaries if release else {}
        copies = {name: into / name for name in files}
        problems = []
        for name, path in files.items():
            actual, _ = copy_hashed(path, copies[name], mode=0o600)
            if name in local_checksums:
                if actual != local_checksums[name]:
                    problems.append(
                        f"{path} has SHA-256 {actual}, but {checksum_file} lists "
                        f"{local_checksums[name]}"
                    )
            elif name not in released:
                problems.append(f"{path} has no known checksum (its SHA-256 is {actual})")
            elif actual != released[name]:
                problems.append(
                    f"{path} has SHA-256 {actual}, but {name} {request.version} was released with "
                    f"{released[name]}"
                )
        if problems:
            for copy in copies.values():
                copy.unlink()
            raise ArtifactError(
                "; ".join(problems) + ". No files were imported. Compare each checksum with the "
                f"one from the file's builder. If they match, add it to {checksum_file}: "
                "`sha256sum NAME`."
            )
        methods = {
            "a local SHA256SUMS file" if name in local_checksums else RELEASE_DATA for name in files
        }
        return Files(copies, "; ".join(sorted(methods)))
