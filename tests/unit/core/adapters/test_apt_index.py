"""Parsing Debian repository indexes and selecting the newest revision of a release."""

import pytest

from pawl.core.adapters.artifacts.packages.aptindex import (
    Package,
    newest,
    packages_from_file_names,
    packages_of,
    release_checksums,
)
from pawl.core.model.packages import upstream_version
from pawl.core.model.version import Version

CHECKSUM = "a" * 64


def make_packages(*versions: str) -> list[Package]:
    return [Package("kubelet", v, "amd64", f"{v}.deb", CHECKSUM) for v in versions]


@pytest.mark.parametrize(
    ("older", "newer"),
    # The order matches `dpkg --compare-versions`.
    [("00", "1"), ("1.0", "1.1"), ("1.9", "1.10"), ("1.1", "2.0"), ("1.1~rc1", "1.1"),
     ("1.1", "1.1a"), ("1.1a", "1.1+b"), ("1.1", "1.1.1"), ("1.1~~", "1.1~")],
)  # fmt: skip
def test_newest_revision_is_selected(older: str, newer: str) -> None:
    versions = [f"1.37.0-{older}", f"1.37.0-{newer}", "1.37.1-9", "1.36.0-9"]
    for order in (versions, versions[::-1]):
        found = newest(make_packages(*order), Version.parse("1.37.0"))
        assert found is not None
        assert found.version == f"1.37.0-{newer}"


def test_packages_of_other_releases_are_not_selected() -> None:
    assert (
        newest(make_packages("1.37.10-1.1", "11.37.0-1", "1.37.0", "1.37.0.1-1"), Version(1, 37, 0))
        is None
    )


def test_checksums_are_parsed_from_release_file() -> None:
    release = (
        f"Origin: x\nMD5Sum:\n {'b' * 32} 1 Packages\nSHA256:\n {CHECKSUM}  12 ./Packages\n"
        f" {'B' * 64} 3 Packages.gz\nSHA512:\n {'c' * 128} 1 Packages\n"
    )
    assert release_checksums(release) == {"Packages": CHECKSUM, "Packages.gz": "b" * 64}
    assert release_checksums("Origin: x\n") == {}


def test_packages_are_parsed_from_index() -> None:
    text = (
        "Package: kubelet\nVersion: 1.37.0-1.1\nArchitecture: arm64\nSize: 1\n"
        "Description: one\n SHA256: not this\n"
        f"Filename: ./arm64/kubelet.deb\nSHA256: {CHECKSUM}\n\n"
        "Package: without-a-sum\nFilename: x.deb\n"
    )
    package = Package("kubelet", "1.37.0-1.1", "arm64", "arm64/kubelet.deb", CHECKSUM)
    assert list(packages_of(text)) == [package]


def test_packages_are_derived_from_file_names() -> None:
    files = ["kubelet_1.37.0-1.1_amd64.deb", "kubelet.deb", "SHA256SUMS", "x_1_amd64.deb.part"]
    (found,) = packages_from_file_names(files, {files[0]: CHECKSUM})
    assert (found.name, found.version, found.architecture) == ("kubelet", "1.37.0-1.1", "amd64")
    assert found.sha256 == CHECKSUM


@pytest.mark.parametrize(
    ("version", "matches"),
    [("1.6.20~ds1-1+deb12u3", True), ("1.6.20+dfsg-2", True), ("1.6.20~rc.1-1", False)],
)
def test_repacked_release_matches_but_a_prerelease_does_not(version: str, matches: bool) -> None:
    packages = packages_from_file_names([f"containerd_{version}_amd64.deb"], {})
    assert (newest(packages, Version.parse("1.6.20")) is not None) is matches


@pytest.mark.parametrize(
    ("package", "release"),
    [
        ("1.24.3-00", "1.24.3"),
        ("1:1.7.24-0ubuntu1~22.04.2", "1.7.24"),
        ("1.38.0~rc.0-1.1", "1.38.0-rc.0"),
        ("1.38.0~rc.0", "1.38.0-rc.0"),  # from `rpm -q --qf %{VERSION}`
        ("1.38.0-rc.0", "1.38.0-rc.0"),  # from a kubelet that was saved without its package
    ],
)
def test_package_version_is_converted_to_its_release(package: str, release: str) -> None:
    assert upstream_version(package) == release


def test_pre_release_is_found_under_its_package_version() -> None:
    packages = make_packages("1.38.0~rc.0-1.1", "1.38.0-1.1")
    assert newest(packages, Version.parse("1.38.0-rc.0")) == packages[0]
    assert newest(packages, Version.parse("1.38.0")) == packages[1]
