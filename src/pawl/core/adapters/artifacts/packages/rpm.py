"""Extract binaries from an RPM package without rpm, which the workstation may not have.

An .rpm consists of a 96-byte lead, a signature header, a metadata header and a compressed cpio
archive (https://rpm-software-management.github.io/rpm/manual/format_v4.html). As with a .deb, only
the requested files are written, and an ambiguous package is rejected entirely.
"""

from __future__ import annotations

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

_LEAD, _LEAD_BYTES = b"\xed\xab\xee\xdb", 96
_HEADER = b"\x8e\xad\xe8\x01"
_MAX_HEADER = 1 << 24
_COMPRESSOR = 1125
"""The RPM header tag that names the payload's compressor. The default is gzip."""
_KINDS = {"gzip": "gz", "xz": "xz"}
_CPIO = b"070701"
_END = "TRAILER!!!"


def unpack(package: Path, targets: Mapping[str, Path]) -> None:
    """Extract files from an .rpm package. See `extraction.unpack` for the arguments and errors."""
    extraction.unpack(package, targets, _seek_payload, _extract)


def _seek_payload(file: IO[bytes]) -> tuple[str, int]:
    if file.read(_LEAD_BYTES)[:4] != _LEAD:
        raise BadPackage("it is not an RPM package")
    _header(file)
    file.seek(-file.tell() % 8, os.SEEK_CUR)  # only the signature header is padded
    compressor = _header(file).get(_COMPRESSOR, "gzip")
    if compressor not in _KINDS:
        raise BadPackage(
            f"it is compressed with {compressor!r}, but pawl supports only xz and gzip; repack it "
            "on a "
            "system with rpm (rpmrebuild, with %_binary_payload w6.xzdio)"
        )
    start = file.tell()
    end = file.seek(0, os.SEEK_END)
    file.seek(start)
    return _KINDS[compressor], end - start


def _header(file: IO[bytes]) -> dict[int, str]:
    """Read the next RPM header from the file and return its string values by tag."""
    magic, _, entries, size = struct.unpack(">4s4sII", file.read(16))
    if magic != _HEADER or 16 * entries + size > _MAX_HEADER:
        raise BadPackage("its header is damaged")
    index, store = file.read(16 * entries), file.read(size)
    found = {}
    for tag, kind, offset, _ in struct.iter_unpack(">IIII", index):
        if kind == 6:  # a NUL-terminated string
            found[tag] = store[offset:].partition(b"\0")[0].decode(errors="replace")
    return found


def _extract(archive: Readable, targets: Mapping[str, Path]) -> set[str]:
    names = MemberValidator(targets)
    while True:
        header = _read_exactly(archive, 110)
        fields = [int(header[i : i + 8], 16) for i in range(6, 110, 8)]
        if header[:6] != _CPIO:
            raise BadPackage("its archive is damaged")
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
