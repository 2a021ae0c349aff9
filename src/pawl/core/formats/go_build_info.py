"""Extract Go build information from an ELF binary with as few reads as possible.

The format follows Go's debug/buildinfo. Since Go 1.18, the `.go.buildinfo` section contains a
32-byte header (magic, pointer size, flags), followed by the Go version and the module list as
varint-prefixed strings. Go 1.13 to 1.17 store two pointers to Go string headers instead. The module
list has a 16-byte sentinel at each end and consists of `path`, `mod`, `dep` and `=>` (replacement)
lines.

The parser is a generator that yields byte ranges and receives their content. The same code can
therefore read a local file, a file in a container image, or a remote binary over SSH. It reads
about 10 KiB of a 100 MiB binary.
"""

import re
import struct
from collections.abc import Generator
from dataclasses import dataclass, field

from pawl.core.model.facts.fact import Fact

MAGIC = b"\xff Go buildinf:"
MAX_SECTIONS = 512
MAX_SEGMENTS = 64
MAX_HEADER_BYTES = 64
"""The size of a 64-bit ELF section header in bytes. A segment header has 56 bytes."""
MAX_READ_BYTES = 1 << 20
SCAN_BYTES = 64 << 10
_INLINE, _BIG = 2, 1
_LOAD, _WRITABLE = 1, 2

Range = tuple[int, int]
"""The byte range (offset, length) of the binary that the parser needs next. The caller may supply
fewer bytes at the end of the file."""
BuildInfoParser = Generator[Range, bytes, "BuildInfo"]


class NotGo(Exception):
    """The file is not an ELF binary or has no Go build information."""


@dataclass(frozen=True)
class BuildInfo:
    """The Go version, such as "go1.24.2", and the modules that a binary was built with.

    `deps` maps each module path to its version after replacements.
    """

    go: str
    path: str = ""
    main: str = ""
    main_version: str = ""
    deps: dict[str, str] = field(default_factory=dict)

    @property
    def client_go(self) -> str:
        """The version of k8s.io/client-go in the binary, or "" if the binary does not link it.

        For components built in kubernetes/kubernetes, the version is derived from the Kubernetes
        release.
        """
        found = self.deps.get("k8s.io/client-go", "")
        if found in ("", "v0.0.0", "(devel)") and self.main == "k8s.io/kubernetes":
            return re.sub(r"^v1\.", "v0.", self.main_version)
        return "" if found in ("v0.0.0", "(devel)") else found

    @property
    def controller_runtime(self) -> str:
        return self.deps.get("sigs.k8s.io/controller-runtime", "")


def client_go_minor(version: str) -> str:
    """Return the Kubernetes minor version for a client-go version ("1.34" for v0.34.1), or "".

    Since v0.17, the minor numbers are the same. Versions v6 to v12 correspond to Kubernetes 1.9 to
    1.15, according to the matrix in the client-go README. A pseudo-version (v0.0.0-...) identifies
    no release.
    """
    if m := re.match(r"^v0\.([1-9][0-9]{0,3})\.", version):
        return f"1.{m[1]}"
    if (m := re.match(r"^v([0-9]{1,4})\.", version)) and 6 <= int(m[1]) <= 12:
        return f"1.{int(m[1]) + 3}"
    return ""


def read() -> BuildInfoParser:
    """Return a generator that parses the Go build information of one file.

    The caller reads each yielded byte range and sends the bytes back. The ranges come from a pod's
    binary, which is untrusted, so impossible offsets and reads larger than `MAX_READ_BYTES` are
    rejected.
    """
    steps = _read()
    byte_range = next(steps)
    while True:
        offset, length = byte_range
        if offset + length >= 1 << 62 or length > MAX_READ_BYTES:
            raise NotGo("its ELF headers contain an invalid offset or size")
        data = yield byte_range
        try:
            byte_range = steps.send(data)
        except StopIteration as done:
            info: BuildInfo = done.value
            return info


def _read() -> BuildInfoParser:
    head = yield (0, 64)
    if head[:4] != b"\x7fELF":
        raise NotGo("it is not an ELF executable")
    elf = _Elf(head)
    info_offset = yield from _find_build_info(elf)
    if info_offset is None:
        raise NotGo("it has no Go build information (not written in Go, or older than Go 1.13)")
    start = yield (info_offset, 32)
    if len(start) < 32 or not start.startswith(MAGIC):
        raise NotGo("its build information is damaged")
    if start[15] & _INLINE:
        go, body = yield from _inline(info_offset + 32)
    else:
        go, body = yield from _read_by_pointers(elf, start)
    return parse(go, body)


class _Elf:
    """The parsed header of a 32-bit or 64-bit ELF file in either byte order."""

    def __init__(self, head: bytes) -> None:
        if len(head) < 52:
            raise NotGo("it is truncated")
        self.wide = head[4] == 2
        self.order = ">" if head[5] == 2 else "<"
        if self.wide:
            (self.segments_at, self.sections_at) = self.unpack("QQ", head[32:48])
            names = head[54:64]
        else:
            (self.segments_at, self.sections_at) = self.unpack("II", head[28:36])
            names = head[42:52]
        (self.segment_size, self.segments, self.section_size, self.sections, self.names) = (
            self.unpack("HHHHH", names)
        )
        if (
            self.segments > MAX_SEGMENTS
            or max(self.segment_size, self.section_size) > MAX_HEADER_BYTES
        ):
            raise NotGo("its ELF header tables exceed the size limit")

    def unpack(self, form: str, data: bytes) -> tuple[int, ...]:
        try:
            return struct.unpack(self.order + form, data)
        except struct.error as error:
            raise NotGo("it is truncated") from error

    def loads(self, table: bytes) -> list[tuple[int, int, int, int]]:
        """Return the flags, file offset, virtual address and file size of each loadable segment of
        the ELF binary."""
        found = []
        for i in range(self.segments):
            entry = table[i * self.segment_size : (i + 1) * self.segment_size]
            if self.wide:
                kind, flags, offset, address, _, size = self.unpack("IIQQQQ", entry[:40])
            else:
                kind, offset, address, _, size, _, flags = self.unpack("IIIIIII", entry[:28])
            if kind == _LOAD:
                found.append((flags, offset, address, size))
        return found


