"""Where binaries come from, as the engine and the lab see it.

An artefact is all binaries of one component at one version, each verified against its SHA-256 at
the moment it is handed out. Who served it (a local path, the cache, the official release, a build
from Go modules) is said, but makes no difference to the caller.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import msgspec

from pawl.model.version import Version


class ArtifactFile(msgspec.Struct, frozen=True, kw_only=True):
    """One binary. `path` lies in the cache, is named by content and must not be written to."""

    name: str
    path: Path
    sha256: str
    size: int


class Artifact(msgspec.Struct, frozen=True, kw_only=True):
    """A component at a version. A bundle such as "kubernetes" holds the files of its parts.

    `source` is the name of the source that added it to the cache, followed by its location.
    """

    component: str
    version: Version
    files: tuple[ArtifactFile, ...]
    source: str
    verified_by: str = ""
    """What the files were verified against when they entered the cache, as a noun phrase."""

    def file(self, name: str) -> ArtifactFile:
        for candidate in self.files:
            if candidate.name == name:
                return candidate
        raise KeyError(f"{self.component} {self.version} holds no binary {name}")


class ArtifactProgress(msgspec.Struct, frozen=True, kw_only=True):
    """One line for a person. `eta` in seconds, where it is known.

    `passing` marks a line that the next one replaces (a counter), as opposed to news that stays.
    """

    text: str
    eta: float | None = None
    passing: bool = False


Report = Callable[[ArtifactProgress], None]


def silent(_: ArtifactProgress) -> None:
    """Show no progress."""


class Artifacts(Protocol):
    """The one resolver: asks its sources in order until one serves."""

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        processor: str = "",
        progress: Report = silent,
    ) -> Artifact:
        """Return all verified binaries of a component ("kubelet") or bundle ("kubernetes"), for
        hosts with this processor ("amd64"); by default for one like that of this machine.

        With `layout.kind: kubeadm` the kubelet is `kubelet`, `kubeadm` and the Debian packages
        `kubelet.deb`, `kubeadm.deb` and `kubectl.deb`.

        Raises ArtifactError with a sentence for each source if none has them. If a published
        checksum does not match, it is raised at once, without asking the next source.
        """
        ...

    async def held(self, component: str) -> tuple[Version, ...]:
        """Return the versions that are available without network or build, oldest first."""
        ...
