"""The lab downloads and verifies CoreDNS instead of building it."""

import gzip
import hashlib
from pathlib import Path

import anyio
import pytest

from lab.archive import layer
from lab.sources.github import GitHubRelease
from lab.store import write
from pawl.core.adapters.artifacts.catalog import Platform, expand
from pawl.core.adapters.artifacts.source import Request, SourceUnavailable
from pawl.core.model.errors import ArtifactError
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import ignore_progress
from support.fake_releases import release_server

ARCHIVE = gzip.compress(layer({"/coredns": b"binary"}))


def download(directory: Path, checksum: str) -> bytes:
    path = directory / "coredns/coredns/releases/download/v1.14.6/coredns_1.14.6_linux_amd64.tgz"
    write(path, ARCHIVE)
    write(Path(f"{path}.sha256"), f"{checksum}  {path.name}\n")
    (into := directory / "into").mkdir()
    request = Request(expand("coredns"), Version.parse("1.14.6"), Platform())
    with release_server(directory) as url:
        provided = anyio.run(GitHubRelease(directory, url).provide, request, into, ignore_progress)
    return provided["coredns"]["coredns"].read_bytes()


def test_binary_is_extracted_from_a_verified_archive(tmp_path: Path) -> None:
    assert download(tmp_path, hashlib.sha256(ARCHIVE).hexdigest()) == b"binary"


@pytest.mark.parametrize(
    ("checksum", "error"), [("0" * 64, ArtifactError), ("", SourceUnavailable)]
)
def test_unverified_archive_is_rejected(
    tmp_path: Path, checksum: str, error: type[Exception]
) -> None:
    with pytest.raises(error, match="checksum"):
        download(tmp_path, checksum)
