"""A malicious release server cannot get a binary executed or an unverified file accepted."""

import base64
import datetime
import hashlib
import io
import os
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, ObjectIdentifier

from lab.artifacts import LAB_ARTIFACTS
from pawl.core.adapters.artifacts import signature
from pawl.core.adapters.artifacts.cache import Cache
from pawl.core.adapters.artifacts.catalog import Platform, expand
from pawl.core.adapters.artifacts.download import OfficialRelease
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.local import LocalDirectory
from pawl.core.adapters.artifacts.resolver import CACHE, Resolver
from pawl.core.adapters.artifacts.source import Files, Provided, Source
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.release_data.checksums import ReleaseChecksums
from support.fake_releases import (
    QuietHandler,
    checksum_lookup,
    closed_port,
    fake_binary,
    publish_archive,
    publish_kubernetes,
    release_server,
    serving,
    write_binaries,
    write_checksum_files,
)

HERE = Platform.here()
PLATFORM = (HERE.os, HERE.arch)
NOW = datetime.datetime.now(datetime.UTC)
V = "1.37.0"


class Authority:
    """A test Sigstore CA that issues short-lived certificates for an identity."""

    def __init__(self) -> None:
        self._key = ec.generate_private_key(ec.SECP384R1())
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "authority of a test")])
        self.certificate = (
            self._builder(name, name, self._key.public_key(), datetime.timedelta(days=365))
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .sign(self._key, hashes.SHA384())
        )

    def signs(
        self,
        data: bytes,
        *,
        identity: str = signature.IDENTITY,
        issuer: str = signature.ISSUER,
        usage: ObjectIdentifier = ExtendedKeyUsageOID.CODE_SIGNING,
    ) -> tuple[bytes, bytes]:
        """Sign the data, and return the contents of NAME.sig and NAME.cert."""
        key = ec.generate_private_key(ec.SECP256R1())
        issuer_der = bytes([0x0C, len(issuer)]) + issuer.encode()
        leaf = (
            self._builder(
                x509.Name([]),
                self.certificate.subject,
                key.public_key(),
                datetime.timedelta(minutes=10),
            )
            .add_extension(x509.SubjectAlternativeName([x509.RFC822Name(identity)]), critical=True)
            .add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
            .add_extension(_other("1.3.6.1.4.1.57264.1.1", issuer.encode()), critical=False)
            .add_extension(_other("1.3.6.1.4.1.57264.1.8", issuer_der), critical=False)
            .sign(self._key, hashes.SHA384())
        )
        signed = key.sign(data, ec.ECDSA(hashes.SHA256()))
        return base64.b64encode(signed), base64.b64encode(leaf.public_bytes(Encoding.PEM))

    def _builder(
        self,
        subject: x509.Name,
        issuer: x509.Name,
        key: ec.EllipticCurvePublicKey,
        life: datetime.timedelta,
    ) -> x509.CertificateBuilder:
        return (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(issuer)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(NOW)
            .not_valid_after(NOW + life)
        )


def _other(oid: str, value: bytes) -> x509.UnrecognizedExtension:
    return x509.UnrecognizedExtension(ObjectIdentifier(oid), value)


AUTHORITY = Authority()


@pytest.fixture
def place(tmp_path: Path) -> Iterator[tuple[Path, str]]:
    """Serve a release mirror, and yield its directory and URL."""
    directory = tmp_path / "place"
    directory.mkdir()
    with release_server(directory) as address:
        yield directory, address


def put(directory: Path, data: bytes, *proof: bytes, version: str = V) -> None:
    """Publish a kubelet with its checksum, and optionally its signature and certificate."""
    folder = directory / f"v{version}" / "bin" / HERE.os / HERE.arch
    folder.mkdir(parents=True)
    (folder / "kubelet").write_bytes(data)
    (folder / "kubelet.sha256").write_text(hashlib.sha256(data).hexdigest())
    for kind, text in zip(("sig", "cert"), proof, strict=False):
        (folder / f"kubelet.{kind}").write_bytes(text)


