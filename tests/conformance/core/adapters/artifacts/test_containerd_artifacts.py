"""containerd is fetched from its release archive, or from a repository in Docker's layout."""

import hashlib
import io
import os
import subprocess
import tarfile
from pathlib import Path
from urllib.parse import urlsplit

import anyio
import pytest

from pawl.core.adapters.artifacts.cache import Cache
from pawl.core.adapters.artifacts.catalog import RELEASED_WITH, Platform
from pawl.core.adapters.artifacts.download import OfficialRelease
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.resolver import Resolver
from pawl.core.adapters.hosts.runtimes.transfers import DOWNLOAD
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.ports.artifacts import Artifact
from support.deb_packages import package, tar
from support.fake_releases import release_server
from support.go_binaries import elf, inline

ARCH = Platform.here().arch
NAMES = RELEASED_WITH["containerd"]


def binary(name: str, version: str) -> bytes:
    module = "github.com/containerd/containerd" + ("/v2" if version.startswith("2.") else "")
    return elf(inline("go1.26.5", f"path\t{module}/cmd/{name}\nmod\t{module}\tv{version}\th1:x=\n"))


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def publish_archive(site: Path, version: str, built: str) -> None:
    """Publish an archive for `version` that contains the binaries of the version `built`."""
    build = "containerd" if version.startswith("1.") else "containerd-static"
    archive = site / f"v{version}" / f"{build}-{version}-linux-{ARCH}.tar.gz"
    archive.parent.mkdir(parents=True)
    with tarfile.open(archive, "w:gz") as out:
        for name in (*NAMES, "containerd-stress"):
            member = tarfile.TarInfo(f"bin/{name}")
            member.size = len(data := binary(name, built))
            out.addfile(member, io.BytesIO(data))
    Path(f"{archive}.sha256sum").write_text(f"{sha256(archive.read_bytes())}  {archive.name}\n")


def download(directory: Path, mirror: str, version: str) -> Artifact:
    with release_server(directory) as address:
        source = OfficialRelease(
            containerd=f"{address}/{mirror}",
            origins={"containerd": f"{address}/origin"},
        )
        resolver = Resolver(Cache(directory / "cache"), (source,), max_bytes=1 << 30)
        return anyio.run(resolver.fetch, "containerd", version)


@pytest.mark.parametrize("version", ["1.7.28", "2.1.9"])
def test_archive_is_verified_with_the_upstream_checksum_file(tmp_path: Path, version: str) -> None:
    publish_archive(tmp_path / "origin", version, version)
    files = {f.name: f.sha256 for f in download(tmp_path, "origin", version).files}
    assert files == {name: sha256(binary(name, version)) for name in NAMES}


def test_host_downloads_a_binary_from_the_archive(tmp_path: Path) -> None:
    publish_archive(tmp_path / "origin", "2.1.9", "2.1.9")
    ctr = download(tmp_path, "origin", "2.1.9").file("ctr")
    assert ctr.download is not None
    arguments = [str(tmp_path / "ctr"), ctr.sha256, str(ctr.size), "60", ctr.download.member]
    with release_server(tmp_path) as address:
        url = f"{address}{urlsplit(ctr.download.url).path}\n"
        command = ["sh", "-c", DOWNLOAD, "sh", *arguments]
        subprocess.run(command, input=url.encode(), env=os.environ | {"no_proxy": "*"}, check=True)
    assert (tmp_path / "ctr").read_bytes() == binary("ctr", "2.1.9")


def test_mirror_cannot_supply_its_own_archive_and_checksum(tmp_path: Path) -> None:
    publish_archive(tmp_path / "origin", "2.1.9", "2.1.9")
    publish_archive(tmp_path / "mirror", "2.1.9", "2.1.9+other")
    with pytest.raises(ArtifactError, match="does not match the published release"):
        download(tmp_path, "mirror", "2.1.9")


def test_archive_with_another_version_is_rejected(tmp_path: Path) -> None:
    publish_archive(tmp_path / "origin", "2.1.9", "2.0.0")
    with pytest.raises(ArtifactError, match=r"is not containerd 2\.1\.9"):
        download(tmp_path, "origin", "2.1.9")


def test_package_is_fetched_from_a_repository_with_suites(tmp_path: Path) -> None:
    version, suite = "2.1.9-1~debian.12~bookworm", tmp_path / "debian/dists/bookworm"
    deb = package(tar({"usr/bin/containerd": binary("containerd", "2.1.9")}))
    path = f"pool/stable/{ARCH}/containerd.io_{version}_{ARCH}.deb"
    index = (
        f"Package: containerd.io\nVersion: {version}\nArchitecture: {ARCH}\n"
        f"Filename: dists/bookworm/{path}\nSHA256: {sha256(deb)}\n"
    ).encode()
    listing = f"stable/binary-{ARCH}/Packages"
    release = f"SHA256:\n {sha256(index)} {len(index)} {listing}\n".encode()
    for name, data in ((path, deb), (listing, index), ("Release", release)):
        (suite / name).parent.mkdir(parents=True, exist_ok=True)
        (suite / name).write_bytes(data)

    with release_server(tmp_path) as address:
        settings = ArtifactsConfig(containerd_packages=f"{address}/debian/dists/bookworm/stable")
        store = artifact_store(
            settings, kubelet="packages", environment={"PAWL_CACHE": str(tmp_path / "cache")}
        )
        artifact = anyio.run(store.artifacts.fetch, "containerd", "2.1.9")
        with pytest.raises(ArtifactError, match=r"set artifacts\.containerd_packages"):
            anyio.run(store.artifacts.fetch, "containerd", "1.7.28")
    assert [f.name for f in artifact.files] == ["containerd", "containerd.io.deb"]
    assert artifact.file("containerd.io.deb").sha256 == sha256(deb)
