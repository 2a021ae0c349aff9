"""Index files of Debian repositories, and which revision of a release is the newest."""

from __future__ import annotations

import pytest

from pawl.core.adapters.artifacts.packages.aptindex import (
    Package,
    newest,
    packages_from_file_names,
    packages_of,
    release_checksums,
)
from pawl.core.model.version import Version

SUM = "a" * 64


def of(*versions: str) -> list[Package]:
    return [Package("kubelet", v, "amd64", f"{v}.deb", SUM) for v in versions]


@pytest.mark.parametrize(
    ("older", "newer"),
    # What `dpkg --compare-versions` says.
    [("00", "1"), ("1.0", "1.1"), ("1.9", "1.10"), ("1.1", "2.0"), ("1.1~rc1", "1.1"),
     ("1.1", "1.1a"), ("1.1a", "1.1+b"), ("1.1", "1.1.1"), ("1.1~~", "1.1~")],
)  # fmt: skip
def test_the_newest_revision(older: str, newer: str) -> None:
    versions = [f"1.37.0-{older}", f"1.37.0-{newer}", "1.37.1-9", "1.36.0-9"]
    for order in (versions, versions[::-1]):
        found = newest(of(*order), Version.parse("1.37.0"))
        assert found is not None
        assert found.version == f"1.37.0-{newer}"


def test_no_package_of_another_release() -> None:
    assert newest(of("1.37.10-1.1", "11.37.0-1", "1.37.0", "1.37.0.1-1"), Version(1, 37, 0)) is None


def test_sums_of_a_release_file() -> None:
    release = (
        f"Origin: x\nMD5Sum:\n {'b' * 32} 1 Packages\nSHA256:\n {SUM}  12 ./Packages\n"
        f" {'B' * 64} 3 Packages.gz\nSHA512:\n {'c' * 128} 1 Packages\n"
    )
    assert release_checksums(release) == {"Packages": SUM, "Packages.gz": "b" * 64}
    assert release_checksums("Origin: x\n") == {}


def test_packages_of_an_index() -> None:
    text = (
        "Package: kubelet\nVersion: 1.37.0-1.1\nArchitecture: arm64\nSize: 1\n"
        f"Description: one\n SHA256: not this\nFilename: ./arm64/kubelet.deb\nSHA256: {SUM}\n\n"
        "Package: without-a-sum\nFilename: x.deb\n"
    )
    wanted = Package("kubelet", "1.37.0-1.1", "arm64", "arm64/kubelet.deb", SUM)
    assert list(packages_of(text)) == [wanted]


def test_packages_by_their_file_names() -> None:
    files = ["kubelet_1.37.0-1.1_amd64.deb", "kubelet.deb", "SHA256SUMS", "x_1_amd64.deb.part"]
    (found,) = packages_from_file_names(files, {files[0]: SUM})
    assert (found.name, found.version, found.architecture) == ("kubelet", "1.37.0-1.1", "amd64")
    assert found.sha256 == SUM
