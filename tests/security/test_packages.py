"""Malicious packages are rejected, and only the requested files are ever written."""

import io
import lzma
import tarfile
from collections.abc import Callable
from compression import zstd
from pathlib import Path

import anyio
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.packages import rpm
from pawl.core.adapters.artifacts.packages.aptindex import packages_of
from pawl.core.adapters.artifacts.packages.deb import BadPackage, unpack
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from support.deb_packages import ar, index, package, publish_packages, tar

KUBELET = "usr/bin/kubelet"
GOOD = tar({KUBELET: b"a kubelet"})
XZ = lzma.compress(GOOD)
HEAD = (("debian-binary", b"2.0\n"), ("control.tar.xz", XZ))


def entry(name: str, kind: bytes = tarfile.REGTYPE, data: bytes = b"", **more: object) -> bytes:
    """Return one tar member, without the end-of-archive marker."""
    member = tarfile.TarInfo(name)
    member.type, member.size = kind, len(data)
    for key, value in more.items():
        setattr(member, key, value)
    padding = b"\0" * (-len(data) % tarfile.BLOCKSIZE)
    return member.tobuf(tarfile.GNU_FORMAT) + data + padding


def pax(headers: dict[str, str]) -> bytes:
    """Return a tar archive with a kubelet that has PAX headers."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive:
        member = tarfile.TarInfo(KUBELET)
        member.pax_headers, member.size = headers, 512
        archive.addfile(member, io.BytesIO(b"x" * 512))
    return out.getvalue()


HOSTILE: dict[str, tuple[bytes, str]] = {
    "a path with ..": (
        package(entry("usr/../../kubelet", data=b"x") + GOOD),
        "outside the package root",
    ),
    "an absolute path": (package(entry("/usr/bin/kubelet", data=b"x")), "outside the package root"),
    "a link in its place": (
        package(entry(KUBELET, tarfile.SYMTYPE, linkname="/etc/shadow")),
        "is a link",
    ),
    "a hard link in its place": (
        package(entry("x", data=b"x") + entry(KUBELET, tarfile.LNKTYPE, linkname="x")),
        "is a link",
    ),
    "its directory is a link": (
        package(entry("usr/bin", tarfile.SYMTYPE, linkname="/tmp") + entry(KUBELET, data=b"x")),
        "is a link",
    ),
    "a device in its place": (package(entry(KUBELET, tarfile.CHRTYPE)), "is a link"),
    "twice": (package(entry(KUBELET, data=b"x") + GOOD), "twice"),
    "twice by another spelling": (
        package(entry("./usr//bin/./kubelet", data=b"x") + GOOD),
        "twice",
    ),
    "zeros that are not there": (
        package(
            pax({"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.name": KUBELET})
        ),
        "cannot be unpacked|is a link",
    ),
    "a size that is no number": (package(pax({"GNU.sparse.size": "x"})), "cannot be unpacked"),
    "no kubelet": (package(tar({"usr/bin/other": b"x"})), f"does not contain {KUBELET}"),
    "a second data.tar": (
        ar((*HEAD, ("data.tar.xz", XZ), ("data.tar.xz", XZ))),
        "unexpected archive member",
    ),
    "a second data.tar after a signature": (
        ar((*HEAD, ("data.tar.xz", XZ), ("_gpgbuilder", b"x"), ("data.tar.xz", XZ))),
        "unexpected archive member",
    ),
    "data before control": (
        ar((HEAD[0], ("data.tar.xz", XZ), HEAD[1])),
        "unexpected archive member",
    ),
    "packed otherwise": (ar((*HEAD, ("data.tar.lz4", XZ))), r"'lz4'.*dpkg-deb -Zxz"),
    "not zstd": (ar((*HEAD, ("data.tar.zst", XZ))), "cannot be unpacked"),
    "cut off": (ar((*HEAD, ("data.tar.xz", XZ)))[:-40], "cannot be unpacked"),
    "a second stream": (ar((*HEAD, ("data.tar.xz", XZ + XZ))), "unexpected data follows"),
    "nothing after control": (ar(HEAD), "truncated"),
    "no archive": (b"<html>404</html>", "not a Debian package"),
    "nothing": (b"", "not a Debian package"),
}


@pytest.mark.parametrize("what", HOSTILE)
def test_malicious_package_is_rejected_and_leaves_no_files(what: str, tmp_path: Path) -> None:
    data, why = HOSTILE[what]
    (tmp_path / "in").write_bytes(data)
    with pytest.raises(BadPackage, match=why):
        unpack(tmp_path / "in", {KUBELET: tmp_path / "kubelet"})
    assert [p.name for p in tmp_path.iterdir()] == ["in"]


@pytest.mark.parametrize(
    "make",
    [
        lambda: package(entry(KUBELET, data=b"\0" * (1 << 22))),
        lambda: ar((*HEAD, ("data.tar.zst", zstd.compress(GOOD + b"\0" * (1 << 22))))),
        lambda: package(entry("other", data=b"\0" * (1 << 22)) + GOOD),
        lambda: package(entry("name", tarfile.GNUTYPE_LONGNAME, b"\0" * (1 << 22)) + GOOD),
    ],
)
def test_decompression_bomb_is_rejected(make: Callable[[], bytes], tmp_path: Path) -> None:
    (tmp_path / "in").write_bytes(make())
    with pytest.raises(BadPackage, match="more than 2 MiB"):
        unpack(tmp_path / "in", {KUBELET: tmp_path / "kubelet"}, max_bytes=1 << 21)
    assert not (tmp_path / "kubelet").exists()


def test_truncated_rpm_is_rejected(tmp_path: Path) -> None:
    cut = tmp_path / "kubelet.rpm"
    cut.write_bytes(b"\xed\xab\xee\xdb".ljust(100, b"\0"))
    with pytest.raises(BadPackage, match="cannot be unpacked"):
        rpm.unpack(cut, {"usr/bin/kubelet": tmp_path / "kubelet"})


def test_xz_memory_is_limited(tmp_path: Path) -> None:
    strong = [{"id": lzma.FILTER_LZMA2, "preset": 1, "dict_size": 1 << 27}]
    data = lzma.compress(GOOD, filters=strong)
    (tmp_path / "in").write_bytes(ar((*HEAD, ("data.tar.xz", data))))
    unpack(tmp_path / "in", {KUBELET: tmp_path / "kubelet"})
    (tmp_path / "kubelet").unlink()
    with pytest.raises(BadPackage, match="cannot be unpacked"):
        unpack(tmp_path / "in", {KUBELET: tmp_path / "kubelet"}, max_memory=1 << 26)


@settings(max_examples=150, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.data())
def test_corrupt_package_is_rejected_or_unpacked_cleanly(
    tmp_path: Path, data: st.DataObject
) -> None:
    """The tar archive is uncompressed, so no xz checksum detects the corruption."""
    raw = bytearray(pax({"comment": "a" * 40}) if data.draw(st.booleans()) else GOOD)
    for _ in range(data.draw(st.integers(1, 6))):
        raw[data.draw(st.integers(0, min(len(raw), 4096) - 1))] = data.draw(st.integers(0, 255))
    (tmp_path / "in").write_bytes(ar((*HEAD, ("data.tar", bytes(raw)))))
    try:
        unpack(tmp_path / "in", {KUBELET: tmp_path / "kubelet"})
    except BadPackage:
        assert not (tmp_path / "kubelet").exists()
    (tmp_path / "kubelet").unlink(missing_ok=True)
    assert [p.name for p in tmp_path.iterdir()] == ["in"]


@pytest.mark.parametrize(
    "path",
    ["../kubelet.deb", "/etc/kubelet.deb", "amd64/../../x.deb", "http://evil/x.deb", "x.deb?y",
     ".x.deb", "a//b.deb", "x", ""],
)  # fmt: skip
def test_index_cannot_refer_to_a_path_outside_the_repository(path: str) -> None:
    row = f"Package: kubelet\nVersion: 1.37.0-1.1\nFilename: {path}\nSHA256: {'a' * 64}\n"
    assert list(packages_of(row)) == []
    assert len(list(packages_of(row.replace(f": {path}\n", ": ./amd64/x_1.deb\n")))) == 1


def test_index_with_huge_fields_or_escape_sequences_is_handled() -> None:
    blanks = f"Package:{' ' * (1 << 20)}x\n"
    rest = f"Filename: x.deb\nSHA256: {'a' * 64}\n"
    for version in ("1" * 5000, "1.37.0-\x1b]0;x\x07", "[red]1[/]", ""):
        assert list(packages_of(f"{blanks}Version: {version}\n{rest}")) == []
    (found,) = packages_of(f"{blanks}Version: 1.37.0-{'9' * 70}\n{rest}")
    assert found.name == "x"


def test_binary_with_the_wrong_version_is_rejected(tmp_path: Path) -> None:
    place, arch = tmp_path / "place", Platform.here().arch
    paths = publish_packages(place, "1.36.0", "1.1", arch)
    for path in paths.values():
        path.rename(path.with_name(path.name.replace("1.36.0", "1.37.0")))
    index(place)
    store = artifact_store(
        ArtifactsConfig(packages=str(place)),
        kubelet="packages",
        environment={"PAWL_CACHE": str(tmp_path / "cache")},
    )
    with pytest.raises(ArtifactError, match=r"is not kubelet 1\.37\.0: .* 1\.36\.0"):
        anyio.run(store.artifacts.fetch, "kubelet", "1.37.0")
    assert anyio.run(store.artifacts.local_versions, "kubelet") == ()


def test_signature_after_the_data_archive_is_ignored(tmp_path: Path) -> None:
    signed = tmp_path / "kubelet.deb"
    signed.write_bytes(ar((*HEAD, ("data.tar", tar({KUBELET: b"code"})), ("_gpgbuilder", b"odd"))))
    unpack(signed, {KUBELET: tmp_path / "kubelet"})
    assert (tmp_path / "kubelet").read_bytes() == b"code"
