"""Extract binaries from an RPM package without rpm, which the workstation may not have.

An .rpm consists of a 96-byte lead, a signature header, a metadata header and a compressed cpio
archive (https://rpm-software-management.github.io/rpm/manual/format_v4.html). As with a .deb, only
the requested files are written, and an ambiguous package is rejected entirely.
"""

import os
import stat
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import IO

from pawl.core.adapters.artifacts.packages import extraction
from pawl.core.adapters.artifacts.packages.extraction import (
    CHUNK,
    BadPackage,
    MemberValidator,
    Readable,
)
from pawl.core.model.packages import Capability, PackageInfo, parse_capabilities

_LEAD, _LEAD_BYTES = b"\xed\xab\xee\xdb", 96
_HEADER = b"\x8e\xad\xe8\x01"
_MAX_HEADER = 1 << 24
_COMPRESSOR = 1125
"""The RPM header tag that names the payload's compressor. The default is gzip."""
_KINDS = {"gzip": "gz", "xz": "xz", "zstd": "zst", "bzip2": "bz2"}
_PROVIDES, _REQUIRES = (1047, 1112, 1113), (1049, 1048, 1050)
"""The header tags of the parallel lists of names, comparison flags and versions."""
_OPERATORS = {2: "<", 4: ">", 8: "="}
_INT32, _STRING, _STRINGS = 4, 6, 8
_CPIO = b"070701"
_END = "TRAILER!!!"


def unpack(package: Path, targets: Mapping[str, Path]) -> None:
    """Extract files from an .rpm package. See `extraction.unpack` for the arguments and errors."""
    extraction.unpack(package, targets, _seek_payload, _extract)


def read_info(package: Path) -> PackageInfo:
    """Return the dependencies in the header of an .rpm package, or raise BadPackage."""
    try:
        with package.open("rb") as file:
            header = _metadata(file)
        provides, requires = (_capabilities(header, tags) for tags in (_PROVIDES, _REQUIRES))
    except extraction.CORRUPTION_ERRORS as error:
        raise BadPackage("its header is damaged") from error
    return PackageInfo(provides=provides, requires=tuple((c,) for c in requires))


def _capabilities(header: Mapping[int, list[str]], tags: tuple[int, ...]) -> tuple[Capability, ...]:
    found: list[Capability] = []
    for name, flags, version in zip(*(header.get(tag, []) for tag in tags), strict=True):
        if not name.startswith("rpmlib("):  # a feature of rpm itself
            operator = "".join(sign for bit, sign in _OPERATORS.items() if int(flags) & bit)
            found += parse_capabilities(f"{name} {operator} {version}")
    return tuple(found)


def _metadata(file: IO[bytes]) -> dict[int, list[str]]:
    if file.read(_LEAD_BYTES)[:4] != _LEAD:
        raise BadPackage("it is not an RPM package")
    _header(file)
    file.seek(-file.tell() % 8, os.SEEK_CUR)  # only the signature header is padded
    return _header(file)


def _seek_payload(file: IO[bytes]) -> tuple[str, int]:
    compressor = "".join(_metadata(file).get(_COMPRESSOR, ["gzip"]))
    if compressor not in _KINDS:
        raise BadPackage(
            f"it is compressed with {compressor!r}, which pawl does not support; repack it on a "
            "system with rpm (rpmrebuild, with %_binary_payload w6.xzdio)"
        )
    start = file.tell()
    end = file.seek(0, os.SEEK_END)
    file.seek(start)
    return _KINDS[compressor], end - start


def _header(file: IO[bytes]) -> dict[int, list[str]]:
    """Read the next RPM header from the file and return the values that pawl uses, by tag."""
    magic, _, entries, size = struct.unpack(">4s4sII", file.read(16))
    if magic != _HEADER or 16 * entries + size > _MAX_HEADER:
        raise BadPackage("its header is damaged")
    index, store = file.read(16 * entries), file.read(size)
    found = {}
    entries_by_tag = {tag: entry for tag, *entry in struct.iter_unpack(">IIII", index)}
    for tag in entries_by_tag.keys() & {_COMPRESSOR, *_PROVIDES, *_REQUIRES}:
        kind, offset, count = entries_by_tag[tag]
        if kind == _INT32:
            found[tag] = [str(n) for n in struct.unpack_from(f">{count}I", store, offset)]
        elif kind in (_STRING, _STRINGS):
            found[tag] = store[offset:].decode(errors="replace").split("\0", count)[:count]
    return found


def _extract(archive: Readable, targets: Mapping[str, Path]) -> set[str]:
    names = MemberValidator(targets)
    while True:
        header = _read_exactly(archive, 110)
        if header[:6] != _CPIO:
            raise BadPackage("its archive is damaged, or has the unsupported RPM v6 format")
        fields = [int(header[i : i + 8], 16) for i in range(6, 110, 8)]
        mode, size, length = fields[1], fields[6], fields[11]
        member_name = _read_exactly(archive, length + -(110 + length) % 4)[: length - 1].decode()
        if member_name == _END:
            return names.seen
        target = names.admit(member_name, file=stat.S_ISREG(mode), directory=stat.S_ISDIR(mode))
        _copy(archive, size, target)
        _read_exactly(archive, -size % 4)


def _copy(archive: Readable, size: int, to: Path | None) -> None:
    """Copy the next `size` bytes of the archive to a new file, or skip them if `to` is None."""
    out = to.open("xb") if to else None
    try:
        while size:
            data = _read_exactly(archive, min(size, CHUNK))
            size -= len(data)
            if out:
                out.write(data)
    finally:
        if out:
            out.close()


def _read_exactly(archive: Readable, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (more := archive.read(size - len(data))):
            raise EOFError("its archive is truncated")
        data += more
    return data
