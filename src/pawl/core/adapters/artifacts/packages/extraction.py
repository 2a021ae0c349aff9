"""Extract files from Debian and RPM packages safely, with limits on size and memory.

Each package format provides one function that locates its compressed payload (`SeekPayload`) and
another that extracts the requested files (`Extract`).
"""

import bz2
import gzip
import io
import lzma
import struct
import tarfile
import zlib
from collections.abc import Callable, Mapping
from compression import zstd
from pathlib import Path, PurePosixPath
from typing import IO, Protocol, cast

MAX_UNPACKED = 1 << 29
"""The maximum total size in bytes of a package's files. The kubelet package has 60 to 130 MB."""
MAX_MEMBERS = 10_000
"""The maximum number of files and directories in a package. The kubelet package has about 12."""
MAX_MEMORY = 1 << 28
"""The memory limit in bytes for decompression. The highest xz preset needs 65 MB."""
COMPRESSIONS = ("gz", "xz", "zst", "bz2", "")
"""The file name extensions of the supported compression formats."""
CHUNK = 1 << 20
CORRUPTION_ERRORS = (
    *(tarfile.TarError, lzma.LZMAError, zlib.error, gzip.BadGzipFile, EOFError),
    zstd.ZstdError,
    *(ValueError, RecursionError, struct.error),  # from invalid or truncated headers
)


class BadPackage(Exception):
    """A package is invalid or unsafe. The message is a clause without a final period."""


class Readable(Protocol):
    def read(self, size: int, /) -> bytes: ...


SeekPayload = Callable[[IO[bytes]], tuple[str, int]]
"""A function that seeks to a package's payload and returns its compression and size in bytes."""
Extract = Callable[[Readable, Mapping[str, Path]], set[str]]
"""A function that extracts the requested files and returns the names of all archive members."""


def unpack(
    package: Path,
    targets: Mapping[str, Path],
    find: SeekPayload,
    extract: Extract,
    *,
    max_bytes: int = MAX_UNPACKED,
    max_memory: int = MAX_MEMORY,
) -> None:
    """Extract the requested files from a package.

    Args:
        targets: The destination of each file, by its path in the package ("usr/bin/kubelet").
        max_bytes: The maximum decompressed size in bytes.
        max_memory: The memory limit in bytes for decompression.

    Raises:
        BadPackage: The package is invalid or unsafe. No extracted files are left behind.
    """
    try:
        with package.open("rb") as file:
            kind, size = find(file)
            plain = _LimitedReader(
                _decompressor(kind, _FileSlice(file, size), max_memory), max_bytes
            )
            found = extract(plain, targets)
            while plain.read(CHUNK):
                pass  # read to the end, where the checksum is verified
        if missing := sorted(targets.keys() - found):
            raise BadPackage(f"it does not contain {', '.join(missing)}")
    except CORRUPTION_ERRORS as error:
        _remove(targets)
        raise BadPackage(f"it cannot be unpacked ({error})") from error
    except BaseException:
        _remove(targets)
        raise


def decompress(kind: str, data: bytes, max_bytes: int) -> bytes:
    """Decompress data in one of the `COMPRESSIONS` to at most `max_bytes`, or raise BadPackage."""
    source = _decompressor(kind, _FileSlice(io.BytesIO(data), len(data)), MAX_MEMORY)
    plain = _LimitedReader(source, max_bytes)
    try:
        return b"".join(iter(lambda: plain.read(CHUNK), b""))
    except (*CORRUPTION_ERRORS, OSError) as error:
        raise BadPackage(f"it cannot be unpacked ({error})") from error


def _remove(targets: Mapping[str, Path]) -> None:
    for path in targets.values():
        path.unlink(missing_ok=True)


class MemberValidator:
    """Tracks the file names in a package archive, and rejects unsafe or ambiguous entries."""

    def __init__(self, targets: Mapping[str, Path]) -> None:
        self.seen: set[str] = set()
        self._targets = targets
        self._parents = {str(parent) for path in targets for parent in PurePosixPath(path).parents}

    def admit(self, member_name: str, *, file: bool, directory: bool) -> Path | None:
        """Validate an archive member and return its destination, or None if it was not
        requested."""
        path = PurePosixPath(member_name)
        name, shown = str(path), repr(member_name[:80])
        if path.is_absolute() or ".." in path.parts:
            raise BadPackage(f"it contains a path outside the package root: {shown}")
        if name in self.seen:
            raise BadPackage(f"it contains {shown} twice")
        if (name in self._targets and not file) or (name in self._parents and not directory):
            raise BadPackage(f"its member {shown} is a link or has an unexpected file type")
        self.seen.add(name)
        if len(self.seen) > MAX_MEMBERS:
            raise BadPackage(f"it contains more than {MAX_MEMBERS} files")
        return self._targets.get(name)


class _FileSlice:
    """A reader that is limited to the next `size` bytes of a file."""

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file, self._left = file, size

    def read(self, size: int = -1, /) -> bytes:
        data = self._file.read(self._left if size < 0 else min(size, self._left))
        self._left -= len(data)
        return data


class _LimitedReader:
    """A reader that raises BadPackage when its source returns more bytes than the limit."""

    def __init__(self, source: Readable, max_bytes: int) -> None:
        self._source, self._left, self._max_bytes = source, max_bytes, max_bytes

    def read(self, size: int, /) -> bytes:
        data = self._source.read(size)
        self._left -= len(data)
        if self._left < 0:
            raise BadPackage(f"it unpacks to more than {self._max_bytes >> 20} MiB")
        return data


class _Xz:
    """An xz reader with a memory limit. `lzma.LZMAFile` allocates whatever the header requests."""

    def __init__(self, source: _FileSlice, max_memory: int) -> None:
        self._source = source
        self._unpacker = lzma.LZMADecompressor(lzma.FORMAT_XZ, memlimit=max_memory)

    def read(self, size: int, /) -> bytes:
        while not self._unpacker.eof:
            packed = self._source.read(CHUNK) if self._unpacker.needs_input else b""
            if self._unpacker.needs_input and not packed:
                raise EOFError("the xz stream is truncated")
            if data := self._unpacker.decompress(packed, size):
                return data
        if self._unpacker.unused_data or self._source.read(1):
            raise EOFError("unexpected data follows the xz stream")
        return b""


def _decompressor(kind: str, source: _FileSlice, max_memory: int) -> Readable:
    if kind == "xz":
        return _Xz(source, max_memory)
    file = cast("IO[bytes]", source)
    if kind == "zst":
        window_log = max_memory.bit_length() - 1
        return zstd.ZstdFile(file, options={zstd.DecompressionParameter.window_log_max: window_log})
    if kind == "bz2":
        return bz2.BZ2File(file)
    return gzip.GzipFile(fileobj=file, mode="rb") if kind else source
