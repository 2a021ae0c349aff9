"""The interface for fetching the verified release binaries that an upgrade installs.

An artifact is the set of binaries of one component at one version. Each binary is verified against
its SHA-256 checksum when it is returned. The source (a local path, the cache, the official release
or a custom source) is recorded, but does not affect the caller.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import msgspec

from pawl.core.model.packages import PackageInfo
from pawl.core.model.version import Version


class Download(msgspec.Struct, frozen=True):
    """The URL of a file. If the URL is a .tar.gz archive, `member` is the file's path in it."""

    url: str
    member: str = ""


class ArtifactFile(msgspec.Struct, frozen=True, kw_only=True):
    """One release binary. `path` is its file in the local cache, which is named by its checksum and
    must not be modified."""

    name: str
    path: Path
    sha256: str
    size: int
    download: Download | None = None
    package: PackageInfo | None = None


class SignedIndex(msgspec.Struct, frozen=True):
    """The `InRelease` file of a Debian repository, or its `Release` file with `Release.gpg`."""

    text: bytes
    signature: bytes = b""


class Artifact(msgspec.Struct, frozen=True, kw_only=True):
    """The binaries of a component, or of all components of a bundle such as "kubernetes".

    `source` is the name of the source that added the artifact to the cache, followed by its
    location.
    """

    component: str
    version: Version
    files: tuple[ArtifactFile, ...]
    source: str
    verified_by: str = ""
    """A short description of the checksum or signature that the files were verified against when
    they were cached."""
    needs_host_key: bool = False
    """Whether the files include packages whose signature no configured key has verified."""
    signed_index: SignedIndex | None = None
    """The index that lists those packages. RPM packages contain their own signatures."""

    def file(self, name: str) -> ArtifactFile:
        for candidate in self.files:
            if candidate.name == name:
                return candidate
        raise KeyError(f"{self.component} {self.version} holds no binary {name}")


class ArtifactProgress(msgspec.Struct, frozen=True, kw_only=True):
    """A progress message, with the estimated remaining time in seconds if it is known.

    `transient` marks a transient message, such as a counter, that the next message replaces.
    """

    text: str
    eta: float | None = None
    transient: bool = False


ProgressCallback = Callable[[ArtifactProgress], None]


def ignore_progress(_: ArtifactProgress) -> None:
    """Discard a progress message."""


class Artifacts(Protocol):
    """The interface for fetching release binaries, which tries each configured source in order."""

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        architecture: str = "",
        progress: ProgressCallback = ignore_progress,
    ) -> Artifact:
        """Return the verified binaries of a component ("kubelet") or bundle ("kubernetes").

        With `layout.kind: kubeadm`, the kubelet artifact consists of `kubelet`, `kubeadm` and the
        Debian packages `kubelet.deb`, `kubeadm.deb` and `kubectl.deb`, with their dependencies.

        Args:
            architecture: The hosts' CPU architecture, such as "amd64". Defaults to this machine's.

        Raises:
            ArtifactError: No source has the artifact; the message gives the reason for each source.
                A checksum mismatch is raised immediately, without trying the next source.
        """
        ...

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        """Return the versions of a component that are available locally, without a download or
        build, oldest first."""
        ...
