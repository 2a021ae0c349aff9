"""Extract binaries from a Debian package without dpkg, which the workstation may not have.

A .deb is an `ar` archive of `debian-binary` and the compressed `control.tar` and `data.tar`
(deb(5)). Only the requested files are written, each to the path that the caller specifies. An
ambiguous package is rejected entirely, because dpkg on a host might interpret it differently.
"""

import io
import re
import tarfile
from collections.abc import Mapping
from pathlib import Path
from typing import IO

from pawl.core.adapters.artifacts.packages import extraction
from pawl.core.adapters.artifacts.packages.aptindex import fields_of
from pawl.core.adapters.artifacts.packages.extraction import (
    CHUNK,
    BadPackage,
    MemberValidator,
    Readable,
)
from pawl.core.model.packages import PackageInfo, parse_capabilities

_MAGIC = b"!<arch>\n"
_PARTS = ["debian-binary", "control", "data"]
_HEADER = 60
_MAX_CONTROL = 1 << 22


def unpack(
    package: Path,
    targets: Mapping[str, Path],
    *,
    max_bytes: int = extraction.MAX_UNPACKED,
    max_memory: int = extraction.MAX_MEMORY,
) -> None:
    """Extract files from a .deb package. See `extraction.unpack` for the arguments and errors."""
    extraction.unpack(
        package, targets, _seek_payload, _extract, max_bytes=max_bytes, max_memory=max_memory
    )


def read_info(package: Path) -> PackageInfo:
    """Return the dependencies in the control file of a .deb package, or raise BadPackage."""
    with package.open("rb") as file:
        kind, size = _seek_payload(file, "control")
        archive = extraction.decompress(kind, file.read(min(size, _MAX_CONTROL)), _MAX_CONTROL)
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            member = next(m for m in tar if m.name.removeprefix("./") == "control")
    except (*extraction.CORRUPTION_ERRORS, StopIteration) as error:
        raise BadPackage("it has no valid control file") from error
    control = archive[member.offset_data :][: member.size].decode(errors="replace")
    fields = fields_of(re.sub(r"\( *", " (", control))
    own = f"{fields.get('Package', '')} = {fields.get('Version', '')}"
    return PackageInfo(
        provides=parse_capabilities(f"{own}, {fields.get('Provides', '')}"),
        requires=tuple(filter(None, map(parse_capabilities, fields.get("Depends", "").split(",")))),
    )


def _seek_payload(file: IO[bytes], part: str = "data") -> tuple[str, int]:
    """Seek to a tar archive in a .deb, and return its compression ("xz") and size in bytes."""
    if file.read(len(_MAGIC)) != _MAGIC:
        raise BadPackage("it is not a Debian package")
    members: list[tuple[str, int, int]] = []
    while header := file.read(_HEADER):
        name, size = header[:16].decode("ascii", "replace").strip().rstrip("/"), header[48:58]
        if len(header) != _HEADER or header[58:] != b"`\n" or not size.strip().isdigit():
            raise BadPackage("its archive is damaged")
        if len(members) == len(_PARTS) and name.startswith("_"):
            # dpkg ignores these members, which contain signatures such as _gpgbuilder (deb(5)).
            file.seek(int(size) + int(size) % 2, 1)
            continue
        members.append((name, file.tell(), int(size)))
        if [m[0].partition(".tar")[0] for m in members] != _PARTS[: len(members)]:
            raise BadPackage(f"it contains the unexpected archive member {name!r}")
        file.seek(int(size) + int(size) % 2, 1)
    if len(members) != len(_PARTS):
        raise BadPackage("its archive is truncated")
    name, start, size_of_data = members[_PARTS.index(part)]
    kind = name.removeprefix(f"{part}.tar").removeprefix(".")
    if kind not in extraction.COMPRESSIONS:
        raise BadPackage(
            f"it is compressed with {kind!r}, which pawl does not support; repack it on a "
            "system with dpkg (dpkg-deb -R OLD.deb DIR; dpkg-deb -Zxz -b DIR NEW.deb)"
        )
    file.seek(start)
    return kind, size_of_data


def _extract(data: Readable, targets: Mapping[str, Path]) -> set[str]:
    names = MemberValidator(targets)
    with tarfile.open(fileobj=data, mode="r|") as tar:  # type: ignore[call-overload]
        for member in tar:
            plain = member.isreg() and not member.issparse()
            target = names.admit(member.name, file=plain, directory=member.isdir())
            source = tar.extractfile(member) if target else None
            if source is not None and target is not None:
                with source, target.open("xb") as out:
                    while chunk := source.read(CHUNK):
                        out.write(chunk)
    return names.seen