def fetch_binary(tmp_path: Path, source: Source, component: str = "kubelet") -> bytes:
    """Fetch the component from the source, and return the contents of its cached binary."""
    resolver = Resolver(Cache(tmp_path / "cache"), (source,), max_bytes=1 << 30)
    artifact = anyio.run(resolver.fetch, component, V)
    return artifact.file(expand(component)[0].binaries[0]).path.read_bytes()


def official(
    tmp_path: Path, address: str, *checksums: ReleaseChecksums, origin: str = ""
) -> OfficialRelease:
    """Return a source with a mirror at `address`. By default, upstream is unreachable."""
    return OfficialRelease(
        kubernetes=address,
        etcd=address,
        checksums=checksum_lookup(*checksums),
        trusted=(AUTHORITY.certificate,),
        origins=dict.fromkeys(("kubernetes", "etcd"), origin or closed_port()),
    )


def test_script_with_a_self_published_checksum_is_not_run_or_cached(
    tmp_path: Path, place: tuple[Path, str]
) -> None:
    script = f"#!/bin/sh\ntouch {tmp_path}/ran\necho Kubernetes v{V}\n".encode()
    put(place[0], script)
    release = publish_kubernetes(tmp_path / "real", V, ["kubelet"], PLATFORM)
    with pytest.raises(ArtifactError, match="does not match the published release"):
        fetch_binary(tmp_path, official(tmp_path, place[1], release))
    with pytest.raises(ArtifactError, match=r"kubelet.sig does not exist.*SHA256SUMS"):
        fetch_binary(tmp_path, official(tmp_path, place[1]))
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "kubelet").write_bytes(script)
    with pytest.raises(ArtifactError, match="was released with"):
        fetch_binary(
            tmp_path, LocalDirectory(tmp_path / "mine", checksums=checksum_lookup(release))
        )
    with pytest.raises(ArtifactError, match="has no known checksum"):
        fetch_binary(tmp_path, LocalDirectory(tmp_path / "mine", checksums=checksum_lookup()))
    write_checksum_files(tmp_path / "mine")
    with pytest.raises(ArtifactError, match="not an ELF executable"):
        fetch_binary(tmp_path, LocalDirectory(tmp_path / "mine"))
    assert not (tmp_path / "ran").exists()
    assert Cache(tmp_path / "cache").entries() == ()


def test_unknown_release_is_accepted_with_a_valid_signature(
    tmp_path: Path, place: tuple[Path, str]
) -> None:
    data = fake_binary("kubelet", V)
    put(place[0], data, *AUTHORITY.signs(data))
    assert fetch_binary(tmp_path, official(tmp_path, place[1])) == data


KUBELET = fake_binary("kubelet", V)
FORGERIES: dict[str, tuple[bytes, tuple[bytes, ...], str]] = {
    "another file's signature": (
        KUBELET + b"!", AUTHORITY.signs(KUBELET), "does not match the file"),
    "another identity": (
        KUBELET, AUTHORITY.signs(KUBELET, identity="eve@example.com"), "signed by eve@example.com"),
    "the same name at another issuer": (
        KUBELET, AUTHORITY.signs(KUBELET, issuer="https://example.com"), "signed by"),
    "another authority": (KUBELET, Authority().signs(KUBELET), "not from Sigstore"),
    "a certificate for servers": (
        KUBELET, AUTHORITY.signs(KUBELET, usage=ExtendedKeyUsageOID.SERVER_AUTH), "signed by"),
    "no certificate": (KUBELET, (b"x", b"y"), "cannot be read"),
    "an older release": (
        fake_binary("kubelet", "1.30.0"), AUTHORITY.signs(fake_binary("kubelet", "1.30.0")),
        r"not kubelet 1\.37\.0.*1\.30\.0"),
    "another program": (
        fake_binary("kubectl", V), AUTHORITY.signs(fake_binary("kubectl", V)), "cmd/kubectl"),
    "a changed source": (
        fake_binary("kubelet", f"{V}+dirty"), AUTHORITY.signs(fake_binary("kubelet", f"{V}+dirty")),
        r"1\.37\.0\+dirty"),
}  # fmt: skip


