"""Fetching the kubelet from Debian packages in a repository, a mirror or a plain directory."""

import bz2
import hashlib
import lzma
import shutil
import subprocess
from collections.abc import Callable, Iterator
from compression import zstd
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import anyio
import pytest

from lab.artifacts import LAB_ARTIFACTS
from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.local import ChecksumLookup
from pawl.core.adapters.artifacts.packages import aptindex, openpgp, rpmindex
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact
from pawl.core.release_data.checksums import published_checksums
from support.deb_packages import NAMES, fake_checksums, index, publish_packages
from support.fake_releases import QuietHandler, closed_port, fake_binary, release_server, serving
from support.signing import Signer

V = "1.37.0"
ARCH = Platform.here().arch
FILES = ["kubeadm", "kubeadm.deb", "kubectl.deb", "kubelet", "kubelet.deb"]


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """Create a repository for 1.37 in a directory that has one repository per minor version."""
    place = tmp_path / "all" / "1.37"
    for revision in ("1.0", "1.10", "1.9"):
        publish_packages(place, V, revision, ARCH)
    publish_packages(place, V, "2.0", "s390x")
    publish_packages(place, "1.37.1", "1.1", ARCH)
    index(place)
    return place


def fetch(
    tmp_path: Path,
    component: str = "kubelet",
    version: str = V,
    known: ChecksumLookup = fake_checksums,
    **options: str,
) -> Artifact:
    """Fetch a component for a kubeadm cluster with the given `artifacts` settings."""
    settings = ArtifactsConfig(**options)  # type: ignore[arg-type]
    environment = {"PAWL_CACHE": str(tmp_path / "cache")}
    store = artifact_store(settings, kubelet="packages", environment=environment, checksums=known)
    return anyio.run(store.artifacts.fetch, component, version)


def assert_kubelet_artifact(artifact: Artifact, place: Path, revision: str = "1.10") -> None:
    assert [f.name for f in artifact.files] == FILES
    for name in ("kubelet", "kubeadm"):
        assert artifact.file(name).path.read_bytes() == fake_binary(name, V)
    for name in NAMES:
        package = next(place.rglob(f"{name}_{V}-{revision}_{ARCH}.deb")).read_bytes()
        assert artifact.file(f"{name}.deb").sha256 == hashlib.sha256(package).hexdigest()


def test_repository_provides_binaries_and_packages_of_the_newest_revision(
    place: Path, tmp_path: Path
) -> None:
    with release_server(place.parent) as address:
        artifact = fetch(tmp_path, packages=f"{address}/{{minor}}/")
    assert_kubelet_artifact(artifact, place)
    assert artifact.source.startswith(f"packages ({address}")
    # The second fetch uses the cache, so the repository does not need to be reachable.
    assert fetch(tmp_path, packages=f"{address}/{{minor}}/") == artifact
    with pytest.raises(ArtifactError, match="cache: not cached"):
        fetch(tmp_path, packages=f"{address}/another-repository")


@pytest.mark.parametrize("lacks", ["Packages.gz", "Packages", "Release"])
def test_mirror_may_omit_one_index_file(place: Path, tmp_path: Path, lacks: str) -> None:
    (place / lacks).unlink()
    if lacks != "Release":
        release = (place / "Release").read_text().splitlines(keepends=True)
        (place / "Release").write_text("".join(r for r in release if not r.endswith(f" {lacks}\n")))
    with release_server(place) as address:
        assert_kubelet_artifact(fetch(tmp_path, packages=address), place)


def test_repository_can_be_a_local_directory(place: Path, tmp_path: Path) -> None:
    assert_kubelet_artifact(fetch(tmp_path, packages=str(place.parent / "{minor}")), place)


def test_directory_of_packages_needs_no_index(place: Path, tmp_path: Path) -> None:
    directory = tmp_path / "stick"
    directory.mkdir()
    for path in place.rglob(f"*_{V}-*_{ARCH}.deb"):
        shutil.copy(path, directory)
    assert_kubelet_artifact(fetch(tmp_path, packages=str(directory)), place)
    shutil.copy(*(directory / f"kubectl_{V}-{r}_{ARCH}.deb" for r in ("1.9", "1.10")))
    assert_kubelet_artifact(fetch(tmp_path, packages=str(directory)), directory)
    (directory / "SHA256SUMS").write_text(f"{'0' * 64}  kubelet_{V}-1.10_{ARCH}.deb\n")
    shutil.rmtree(tmp_path / "cache")
    with pytest.raises(ArtifactError, match="SHA-256"):
        fetch(tmp_path, packages=str(directory))


