"""Fetch the kubelet or containerd from a Debian or RPM package repository.

The chain of trust runs by SHA-256 from the repository's index (`InRelease` or `Release`; for RPM,
`repomd.xml`) to the package list and then to each package. The index is verified with
`artifacts.packages_key`. Without that key, a host's package manager verifies the signature when
a plan is made (`engine/package_trust.py`).

Binaries in the packages are also compared with the upstream checksums that ship with pawl.
"""

import dataclasses
import hashlib
import re
import tempfile
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

import anyio
import httpx2
from msgspec.structs import replace

from pawl.core import user_files
from pawl.core.adapters.artifacts.identity import check_identity
from pawl.core.adapters.artifacts.local import ChecksumLookup, parse_checksums
from pawl.core.adapters.artifacts.packages import (
    aptindex,
    deb,
    dependencies,
    openpgp,
    rpm,
    rpmindex,
)
from pawl.core.adapters.artifacts.packages.aptindex import Package
from pawl.core.adapters.artifacts.packages.extraction import COMPRESSIONS, BadPackage, decompress
from pawl.core.adapters.artifacts.packages.signed_indexes import SignedIndexes
from pawl.core.adapters.artifacts.source import Files, Provided, Request, SourceUnavailable
from pawl.core.adapters.artifacts.transfer import (
    FileMissing,
    Transfer,
    checksum_mismatch,
    download_client,
    host_downloads,
)
from pawl.core.adapters.config.semantics import is_private, is_url
from pawl.core.adapters.download_retries import OPTIONAL, REQUIRED, RetryPolicy
from pawl.core.adapters.files import copy_hashed, sha256_of
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.ports.artifacts import (
    Artifact,
    ArtifactProgress,
    Download,
    ProgressCallback,
    SignedIndex,
    ignore_progress,
)
from pawl.core.release_data.checksums import published_checksums

KUBELET = "kubelet"
PACKAGES = {KUBELET: (KUBELET, "kubeadm", "kubectl"), CONTAINERD: (CONTAINERD,)}
"""The packages of each component. Each installs a binary of the same name in /usr/bin."""
ALIASES = {"containerd.io": CONTAINERD}
"""Other names under which vendors publish these packages."""
EXTRACTED_BINARIES = (KUBELET, "kubeadm", CONTAINERD)
"""The binaries that pawl extracts from Debian or RPM packages, and returns in addition to the
package files."""
RECHECK_SECONDS = 300.0
"""Seconds for which cached packages are used without comparing them with the index again."""
MAX_INDEX = 1 << 28
"""The maximum decompressed size of an index file in bytes. Distributions can exceed 64 MB."""
MAX_SIGNATURE = 1 << 15
"""The maximum size of a detached signature in bytes. It becomes an argument of a command."""
_SUITE = re.compile(r"(.+)/(dists/[^/]+/)([^/]+)")
"""Splits the location of a Debian repository that is not flat into its root, the directory of its
Release file, and its component (https://wiki.debian.org/DebianRepository/Format)."""


class _Index(NamedTuple):
    """The packages that a repository lists, and the signature that is left for a host to verify."""

    packages: list[Package]
    signed: SignedIndex | None


class _Repository(Protocol):
    """A local or remote package repository. `Transfer` is the remote implementation."""

    base: str

    async def read(self, relative_path: str, max_bytes: int) -> bytes:
        """Return the content of a file of up to `max_bytes` bytes; raise Absent if it does not
        exist."""
        ...

    async def fetch_file(self, relative_path: str, expected: str, name: str) -> tuple[Path, str]:
        """Copy a file from the package repository to a private location, and return the copy's path
        and SHA-256. `expected` is the expected checksum ("sha256:…"), or "" if it is unknown."""
        ...