@pytest.mark.parametrize("forgery", FORGERIES)
def test_mismatched_signature_fails_the_fetch(
    forgery: str, tmp_path: Path, place: tuple[Path, str]
) -> None:
    data, proof, why = FORGERIES[forgery]
    put(place[0], data, *proof)
    with pytest.raises(ArtifactError, match=why):
        fetch_binary(tmp_path, official(tmp_path, place[1]))


def test_bundled_ca_is_sigstore() -> None:
    (authority,) = signature.authorities()
    names = [a.value for a in authority.subject]
    assert names == ["sigstore.dev", "sigstore-intermediate"]
    assert authority.not_valid_after_utc.year == 2031


def test_etcd_without_a_known_checksum_is_rejected_with_a_remedy(
    tmp_path: Path, place: tuple[Path, str]
) -> None:
    release = publish_archive(place[0], "etcd", V, PLATFORM)
    with pytest.raises(ArtifactError, match=r"has no checksum.*artifacts\.local"):
        fetch_binary(tmp_path, official(tmp_path, place[1]), "etcd")
    assert fetch_binary(tmp_path, official(tmp_path, place[1], release), "etcd")


def publish_with_checksum_file(directory: Path, component: str) -> Path:
    """Publish an unsigned release with its checksum file, and return the file to download."""
    if component == "kubelet":
        put(directory, KUBELET)
        return next(directory.rglob("kubelet"))
    publish_archive(directory, "etcd", V, PLATFORM)
    write_checksum_files(directory / f"v{V}")
    return next(directory.rglob("*.tar.gz"))


@pytest.mark.parametrize("component", ["etcd", "kubelet"])
def test_new_patch_is_verified_by_the_upstream_checksum_file(
    tmp_path: Path, place: tuple[Path, str], component: str
) -> None:
    publish_with_checksum_file(place[0], component)
    shutil.copytree(place[0], tmp_path / "origin")
    cache = Cache(tmp_path / "cache")
    with release_server(tmp_path / "origin") as origin:
        source = official(tmp_path, place[1], origin=origin)
        anyio.run(Resolver(cache, (source,), max_bytes=1 << 30).fetch, component, V)
    cached = anyio.run(Resolver(cache, (CACHE,), max_bytes=1 << 30).fetch, component, V)
    assert cached.verified_by == f"the upstream checksum file at {origin}"


@pytest.mark.parametrize("component", ["etcd", "kubelet"])
def test_checksum_file_of_a_mirror_is_not_trusted(
    tmp_path: Path, place: tuple[Path, str], component: str
) -> None:
    publish_with_checksum_file(tmp_path / "origin", component)
    forged = publish_with_checksum_file(place[0], component)
    forged.write_bytes(forged.read_bytes() + b"\0")
    digest = hashlib.sha256(forged.read_bytes()).hexdigest()
    forged.with_name("SHA256SUMS").write_text(f"{digest}  {forged.name}\n")
    forged.with_name(f"{forged.name}.sha256").write_text(digest)
    with pytest.raises(ArtifactError, match=r"has no checksum.*cannot be reached"):
        fetch_binary(tmp_path, official(tmp_path, place[1]), component)
    with (
        release_server(tmp_path / "origin") as origin,
        pytest.raises(ArtifactError, match="does not match the published release"),
    ):
        fetch_binary(tmp_path, official(tmp_path, place[1], origin=origin), component)