def _find_build_info(elf: _Elf) -> Generator[Range, bytes, int | None]:
    """Return the file offset of the Go build information in an ELF binary. It is found through the
    section table or, failing that, by scanning the binary's data."""
    if 0 < elf.sections <= MAX_SECTIONS:
        table = yield (elf.sections_at, elf.sections * elf.section_size)
        entries = []
        for i in range(elf.sections):
            entry = table[i * elf.section_size : (i + 1) * elf.section_size]
            if elf.wide:
                name, _, _, _, offset, size = elf.unpack("IIQQQQ", entry[:40])
            else:
                name, _, _, _, offset, size = elf.unpack("IIIIII", entry[:24])
            entries.append((name, offset, size))
        if elf.names < len(entries):
            _, offset, size = entries[elf.names]
            names = yield (offset, min(size, MAX_READ_BYTES))
            for name, offset, size in entries:
                if names[name : name + 14] == b".go.buildinfo\x00" and size >= 16:
                    return offset
    table = yield (elf.segments_at, elf.segments * elf.segment_size)
    for flags, offset, _, size in elf.loads(table):
        if flags & _WRITABLE:
            data = yield (offset, min(size, SCAN_BYTES))
            at = data.find(MAGIC)
            while at >= 0:
                if at % 16 == 0:
                    return offset + at
                at = data.find(MAGIC, at + 1)
    return None


def _inline(at: int) -> Generator[Range, bytes, tuple[str, bytes]]:
    data = yield (at, 4096)
    go, used = yield from _text(data, at)
    data = yield (at + used, 4096)
    body, _ = yield from _text(data, at + used)
    return go.decode("utf-8", "replace"), body


def _text(data: bytes, at: int) -> Generator[Range, bytes, tuple[bytes, int]]:
    """Read a varint-prefixed string at offset `at`; return it and the number of bytes consumed."""
    length = shift = used = 0
    for byte in data[:10]:
        length |= (byte & 0x7F) << shift
        shift, used = shift + 7, used + 1
        if not byte & 0x80:
            break
    if length > MAX_READ_BYTES:
        raise NotGo(f"its build information has an invalid length of {length} bytes")
    content = data[used : used + length]
    if len(content) < length:
        content = yield (at + used, length)
    return content, used + length


def _read_by_pointers(elf: _Elf, start: bytes) -> Generator[Range, bytes, tuple[str, bytes]]:
    """Read Go build information in the format used before Go 1.18, which consists of two virtual
    addresses of (pointer, length) string headers."""
    width = start[14]
    if width not in (4, 8):
        raise NotGo("its build information is damaged")
    order = ">" if start[15] & _BIG else "<"
    form = order + ("Q" if width == 8 else "I")
    table = yield (elf.segments_at, elf.segments * elf.segment_size)
    loads = elf.loads(table)
    found: list[bytes] = []
    for i in (0, 1):
        (header,) = struct.unpack(form, start[16 + i * width : 16 + (i + 1) * width])
        pair = yield (_offset(loads, header), 2 * width)
        if len(pair) < 2 * width:
            raise NotGo("its build information points beyond the file")
        where, length = struct.unpack(order + form[1] * 2, pair)
        text = yield (_offset(loads, where), min(length, MAX_READ_BYTES)) if length else (0, 0)
        found.append(text)
    return found[0].decode("utf-8", "replace"), found[1]


def _offset(loads: list[tuple[int, int, int, int]], address: int) -> int:
    for _, offset, start, size in loads:
        if start <= address < start + size:
            return offset + address - start
    raise NotGo("its build information points to an unmapped address")


def parse(go: str, body: bytes) -> BuildInfo:
    """Parse the module list that is embedded in a Go binary, with or without the sentinel bytes
    that enclose it, and return the build information."""
    if len(body) >= 33 and body[-17:-16] == b"\n":
        body = body[16:-16]
    path = main = main_version = last = ""
    deps: dict[str, str] = {}
    for line in body.decode("utf-8", "replace").splitlines():
        match line.split("\t"):
            case ["path", found, *_]:
                path = found
            case ["mod", found, version, *_]:
                main, main_version, last = found, version, ""
            case ["dep", found, version, *_]:
                deps[found], last = version, found
            case ["=>", _, version, *_] if last:
                deps[last] = version
    return BuildInfo(go=go, path=path, main=main, main_version=main_version, deps=deps)


class Binary(Fact, frozen=True, kw_only=True):
    """The build information of a Go binary.

    `workload` is "Kind namespace/name", or "" for a file that the user specified.
    """

    workload: str
    path: str
    go: str
    main: str = ""
    main_version: str = ""
    client_go: str = ""
    controller_runtime: str = ""
    where: str = ""