class PackageRepository:
    """The artifact source that fetches the packages in `PACKAGES`.

    Args:
        location: The repository's URL or directory. `{minor}` expands to a version such as "1.37".
        indexes: Stores the signatures for the hosts to verify, if there is no `key`.
        setting: The setting that contains the location, for error messages.
        key: The path of a file with the repository's public signing keys.
        online: Whether network access is allowed.
        builds: Whether the configuration allows binaries that upstream did not build.
        checksums: Returns the upstream checksums of a release.
    """

    name = "packages"

    def __init__(
        self,
        location: str,
        indexes: SignedIndexes,
        *,
        setting: str = "artifacts.packages",
        key: str = "",
        online: bool = True,
        builds: bool = False,
        checksums: ChecksumLookup = published_checksums,
    ) -> None:
        self._allows_custom_builds, self._checksums = builds, checksums
        self._location, self._online = location, online
        self._key = Path(key).expanduser() if key else None
        self._setting, self._indexes = setting, indexes
        self._checked_until: dict[Request, float] = {}
        self._suite = self._section = ""
        if found := _SUITE.fullmatch(location.rstrip("/")):
            self._location, self._suite, self._section = found.groups()

    @property
    def location(self) -> str:
        return self._location

    def cache_scope(self) -> str:
        """Return a digest of the settings that determine which packages this source accepts."""
        key = str(self._key).encode()
        with suppress(OSError):  # the signature check reports an unreadable key
            key = b"key:" + user_files.read_bytes(self._key) if self._key else b""
        settings = (self._location.rstrip("/"), self._suite, self._section, key)
        return hashlib.sha256(repr((settings, self._allows_custom_builds)).encode()).hexdigest()

    def with_signature(self, artifact: Artifact) -> Artifact:
        """Add what a host needs to verify packages from this source, unless the key has done so."""
        if self._key:
            return artifact
        index = self._indexes.load([file.sha256 for file in artifact.files if file.package])
        has_signature = index or any(file.name.endswith(".rpm") for file in artifact.files)
        if not has_signature and not is_url(self._location):
            return artifact  # The operator has put these files on the workstation, like pawl.yaml.
        return replace(artifact, needs_host_key=True, signed_index=index)

    def _save_index(self, index: _Index, checksums: list[str]) -> None:
        if index.signed and {*checksums} <= {package.sha256 for package in index.packages}:
            self._indexes.save(checksums, index.signed)

    async def is_outdated(self, request: Request, cached: Artifact) -> bool:
        """Return whether the repository has replaced cached packages, or has gained a dependency.

        The cache stays valid if the repository is unavailable, has withdrawn the release or has
        added a revision, because a run or its rollback may need exactly the cached files.

        Raises:
            ArtifactError: The index fails verification, for example because the key has expired.
        """
        if time.monotonic() < self._checked_until.get(request, 0.0):
            return False
        with tempfile.TemporaryDirectory() as scratch, suppress(SourceUnavailable):
            async with self._open(request, Path(scratch), ignore_progress, OPTIONAL) as repo:
                index = await self._index(repo, request, Path(scratch))
            self._save_index(index, [file.sha256 for file in cached.files if file.package])
            available = list(index.packages)
            for name in PACKAGES[cached.component]:
                package = self._select_package(name, available, repo, request)
                if not package.sha256:  # a directory without an index
                    file = Path(repo.base, package.path)
                    sha256 = await anyio.to_thread.run_sync(sha256_of, file)
                    available.append(dataclasses.replace(package, sha256=sha256))
            if dependencies.has_changed(cached.files, available):
                return True
        self._checked_until[request] = time.monotonic() + RECHECK_SECONDS
        return False

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        async with self._open(request, into, report, REQUIRED) as repo:
            provided = await self._fetch_packages(repo, request, into, report)
        self._checked_until[request] = time.monotonic() + RECHECK_SECONDS
        return provided

    @asynccontextmanager
    async def _open(
        self, request: Request, into: Path, report: ProgressCallback, retries: RetryPolicy
    ) -> AsyncIterator[_Repository]:
        location = self._location.replace("{minor}", str(request.version.minor_line)).rstrip("/")
        if not is_url(location):
            yield _LocalRepository(location, into, self._setting)
            return
        if not self._online:
            raise SourceUnavailable(
                f"{location} was skipped because `download` is not among the sources "
                "(artifacts.sources, or --source)"
            )
        async with download_client(_is_protected) as client:
            yield Transfer(client, location, into, report, retries)

    async def _index(self, repo: _Repository, request: Request, into: Path) -> _Index:
        arch, signed = request.platform.arch, None
        if request.platform.packages == "rpm":
            listed = await self._rpm_index(repo, into)
        else:
            checksums, signed = await self._release(repo, into)
            listed = await self._deb_index(repo, checksums, arch)
        return _Index([p for p in listed if p.architecture in (arch, "all", "noarch")], signed)

    async def _fetch_packages(
        self, repo: _Repository, request: Request, into: Path, report: ProgressCallback
    ) -> Provided:
        component = request.components[0].name
        index = await self._index(repo, request, into)
        available, checksums = list(index.packages), []
        chosen = {n: self._select_package(n, available, repo, request) for n in PACKAGES[component]}
        files, unofficial = Files({}, self._verified_by(repo)), []
        for name, package in chosen.items():
            binary = into / name
            await self._add_package(repo, package, files, binary)
            checksums.append(package.sha256)
            check_identity(name, binary, request.version)
            if await self._differs_from_upstream(repo, binary, request, report):
                unofficial.append(name)
            if name in EXTRACTED_BINARIES:
                files[name] = binary
        while dependency := dependencies.next_dependency(files.packages, available):
            available.remove(dependency)
            with suppress(FileMissing):  # a partial mirror; the hosts may not need the package
                await self._add_package(repo, dependency, files, None)
                checksums.append(dependency.sha256)
        self._save_index(index, checksums)
        if unofficial:
            files.verified_by += f" (not the upstream build of {', '.join(unofficial)})"
        return {component: files}

    async def _add_package(
        self, repo: _Repository, package: Package, files: Files, binary: Path | None
    ) -> None:
        """Fetch a package into `files`, and extract `binary`, which is None for a dependency."""
        kind, url = package.path.rpartition(".")[2], f"{repo.base}/{package.path}"
        expected = f"sha256:{package.sha256}" if package.sha256 else ""
        path, _ = await repo.fetch_file(package.path, expected, f"{package.name}.{kind}")
        reader = rpm if kind == "rpm" else deb
        try:
            if binary:
                targets = {f"usr/bin/{binary.name}": binary}
                await anyio.to_thread.run_sync(reader.unpack, path, targets)
            files.packages[path.name] = replace(reader.read_info(path), optional=binary is None)
        except BadPackage as error:
            raise ArtifactError(
                f"{url} was rejected: {error}. Check the origin of the package, or set "
                f"{self._setting} to another repository."
            ) from error
        files[path.name] = path
        files.downloads |= host_downloads({path.name: Download(url)})

    def _verified_by(self, repo: _Repository) -> str:
        if self._key:
            return "the repository's signature, with artifacts.packages_key"
        if isinstance(repo, _LocalRepository):
            return "no signature; the packages come from a local directory"
        transport = "HTTPS" if repo.base.startswith("https:") else "plain HTTP"
        return f"the repository's index, downloaded over {transport} without a signature check"

    async def _differs_from_upstream(
        self, repo: _Repository, binary: Path, request: Request, report: ProgressCallback
    ) -> bool:
        """Return whether a binary is known to differ from the upstream release.

        Vendors package their own builds. A signing key, a local directory or a custom source
        shows that the operator chose such a build. Without one of those, raise ArtifactError.
        """
        platform = f"{request.platform.os}-{request.platform.arch}"
        release = self._checksums(request.project, str(request.version), platform)
        if release is None or binary.name not in release.binaries:
            return False
        with binary.open("rb") as file:
            digest = await anyio.to_thread.run_sync(hashlib.file_digest, file, "sha256")
        if digest.hexdigest() == release.binaries[binary.name]:
            return False
        mismatch = (
            f"{binary.name} {request.version} from {repo.base} is not the upstream binary "
            f"(SHA-256 {digest.hexdigest()}, upstream {release.binaries[binary.name]})"
        )
        if not (self._key or self._allows_custom_builds or isinstance(repo, _LocalRepository)):
            raise ArtifactError(
                f"{mismatch}. If this repository provides its own builds, set "
                "artifacts.packages_key to its signing key. Otherwise, use another repository."
            )
        report(ArtifactProgress(text=f"warning: {mismatch}"))
        return True

    def _select_package(
        self, name: str, available: Iterable[Package], repo: _Repository, request: Request
    ) -> Package:
        candidates = [p for p in available if ALIASES.get(p.name, p.name) == name]
        if found := aptindex.newest(candidates, request.version):
            return found
        versions = ", ".join(sorted({p.version for p in candidates})[:20]) or "none"
        raise SourceUnavailable(
            f"{repo.base} has no package {name} {request.version} for {request.platform.arch} "
            f"(available versions of {name}: {versions}); set {self._setting} to a repository "
            "that has this version"
        )

    async def _deb_index(
        self, repo: _Repository, checksums: dict[str, str], arch: str
    ) -> list[Package]:
        """Return the packages of a Debian repository whose Release file has these checksums."""
        directory = f"{self._section}/binary-{arch}/" if self._suite else ""
        for name in (f"{directory}Packages.{kind}".rstrip(".") for kind in COMPRESSIONS):
            if checksums and name not in checksums:
                continue
            try:
                data = await repo.read(self._suite + name, MAX_INDEX)
            except FileMissing:
                continue
            actual = hashlib.sha256(data).hexdigest()
            if checksums and actual != checksums[name]:
                raise checksum_mismatch(
                    f"{repo.base}/{self._suite}{name}",
                    f"its SHA-256 is {actual}, but the Release file lists {checksums[name]}",
                )
            text = _unzipped(data, f"{repo.base}/{name}")
            return list(aptindex.packages_of(text.decode(errors="replace")))
        if isinstance(repo, _LocalRepository) and not checksums:
            return list(aptindex.packages_from_file_names(*repo.files()))
        raise SourceUnavailable(
            f"{repo.base} has no Packages.gz or Packages: the minor version is not published "
            f"there, access is denied, or it is not a Debian repository; correct {self._setting}"
        )

    async def _rpm_index(self, repo: _Repository, into: Path) -> list[Package]:
        """Return the packages that an RPM repository lists, after verifying its index."""
        try:
            index = await repo.read(rpmindex.REPOMD, MAX_INDEX)
            if self._key:
                signature = await repo.read(rpmindex.SIGNATURE, MAX_INDEX)
                check = partial(openpgp.verify, self._key, index, signature, into)
                index = await anyio.to_thread.run_sync(check)
        except FileMissing as error:
            if isinstance(repo, _LocalRepository) and not self._key:
                return list(rpmindex.packages_from_file_names(*repo.files()))
            raise SourceUnavailable(
                f"{error}: the minor version is not published there, or it is not an RPM "
                f"repository, or it is not signed; correct {self._setting}"
            ) from error
        except openpgp.NotSigned as error:
            raise ArtifactError(f"cannot verify the repository {repo.base}: {error}.") from error
        path, sha256 = rpmindex.primary(index) or ("", "")
        if not path:
            raise SourceUnavailable(
                f"{repo.base}/{rpmindex.REPOMD} lists no package index with a SHA-256 checksum"
            )
        data = await repo.read(path, MAX_INDEX)
        if (actual := hashlib.sha256(data).hexdigest()) != sha256:
            raise checksum_mismatch(
                f"{repo.base}/{path}", f"its SHA-256 is {actual}, but the index lists {sha256}"
            )
        return list(rpmindex.packages_of(_unzipped(data, f"{repo.base}/{path}")))

    async def _release(
        self, repo: _Repository, into: Path
    ) -> tuple[dict[str, str], SignedIndex | None]:
        """Return the SHA-256 digests in the repository's Release file by name, and its signature.

        The signature is verified if a key is configured. Without one, the file may be missing.
        """
        try:
            text, signed = await self._release_text(repo, into)
        except FileMissing as error:
            if self._key:
                raise SourceUnavailable(
                    f"{error}: the minor version is not published there, or the repository is not "
                    "signed, but artifacts.packages_key requires a signature"
                ) from error
            return {}, None
        except openpgp.NotSigned as error:
            raise ArtifactError(f"cannot verify the repository {repo.base}: {error}.") from error
        # An unsigned local copy may be old on purpose, as on an air-gapped site.
        if self._key or not isinstance(repo, _LocalRepository):
            _check_not_expired(text, repo.base, self._setting)
        if checksums := aptindex.release_checksums(text):
            return checksums, signed
        raise SourceUnavailable(f"the Release file of {repo.base} lists no SHA-256 checksums")

    async def _release_text(self, repo: _Repository, into: Path) -> tuple[str, SignedIndex | None]:
        """Return the text of a Debian repository's `InRelease` or `Release` file, and the signed
        file unless it is unsigned or the configured key has verified it."""
        signature = None
        try:
            data = await repo.read(f"{self._suite}InRelease", MAX_INDEX)
        except FileMissing:
            data = await repo.read(f"{self._suite}Release", MAX_INDEX)
            try:
                signature = await repo.read(f"{self._suite}Release.gpg", MAX_SIGNATURE)
            except FileMissing:
                if self._key:
                    raise
                return data.decode(errors="replace"), None
        if self._key:
            text = await anyio.to_thread.run_sync(openpgp.verify, self._key, data, signature, into)
            return text.decode(errors="replace"), None
        openpgp.require_plain_text(data)
        if signature is None:
            return openpgp.text_of(data), SignedIndex(data)
        return data.decode(errors="replace"), SignedIndex(data, signature) if signature else None