def test_other_components_come_from_the_other_sources(place: Path, tmp_path: Path) -> None:
    environment = {"PAWL_CACHE": str(tmp_path / "cache"), "PAWL_KUBERNETES_RELEASES": closed_port()}
    settings = ArtifactsConfig(packages=str(place))
    store = artifact_store(settings, kubelet="packages", environment=environment)
    with pytest.raises(ArtifactError, match="no source has kube-apiserver"):
        anyio.run(store.artifacts.fetch, "kubernetes", V)
    anyio.run(store.artifacts.fetch, "kubelet", V)
    assert [str(v) for v in anyio.run(store.artifacts.local_versions, "kubelet")] == [V]
    assert anyio.run(store.artifacts.local_versions, "kubernetes") == ()
    assert anyio.run(store.resolver.local_versions, "kubelet") == ()


@pytest.mark.parametrize("what", ["Packages.gz", f"{ARCH}/kubeadm_{V}-1.10_{ARCH}.deb"])
def test_modified_file_fails_the_fetch(place: Path, tmp_path: Path, what: str) -> None:
    (place / what).write_bytes((place / what).read_bytes() + b"\n")
    with release_server(place) as address, pytest.raises(ArtifactError, match="SHA-256") as raised:
        fetch(tmp_path, packages=address)
    assert f"{address}/{what}" in str(raised.value)
    assert not list((tmp_path / "cache").rglob("*.json"))


def test_missing_version_error_lists_the_available_versions(place: Path, tmp_path: Path) -> None:
    with pytest.raises(ArtifactError) as raised:
        fetch(tmp_path, version="1.37.9", packages=str(place))
    message = str(raised.value)
    assert f"{place} has no package kubelet 1.37.9 for {ARCH}" in message
    assert "1.37.0-1.10, 1.37.0-1.9, 1.37.1-1.1" in message
    assert "artifacts.packages" in message


def test_missing_minor_version_repository_is_reported(place: Path, tmp_path: Path) -> None:
    pattern = r"/1\.38 has no Packages\.gz or Packages.*correct artifacts\.packages"
    with release_server(place.parent) as address, pytest.raises(ArtifactError, match=pattern):
        fetch(tmp_path, version="1.38.0", packages=f"{address}/{{minor}}")


@pytest.mark.parametrize("make", [lambda path: None, lambda path: path.mkdir()])
def test_missing_or_empty_directory_is_reported(tmp_path: Path, make: object) -> None:
    make(tmp_path / "none")  # type: ignore[operator]
    with pytest.raises(ArtifactError, match=r"none (is not a directory|has no package kubelet)"):
        fetch(tmp_path, packages=str(tmp_path / "none"))


def test_repository_is_not_contacted_without_the_download_source(tmp_path: Path) -> None:
    with pytest.raises(ArtifactError, match="`download` is not among the sources"):
        fetch(tmp_path, sources=("local", "cache"))


@contextmanager
def redirect_server(target: str) -> Iterator[str]:
    """Serve a redirect to `target` for every request."""

    class RedirectHandler(QuietHandler):
        def do_GET(self) -> None:
            self.send_response(302)
            self.send_header("Location", target)
            self.end_headers()

    with serving(RedirectHandler) as address:
        yield address


def test_redirect_to_plain_http_is_rejected(tmp_path: Path) -> None:
    pattern = r"refusing to download from mirror\.example without TLS"
    with (
        redirect_server("http://mirror.example/") as address,
        pytest.raises(ArtifactError, match=pattern),
    ):
        fetch(tmp_path, packages=address)


def test_signing_key_does_not_allow_a_redirect_to_public_http(tmp_path: Path) -> None:
    pattern = r"refusing to download from mirror\.example without TLS"
    with (
        redirect_server("http://mirror.example/") as address,
        pytest.raises(ArtifactError, match=pattern),
    ):
        fetch(tmp_path, packages=address, packages_key=str(tmp_path / "key"))


