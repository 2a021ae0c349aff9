"""Download the official releases, from upstream or from a mirror.

pawl verifies each file with the first of these that is available:
- a checksum of the file or its archive in the release data (`pawl.core.release_data.checksums`);
- a signature by the Kubernetes release process (`signature`);
- the checksum file on the project's own site, over HTTPS. A mirror's copy of that file is never
  used, because an attacker who can replace the binary can replace the checksum file too.
"""

import shutil
import tarfile
from collections.abc import Mapping
from pathlib import Path

import anyio
from cryptography import x509

from pawl.core.adapters.artifacts import signature
from pawl.core.adapters.artifacts.catalog import BUNDLES, Component, Platform, expand
from pawl.core.adapters.artifacts.identity import check_identity
from pawl.core.adapters.artifacts.local import ChecksumLookup, parse_checksums
from pawl.core.adapters.artifacts.source import (
    RELEASE_DATA,
    UNVERIFIED_REMEDY,
    Files,
    Provided,
    Request,
    SourceUnavailable,
)
from pawl.core.adapters.artifacts.transfer import (
    FileMissing,
    Transfer,
    download_client,
    host_downloads,
)
from pawl.core.adapters.download_retries import OPTIONAL, REQUIRED, RetryPolicy
from pawl.core.adapters.pages import is_secure_url
from pawl.core.model.errors import ArtifactError, ConfigError
from pawl.core.model.version import Minor, Version
from pawl.core.ports.artifacts import ArtifactProgress, Download, ProgressCallback, ignore_progress
from pawl.core.release_data.checksums import published_checksums, published_releases

KUBERNETES_RELEASES = "https://dl.k8s.io"
ETCD_RELEASES = "https://github.com/etcd-io/etcd/releases/download"
CONTAINERD_RELEASES = "https://github.com/containerd/containerd/releases/download"
ORIGINS: Mapping[str, str] = {
    "kubernetes": KUBERNETES_RELEASES,
    "etcd": ETCD_RELEASES,
    "containerd": CONTAINERD_RELEASES,
}
"""The only sites whose checksum files pawl trusts. No setting changes them."""
STATIC_CONTAINERD = Minor(2, 0)
"""The first containerd version whose static build pawl installs. The default build needs glibc 2.31
or 2.35 (containerd's release notes), and fails on Rocky Linux 8 (kubesphere/kubekey#3244)."""