def _is_protected(url: httpx2.URL) -> bool:
    """Return whether a repository URL uses TLS or a private network. One of them is required even
    if the repository has a signing key."""
    return url.scheme == "https" or is_private(url.host)


def _check_not_expired(release: str, repository: str, setting: str) -> None:
    """Raise ArtifactError if the `Valid-Until` date of a `Release` file has passed."""
    try:
        expiry = aptindex.valid_until(release)
    except (ValueError, OverflowError) as error:
        raise ArtifactError(
            f"the index of {repository} has an invalid Valid-Until date."
        ) from error
    if expiry is not None and expiry < datetime.now(UTC):
        raise ArtifactError(
            f"the index of {repository} expired on {expiry:%Y-%m-%d %H:%M %Z} (Valid-Until). "
            f"Update the mirror, or set {setting} to a current repository."
        )


class _LocalRepository:
    """A local directory that contains a repository mirror, or package files without an index."""

    def __init__(self, location: str, into: Path, setting: str) -> None:
        directory = Path(location).expanduser()
        if not directory.is_dir():
            raise SourceUnavailable(f"{directory} is not a directory; correct {setting}")
        self._directory, self._into = directory, into
        self.base = str(directory)

    async def read(self, relative_path: str, max_bytes: int) -> bytes:
        path = self._directory / relative_path
        if not path.is_file():
            raise FileMissing(f"{path} does not exist")
        with path.open("rb") as file:
            data = file.read(max_bytes + 1)
        if len(data) > max_bytes:
            raise SourceUnavailable(f"{path} is larger than {max_bytes} bytes")
        return data

    async def fetch_file(self, relative_path: str, expected: str, name: str) -> tuple[Path, str]:
        source, target = self._directory / relative_path, self._into / name
        if not source.is_file():
            raise FileMissing(f"{source} does not exist")
        copy = partial(copy_hashed, source, target, mode=0o600)
        sha256, _ = await anyio.to_thread.run_sync(copy)
        if expected not in ("", f"sha256:{sha256}"):
            target.unlink()
            raise checksum_mismatch(
                str(source), f"its SHA-256 is {sha256}, but the index lists {expected}"
            )
        return target, sha256

    def files(self) -> tuple[list[str], dict[str, str]]:
        """Return the file names in the directory and the checksums from its SHA256SUMS file."""
        checksum_file = self._directory / "SHA256SUMS"
        checksums = (
            parse_checksums(user_files.read_text(checksum_file, errors="replace"))
            if checksum_file.is_file()
            else {}
        )
        return [p.name for p in self._directory.iterdir()], checksums


def _unzipped(data: bytes, url: str) -> bytes:
    kind = url.rpartition(".")[2]
    try:
        return decompress(kind, data, MAX_INDEX) if kind in COMPRESSIONS else data
    except BadPackage as error:
        raise SourceUnavailable(f"{url} was rejected: {error}") from error
