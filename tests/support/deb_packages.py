"""Builds Debian packages and a repository in the layout of pkgs.k8s.io.

The packages contain the fake binaries from `support.fake_releases`.
"""

import gzip
import hashlib
import io
import lzma
import tarfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from pawl.core.release_data.checksums import ReleaseChecksums
from support.fake_releases import fake_binary

NAMES = ("kubelet", "kubeadm", "kubectl")


def fake_checksums(project: str, version: str, platform: str) -> ReleaseChecksums:
    """Return the checksums that upstream would publish if it released the fake binaries."""
    binaries = {name: hashlib.sha256(fake_binary(name, version)).hexdigest() for name in NAMES}
    return ReleaseChecksums(
        project=project, version=version, platform=platform, binaries=binaries, source="test"
    )


def ar(members: Iterable[tuple[str, bytes]]) -> bytes:
    """Return an `ar` archive."""
    out = b"!<arch>\n"
    for name, data in members:
        out += f"{name:<16}{0:<12}{0:<6}{0:<6}{'100644':<8}{len(data):<10}`\n".encode()
        out += data + b"\n" * (len(data) % 2)
    return out


def tar(files: Mapping[str, bytes]) -> bytes:
    """Return a tar archive of plain files and their directories."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for folder in sorted({str(p) for name in files for p in Path(name).parents}):
            member = tarfile.TarInfo(folder if folder == "." else f"./{folder}")
            member.type, member.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(member)
        for name, data in files.items():
            member = tarfile.TarInfo(f"./{name}")
            member.size, member.mode = len(data), 0o755
            archive.addfile(member, io.BytesIO(data))
    return out.getvalue()


def package(data: bytes, control: str = "") -> bytes:
    """Return a .deb package that contains `data` as its xz-compressed `data.tar`."""
    return ar(
        (
            ("debian-binary", b"2.0\n"),
            ("control.tar.xz", lzma.compress(tar({"control": control.encode()}))),
            ("data.tar.xz", lzma.compress(data)),
        )
    )


def publish_packages(place: Path, version: str, revision: str, arch: str) -> dict[str, Path]:
    """Write a release's packages to the repository's `arch` directory; return their paths by name.

    Call `index` afterward to update the repository metadata.
    """
    folder = place / arch
    folder.mkdir(parents=True, exist_ok=True)
    paths = {}
    for name in NAMES:
        control = f"Package: {name}\nVersion: {version}-{revision}\nArchitecture: {arch}\n"
        files = {f"usr/bin/{name}": fake_binary(name, version)}
        paths[name] = folder / f"{name}_{version}-{revision}_{arch}.deb"
        paths[name].write_bytes(package(tar(files), control))
    return paths


def index(place: Path) -> None:
    """Write the `Packages`, `Packages.gz` and `Release` files for all packages in a repository."""
    rows = []
    for path in sorted(place.glob("*/*.deb")):
        name, version, arch = path.stem.split("_")
        rows.append(
            f"Package: {name}\nVersion: {version}\nArchitecture: {arch}\n"
            f"Filename: ./{path.relative_to(place)}\nSize: {path.stat().st_size}\n"
            f"SHA256: {hashlib.sha256(path.read_bytes()).hexdigest()}\n"
            "Description: a placeholder\n which has a second line\n"
        )
    text = "\n".join(rows).encode()
    (place / "Packages").write_bytes(text)
    (place / "Packages.gz").write_bytes(gzip.compress(text))
    checksums = [
        f" {hashlib.sha256(data).hexdigest()} {len(data)} {name}\n"
        for name in ("Packages", "Packages.gz")
        for data in [(place / name).read_bytes()]
    ]
    md5 = f" {'0' * 32} 1 Packages\n"
    (place / "Release").write_text(f"Origin: a test\nMD5Sum:\n{md5}SHA256:\n{''.join(checksums)}")