@pytest.fixture(scope="module")
def signers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Signer, Signer]]:
    if not (shutil.which("gpg") and shutil.which("gpgv")):
        pytest.skip("needs gpg and gpgv")
    both = tuple(Signer(tmp_path_factory.mktemp("gpg") / "home") for _ in range(2))
    yield both  # type: ignore[misc]
    for signer in both:
        signer.leaves()


@pytest.mark.parametrize("detached", [False, True])
def test_repository_signature_is_verified(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer], detached: bool
) -> None:
    owner, other = signers
    owner.signs(place, detached=detached)
    with release_server(place) as address:
        with pytest.raises(ArtifactError, match="gpgv failed"):
            fetch(tmp_path, packages=address, packages_key=str(other.text))
        assert_kubelet_artifact(
            fetch(tmp_path, packages=address, packages_key=str(owner.text)), place
        )
        shutil.rmtree(tmp_path / "cache")
        assert_kubelet_artifact(
            fetch(tmp_path, packages=address, packages_key=str(owner.binary)), place
        )
        shutil.rmtree(tmp_path / "cache")
        assert_kubelet_artifact(fetch(tmp_path, packages=address), place)


@pytest.mark.parametrize("detached", [False, True])
def test_without_a_key_the_signature_is_kept_for_the_hosts(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer], detached: bool
) -> None:
    with release_server(place) as address:
        unsigned = fetch(tmp_path, packages=address)
        assert (unsigned.needs_host_key, unsigned.signed_index) == (True, None)
        signers[0].signs(place, detached=detached)
        index = fetch(tmp_path, packages=address).signed_index  # of packages in the cache
        assert index is not None
        assert index.text == (place / ("Release" if detached else "InRelease")).read_bytes()
        assert bool(index.signature) is detached
        assert fetch(tmp_path, packages=address, sources=("cache",)).signed_index == index
        verified = fetch(tmp_path, packages=address, packages_key=str(signers[0].text))
        assert not verified.needs_host_key