def test_upstream_checksum_file_does_not_override_a_bad_signature(
    tmp_path: Path, place: tuple[Path, str]
) -> None:
    put(place[0], KUBELET, *Authority().signs(KUBELET))
    with pytest.raises(ArtifactError, match="not from Sigstore"):
        fetch_binary(tmp_path, official(tmp_path, place[1], origin=place[1]))


def test_server_archive_provides_every_component_of_its_release(
    tmp_path: Path, place: tuple[Path, str]
) -> None:
    release = publish_archive(place[0], "kubernetes", V, PLATFORM)
    assert fetch_binary(tmp_path, official(tmp_path, place[1], release)) == KUBELET
    held = {item.entry.component for item in Cache(tmp_path / "cache").entries()}
    assert held == {c.name for c in expand("kubernetes")}


def test_archive_links_and_path_traversal_are_ignored(
    tmp_path: Path, place: tuple[Path, str]
) -> None:
    """Only regular files are extracted, and they are matched by their full path."""
    (tmp_path / "secret").write_text("secret")
    folder = f"etcd-v{V}-{HERE}"
    archive = place[0] / f"v{V}" / f"{folder}.tar.gz"
    archive.parent.mkdir()
    with tarfile.open(archive, "w:gz") as tar:
        for name in ("etcd", "etcdctl"):
            link = tarfile.TarInfo(f"{folder}/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path / "secret")
            tar.addfile(link)
        outside = tarfile.TarInfo(f"{folder}/../../../outside")
        outside.size = 1
        tar.addfile(outside, io.BytesIO(b"x"))
    digest = hashlib.sha512(archive.read_bytes()).hexdigest()
    checksums = ReleaseChecksums(
        project="etcd", version=V, platform=str(HERE), archive=f"sha512:{digest}", source="t"
    )
    with pytest.raises(ArtifactError, match=r"does not contain .*/etcd"):
        fetch_binary(tmp_path, official(tmp_path, place[1], checksums), "etcd")
    assert not list(tmp_path.rglob("outside"))


def test_redirect_loop_fails_the_fetch(tmp_path: Path) -> None:
    class Round(QuietHandler):
        def do_GET(self) -> None:
            self.send_response(302)
            self.send_header("location", f"{self.path}/on")
            self.end_headers()

    with serving(Round) as address, pytest.raises(ArtifactError, match=r"request for .* failed"):
        fetch_binary(tmp_path, official(tmp_path, address))


class DiskFullSource:
    """A source that fails because the disk is full."""

    name, location = "download", "somewhere"

    async def provide(self, *_: object) -> dict[str, dict[str, Path]]:
        raise OSError(28, os.strerror(28), "/cache/tmp/kubelet")


def test_full_disk_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ArtifactError, match=r"/cache/tmp/kubelet: No space left.*PAWL_CACHE"):
        fetch_binary(tmp_path, DiskFullSource())


@pytest.mark.parametrize("source", ["build", "conda-forge"])
def test_production_never_uses_cached_unofficial_builds(source: str, tmp_path: Path) -> None:
    """A lab and production share a cache."""

    class Builder:
        name, location = source, "somewhere"

        async def provide(self, _: object, into: Path, *__: object) -> Provided:
            return {"kubelet": Files(write_binaries(into, ["kubelet"], V), "a build")}

    assert source not in ArtifactsConfig().sources
    store = artifact_store(LAB_ARTIFACTS, environment={"PAWL_CACHE": str(tmp_path)})
    assert source in [getattr(each, "name", each) for each in store.sources]
    cache = Cache(tmp_path / "cache")
    lab = Resolver(cache, (CACHE, Builder()), max_bytes=1 << 30)
    anyio.run(lab.fetch, "kubelet", V)
    assert anyio.run(lab.local_versions, "kubelet")
    production = Resolver(cache, (CACHE,), max_bytes=1 << 30)
    assert anyio.run(production.local_versions, "kubelet") == ()
    with pytest.raises(ArtifactError, match=f"came from {source} .*not among the sources"):
        anyio.run(production.fetch, "kubelet", V)