class OfficialRelease:
    """The `download` artifact source, which fetches official releases.

    Args:
        checksums: Returns the known checksums of a release.
        trusted: The CAs that may issue signing certificates. Defaults to Sigstore's.
        retries: The timeouts and retries of each download.
    """

    name = "download"

    def __init__(
        self,
        *,
        kubernetes: str = KUBERNETES_RELEASES,
        etcd: str = ETCD_RELEASES,
        containerd: str = CONTAINERD_RELEASES,
        checksums: ChecksumLookup = published_checksums,
        trusted: tuple[x509.Certificate, ...] | None = None,
        retries: RetryPolicy = REQUIRED,
        origins: Mapping[str, str] = ORIGINS,
    ) -> None:
        self._origins = origins
        self._retries = retries
        self._checksums = checksums
        self._trusted = trusted
        bases = {"kubernetes": kubernetes, "etcd": etcd, "containerd": containerd}
        self._bases = {project: base.rstrip("/") for project, base in bases.items()}
        if bad := [b for b in self._bases.values() if not is_secure_url(b)]:
            raise ConfigError("release mirrors", [f"{base}: must be https" for base in bad])

    @property
    def location(self) -> str:
        return ", ".join(self._bases.values())

    async def releases(self) -> set[Version]:
        """Return the Kubernetes releases with known checksums, or none if the site is down."""
        base = self._bases["kubernetes"]
        known = published_releases("kubernetes", str(Platform(arch=Platform.here().arch)))
        if not known:
            return set()
        path = f"v{max(known)}/bin/linux/{Platform.here().arch}/kubectl.sha256"
        try:
            async with download_client() as client:
                await Transfer(client, base, Path(), ignore_progress, OPTIONAL).read(path)
        except SourceUnavailable:
            return set()
        return known

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        provided = await self._download(request, into, report)
        base, (archive, folder) = self._bases[request.project], _archive_layout(request)
        for files in provided.values():
            files.downloads = host_downloads(
                {
                    name: Download(f"{base}/{_binary_path(request, name)}")
                    if request.project == "kubernetes"
                    else Download(f"{base}/v{request.version}/{archive}", f"{folder}/{name}")
                    for name in files
                }
            )
        return provided

    async def _download(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        base = self._bases.get(request.project, "")
        if not base:
            raise SourceUnavailable(
                f"{request.project} publishes only images, not standalone binaries"
            )
        checksums = self._checksums(request.project, str(request.version), str(request.platform))
        async with download_client() as client:
            fetch = Transfer(client, base, into, report, self._retries)
            if checksums is not None and checksums.archive:
                return await _download_archive(fetch, request, checksums.archive, RELEASE_DATA)
            site = self._origins[request.project]
            origin = Transfer(client, site, into, report, self._retries)
            if request.project != "kubernetes":  # only Kubernetes signs its files
                name, _ = _archive_layout(request)
                listing = "SHA256SUMS" if request.project == "etcd" else f"{name}.sha256sum"
                digest = await _upstream_checksum(
                    origin, f"v{request.version}/{listing}", name, request
                )
                return await _download_archive(
                    fetch, request, f"sha256:{digest}", _checksum_file(origin)
                )
            known = checksums.binaries if checksums is not None else {}
            return {  # each Kubernetes component has one binary, of the same name
                c.name: await self._download_binary(
                    fetch, origin, request, c.name, known.get(c.name, "")
                )
                for c in request.components
            }

    async def _download_binary(
        self, fetch: Transfer, origin: Transfer, request: Request, name: str, known_sha256: str
    ) -> Files:
        url_path = _binary_path(request, name)
        if known_sha256:
            target, _ = await fetch.fetch_file(url_path, f"sha256:{known_sha256}")
            return Files({name: target}, RELEASE_DATA)
        try:
            proof = [await fetch.read(f"{url_path}.{kind}") for kind in ("sig", "cert")]
        except FileMissing as absent:
            try:
                digest = await _upstream_checksum(origin, f"{url_path}.sha256", name, request)
            except SourceUnavailable as error:
                raise SourceUnavailable(f"{absent}, and {error}") from error
            target, _ = await fetch.fetch_file(url_path, f"sha256:{digest}")
            return Files({name: target}, _checksum_file(origin))
        target, sha256 = await fetch.fetch_file(url_path)
        try:
            trusted = self._trusted if self._trusted is not None else signature.authorities()
            signature.check(sha256, proof[0], proof[1], trusted)
            check_identity(name, target, request.version, require_version=True)
        except signature.NotSigned as error:
            target.unlink()
            raise ArtifactError(
                f"{fetch.base}/{url_path} failed Kubernetes signature verification: {error}. The "
                "file "
                "was discarded and no other source was tried, because a proxy or mirror may have "
                "modified it. Kubernetes has also published an invalid signature once (1.35.0, "
                f"kubernetes#135858). If you know that the file is authentic, {UNVERIFIED_REMEDY}."
            ) from error
        text = f"{name} {request.version}: signed by Kubernetes"
        fetch.report(ArtifactProgress(text=text, transient=True))
        return Files({name: target}, "the signature of the Kubernetes release process")


async def _upstream_checksum(origin: Transfer, path: str, name: str, request: Request) -> str:
    """Return the SHA-256 of the file `name` from an upstream checksum file, or raise
    SourceUnavailable."""
    try:
        text = (await origin.read(path)).decode(errors="replace").strip()
        # A NAME.sha256 file contains only the checksum.
        if digest := parse_checksums(f"{text}  {name}" if path.endswith(".sha256") else text).get(
            name
        ):
            return digest
        problem = f"{origin.base}/{path} does not list {name}"
    except SourceUnavailable as error:
        problem = str(error)
    raise SourceUnavailable(
        f"pawl has no checksum for {request}, and {problem}: {UNVERIFIED_REMEDY}"
    )


def _checksum_file(origin: Transfer) -> str:
    return f"the upstream checksum file at {origin.base}"


def _binary_path(request: Request, name: str) -> str:
    return f"v{request.version}/bin/{request.platform.os}/{request.platform.arch}/{name}"


def _archive_layout(request: Request) -> tuple[str, str]:
    """Return the file name of a release archive, and the directory in it that has the binaries."""
    version, platform = request.version, request.platform
    if request.project == "etcd":
        return f"etcd-v{version}-{platform}.tar.gz", f"etcd-v{version}-{platform}"
    if request.project == "containerd":
        name = "containerd-static" if version.minor_line >= STATIC_CONTAINERD else "containerd"
        return f"{name}-{version}-{platform}.tar.gz", "bin"
    return f"kubernetes-server-{platform}.tar.gz", "kubernetes/server/bin"


async def _download_archive(
    fetch: Transfer, request: Request, expected: str, verified_by: str
) -> Provided:
    """Download and verify a release archive, and extract its binaries."""
    archive, folder = _archive_layout(request)
    target, _ = await fetch.fetch_file(f"v{request.version}/{archive}", expected)
    # Extract all components now, to avoid downloading the 400 MB archive once for each.
    bundle = expand(request.project) if request.project in BUNDLES else ()
    components = tuple(dict.fromkeys((*request.components, *bundle)))
    files_by_component = await anyio.to_thread.run_sync(
        _unpack, target, folder, components, fetch.into
    )
    target.unlink()
    return {name: Files(files, verified_by) for name, files in files_by_component.items()}


def _unpack(
    archive: Path, folder: str, components: tuple[Component, ...], into: Path
) -> dict[str, dict[str, Path]]:
    """Extract only the components' binaries from a verified archive, matching full paths."""
    files_by_component = {}
    names_by_path = {f"{folder}/{name}": name for c in components for name in c.binaries}
    found: dict[str, Path] = {}
    with tarfile.open(archive, "r|gz") as tar:  # one pass: the archive has up to 400 MB
        for member in tar:
            name = names_by_path.get(member.name, "")
            source = tar.extractfile(member) if name and member.isreg() else None
            if source is None:
                continue
            target = into / name
            with source, target.open("wb") as out:
                shutil.copyfileobj(source, out)
            found[name] = target
    if missing := [path for path, name in names_by_path.items() if name not in found]:
        raise SourceUnavailable(f"{archive.name} does not contain {', '.join(missing)}")
    for component in components:
        files_by_component[component.name] = {name: found[name] for name in component.binaries}
    return files_by_component