def test_local_directory_needs_a_trusted_key_only_if_it_is_signed(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    unsigned = fetch(tmp_path, packages=str(place))
    assert unsigned.verified_by
    assert not unsigned.needs_host_key
    signers[0].signs(place)
    assert fetch(tmp_path, packages=str(place)).needs_host_key


def test_signed_index_does_not_cover_a_cached_package_that_it_omits(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    with release_server(place) as address:
        cached = fetch(tmp_path, packages=address)
        for package in place.glob("*/kubectl_*"):
            package.unlink()
        index(place)
        signers[0].signs(place)
        again = fetch(tmp_path, packages=address)
    assert (again.files, again.signed_index) == (cached.files, None)


def test_modified_signed_index_is_rejected(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    signers[0].signs(place)
    signed = (place / "InRelease").read_text()
    unsigned = f"SHA256:\n {'0' * 64} 1 Packages\n"
    for changed, pattern in (
        (signed.replace("Origin: a", "Origin: no"), "gpgv failed"),
        (unsigned + signed, "not one clear-signed message"),
        (signed + unsigned, "not one clear-signed message"),
        (signed + signed, "not one clear-signed message"),
    ):
        (place / "InRelease").write_text(changed)
        with pytest.raises(ArtifactError, match=pattern):
            fetch(tmp_path, packages=str(place), packages_key=str(signers[0].text))


@pytest.mark.parametrize("sidecar", ["nothing", "a whole message", "its signature"])
def test_release_file_that_embeds_a_signed_message_is_rejected(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer], sidecar: str
) -> None:
    """gpgv finds a valid signature in the file, but the signature covers different content."""
    signers[0].signs(place)
    signed = (place / "InRelease").read_text()
    (place / "InRelease").unlink()
    other = (place / "Release").read_text().replace("Origin: a", "Origin: no")
    signature = signed[signed.index("-----BEGIN PGP SIGNATURE") :]
    put = {"nothing": "", "a whole message": signed, "its signature": signature}[sidecar]
    (place / "Release.gpg").write_text(put)
    for text in (other, f"{other}{signed}"):
        (place / "Release").write_text(text)
        with pytest.raises(ArtifactError, match="gpgv failed"):
            fetch(tmp_path, packages=str(place), packages_key=str(signers[0].text))


@pytest.mark.parametrize("detached", [False, True])
@pytest.mark.parametrize(
    "padding",
    [b" " * 30_000 + b"\r", b"\r" * 30_000, b" " * 30_000, b"\0", b"\x0b", b"\r"],
    ids=["blanks-cr", "many-cr", "blanks", "nul", "vertical-tab", "cr"],
)
def test_text_that_a_signature_may_not_cover_is_rejected(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer], detached: bool, padding: bytes
) -> None:
    signers[0].signs(place, detached=detached, text_mode=True)
    file = place / ("Release" if detached else "InRelease")
    forged = b"\nSHA256:" + padding + b" " + b"0" * 64 + b" 1 Packages.gz\n"
    file.write_bytes(file.read_bytes().replace(b"\nSHA256:\n", forged))
    with pytest.raises(ArtifactError, match="control characters or a line longer"):
        fetch(tmp_path, packages=str(place), packages_key=str(signers[0].text))


def test_verification_returns_only_the_signed_bytes(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    signers[0].signs(place)
    padded = (place / "InRelease").read_bytes().replace(b"SHA256:\n", b"SHA256: \t \n")
    verified = openpgp.verify(signers[0].text, padded, None, tmp_path)
    assert verified == (place / "Release").read_bytes()


@pytest.mark.parametrize("detached", [False, True])
@pytest.mark.parametrize(
    ("date", "error"),
    [
        ("Sat, 01 Jan 2000 00:00:00 UTC", "expired on 2000-01-01"),
        ("soon", "invalid Valid-Until"),
        ("Fri, 01 Jan 2100 00:00:00 UTC", None),
    ],
)
def test_valid_until_is_honored(
    place: Path,
    tmp_path: Path,
    signers: tuple[Signer, Signer],
    detached: bool,
    date: str,
    error: str | None,
) -> None:
    release = place / "Release"
    release.write_text(f"Valid-Until: {date}\n{release.read_text()}")
    signers[0].signs(place, detached=detached)
    with pytest.raises(ArtifactError, match=error) if error else nullcontext():
        fetch(tmp_path, packages=str(place), packages_key=str(signers[0].text))


def test_binary_that_differs_from_upstream_needs_explicit_trust(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    signers[0].signs(place)
    with release_server(place) as address:
        with pytest.raises(ArtifactError, match=r"not the upstream binary.*packages_key"):
            fetch(tmp_path, known=published_checksums, packages=address)
        trusted: list[dict[str, Any]] = [
            {"packages": address, "packages_key": str(signers[0].text)},
            {"packages": address, "sources": LAB_ARTIFACTS.sources},
            {"packages": str(place)},
        ]
        for settings in trusted:
            shutil.rmtree(tmp_path / "cache")
            artifact = fetch(tmp_path, known=published_checksums, **settings)
            assert_kubelet_artifact(artifact, place)
            assert "not the upstream build of " in artifact.verified_by


@pytest.mark.parametrize("encoding", ["x9", "big5"])
def test_rpm_index_in_an_unsupported_encoding_lists_nothing(encoding: str) -> None:
    assert rpmindex.primary(f'<?xml version="1.0" encoding="{encoding}"?><a/>'.encode()) is None


def test_file_names_of_the_retired_repositories_are_recognized() -> None:
    (deb,) = aptindex.packages_from_file_names(["kubelet_1.24.3-00_amd64.deb"], {})
    (rpm,) = rpmindex.packages_from_file_names([f"{'0f' * 32}-kubelet-1.24.3-0.x86_64.rpm"], {})
    for package in (deb, rpm):
        assert (package.name, package.architecture) == ("kubelet", "amd64")
        assert aptindex.newest([package], Version.parse("1.24.3")) == package


def test_configured_key_requires_a_signature(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    with pytest.raises(ArtifactError, match=r"Release\.gpg does not exist.*packages_key"):
        fetch(tmp_path, packages=str(place), packages_key=str(signers[0].text))


def test_cache_does_not_bypass_a_new_or_replaced_key(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer]
) -> None:
    key = shutil.copy(signers[0].text, tmp_path)
    fetch(tmp_path, packages=str(place))
    with pytest.raises(ArtifactError, match="not signed"):
        fetch(tmp_path, packages=str(place), packages_key=key)
    signers[0].signs(place)
    fetch(tmp_path, packages=str(place), packages_key=key)
    shutil.rmtree(place)
    shutil.copy(signers[1].text, key)
    with pytest.raises(ArtifactError, match="cache: not cached"):
        fetch(tmp_path, packages=str(place), packages_key=key)


def test_cache_survives_a_new_revision_but_not_a_replaced_package(
    place: Path, tmp_path: Path
) -> None:
    first = fetch(tmp_path, packages=str(place))
    newer = publish_packages(place, V, "3.0", ARCH)
    index(place)
    assert fetch(tmp_path, packages=str(place)) == first
    shutil.copy(newer["kubectl"], place / ARCH / f"kubectl_{V}-1.10_{ARCH}.deb")
    index(place)
    assert_kubelet_artifact(fetch(tmp_path, packages=str(place)), place, "3.0")


@pytest.mark.usefixtures("signers")
@pytest.mark.parametrize("detached", [False, True])
def test_expired_key_is_named(
    place: Path, tmp_path_factory: pytest.TempPathFactory, detached: bool
) -> None:
    directory = tmp_path_factory.mktemp("gpg")
    signer = Signer(
        directory / "home", "--faked-system-time=20240701T000000!", expires="2024-11-02"
    )
    try:
        signer.signs(place, detached=detached)
    finally:
        signer.leaves()
    with pytest.raises(ArtifactError, match=r"key [0-9A-F]+ in .* has expired.*newest minor"):
        fetch(directory, packages=str(place), packages_key=str(signer.text))


@pytest.mark.parametrize(
    ("suffix", "compress"),
    [("xz", lzma.compress), ("zst", zstd.compress), ("bz2", bz2.compress)],
)
def test_index_in_another_compression_is_read(
    place: Path, tmp_path: Path, suffix: str, compress: Callable[[bytes], bytes]
) -> None:
    (place / f"Packages.{suffix}").write_bytes(compress((place / "Packages").read_bytes()))
    for name in ("Packages", "Packages.gz", "Release"):
        (place / name).unlink()
    assert_kubelet_artifact(fetch(tmp_path, packages=str(place)), place)


def test_repository_login_is_not_passed_to_hosts(place: Path, tmp_path: Path) -> None:
    with release_server(place) as address:
        artifact = fetch(tmp_path, packages=address.replace("//", "//user:secret@"))
    assert {file.download for file in artifact.files} == {None}


def test_configured_key_requires_gpgv(
    place: Path, tmp_path: Path, signers: tuple[Signer, Signer], monkeypatch: pytest.MonkeyPatch
) -> None:
    signers[0].signs(place)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ArtifactError, match="gpgv is not installed"):
        fetch(tmp_path, packages=str(place), packages_key=str(signers[0].text))


@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg-deb")
@pytest.mark.parametrize("packed", ["xz", "gzip", "zstd", "none"])
def test_packages_built_by_dpkg_are_read(tmp_path: Path, packed: str) -> None:
    directory = tmp_path / "stick"
    directory.mkdir()
    for name in NAMES:
        tree = tmp_path / name
        (tree / "DEBIAN").mkdir(parents=True)
        (tree / "usr" / "bin").mkdir(parents=True)
        (tree / "usr" / "bin" / name).write_bytes(fake_binary(name, V))
        (tree / "usr" / "bin" / "another").symlink_to(name)
        (tree / "DEBIAN" / "control").write_text(
            f"Package: {name}\nVersion: {V}-1.1\nArchitecture: {ARCH}\n"
            "Maintainer: a test <test@example.org>\nDescription: a fake package\n"
        )
        argv = ["dpkg-deb", f"-Z{packed}", "--build", str(tree), str(directory)]
        subprocess.run(argv, check=True, capture_output=True, timeout=60)
    assert_kubelet_artifact(fetch(tmp_path, packages=str(directory)), directory, "1.1")
