"""Audit logs: on the hosts over SSH, or as local files that somebody has fetched.

Who reads says which strings make a record matter. On a host the bytes are looked at where they lie
(`grep -F`), and only such records travel; a local file is searched block by block. Who names no
strings learns of every client: a host then counts its records itself. Memory depends on the number
of clients, not of records.
"""

from __future__ import annotations

import asyncio
import gzip
import zlib
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from importlib import resources
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import msgspec

from pawl.adapters.bounded import LONGEST, Lines
from pawl.compat.scan.auditlog import Calls, matching, time_of
from pawl.compat.scan.facts import Audited, Missed, Note, ScanFact
from pawl.model.errors import PawlError, Unreachable

if TYPE_CHECKING:
    from pawl.adapters.hosts.connection import Connections

SCRIPT = resources.files("pawl.compat.adapters.scan").joinpath("audit.sh").read_text()
BLOCK = 4 << 20
MOST = 200_000
"""Records of one file that are read: about 200 MB, far more than any list of clients needs."""
SECONDS = 480.0
FILE_SECONDS = 120
"""How long one file may take on a host; to count the clients in 1 GB takes mawk some 20 s."""
FLAG = "--audit-log-path="
UNKNOWN = "?"
IN_CONTAINER = "(container)"


class AuditLog(msgspec.Struct, frozen=True, kw_only=True):
    """Where an API server writes its audit log: a path on `host`, "" for nowhere."""

    host: str
    path: str


def of_flags(host: str, flags: Sequence[str], host_path: str | None = None) -> AuditLog:
    """Return the audit log that an API server's flags name. "-" is its standard output.

    Args:
        flags: The API server's flags; empty if they were not found.
        host_path: For a static pod, the log's path on the host, or "" if it has none.
    """
    if host_path is not None:
        return AuditLog(host=host, path=host_path or IN_CONTAINER)
    if not flags:
        return AuditLog(host=host, path=UNKNOWN)
    paths = [f.removeprefix(FLAG).strip("\"'") for f in flags if f.startswith(FLAG)]
    return AuditLog(host=host, path=paths[-1] if paths else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class Logs:
    """All audit logs of a cluster: `files` that were fetched, and those that lie on `hosts`, with
    rotated files of the last `days`."""

    files: Sequence[Path] = ()
    hosts: Sequence[AuditLog] = ()
    connections: Connections | None = None
    days: float = 7.0

    async def read(self, wanted: Sequence[bytes] = ()) -> AsyncIterator[tuple[ScanFact, ...]]:
        """Yield the calls whose records hold a string of `wanted`, without strings all of them."""
        if not self.files and not self.hosts:
            yield (Note(text="no audit log was looked at: clients cannot be named"),)
        for path in self.files:
            yield await asyncio.to_thread(local, path, wanted)
        if self.connections is not None:
            read = [remote(self.connections, log, wanted, self.days) for log in self.hosts]
            for facts in await asyncio.gather(*read):
                yield facts


NO_LOGS = Logs()


async def remote(
    connections: Connections, log: AuditLog, wanted: Sequence[bytes], days: float
) -> tuple[ScanFact, ...]:
    """Read the calls in a host's audit log, with rotated files of the last `days`."""
    where = f"hosts/{log.host}{log.path}"
    if log.path == UNKNOWN:
        why = "the API server's flags were not found (`layout.flags`), so neither was its audit log"
        return (Missed(where=f"hosts/{log.host}", why=why),)
    if not log.path.startswith("/"):
        how = "writes its audit log to its output" if log.path else "has no audit log"
        if log.path == IN_CONTAINER:
            how = "writes its audit log outside any hostPath volume"
        return (
            Note(
                text=f"the API server on {log.host} {how}: who calls deprecated APIs there can "
                "only be counted, not named (--audit-log-path and a policy at level Metadata)"
            ),
        )
    limits = (int(days) + 1, FILE_SECONDS, MOST)
    argv = ["/bin/sh", "-s", "--", log.path, *map(str, limits)]
    for needle in wanted:
        argv += ["-e", needle.decode()]
    reading = _Reading(log.host)
    try:
        async with connections.process(log.host, argv, timeout=SECONDS) as process:
            process.stdin.write(SCRIPT.encode())
            process.stdin.write_eof()
            lines = Lines(log.host)
            while chunk := await process.stdout.read(BLOCK):
                for line in lines.of(chunk):
                    reading.line(line)
            await process.wait_closed()
    except PawlError as error:
        return (Missed(where=where, why=str(error)), *reading.facts())
    if not reading.ended:
        reading.missed.append(Missed(where=where, why="the reading of it broke off"))
    return reading.facts()


class _Reading:
    """The lines that audit.sh prints."""

    def __init__(self, host: str) -> None:
        self.host, self.ended = host, False
        self.missed: list[Missed] = []
        self._calls = Calls(host)
        self._files: list[Audited] = []
        self._records = 0

    def line(self, line: bytes) -> None:
        if not line.startswith(b"#"):
            self._records += 1
            self._calls.add(line)
            if self._records == MOST:
                file = self._files[-1].file if self._files else ""
                self.missed.append(
                    Missed(
                        where=f"hosts/{self.host}{file}",
                        why=f"it holds more than {MOST:,} calls of deprecated APIs; the rest of "
                        "the file was not read",
                    )
                )
            return
        mark, _, value = line.partition(b"\t")
        match mark:
            case b"#file":
                self._records = 0
                self._files.append(Audited(host=self.host, file=value.decode(errors="replace")))
            case b"#first" if self._files:
                file = self._files.pop().file
                self._files.append(Audited(host=self.host, file=file, first=time_of(value)))
            case b"#unread":
                file = value.decode(errors="replace")
                self._files = [f for f in self._files if f.file != file]
                why = (
                    f"the audit log cannot be read there, or not in {FILE_SECONDS} s: is it the "
                    "right path, may sudo read it?"
                )
                self.missed.append(Missed(where=f"hosts/{self.host}{file}", why=why))
            case b"#end":
                self.ended = True

    def facts(self) -> tuple[ScanFact, ...]:
        if self._calls.unparsable:
            self.missed.append(
                Missed(
                    where=f"hosts/{self.host}",
                    why=f"{self._calls.unparsable} audit records could not be parsed",
                )
            )
        return (*self._calls.facts(), *self._files, *self.missed)


def local(path: Path, wanted: Sequence[bytes]) -> tuple[ScanFact, ...]:
    """Read the calls in a local audit log (gzip by its name); the file's name is the host."""
    calls = Calls(str(path))
    first = ""
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
            for block in blocks(file):
                first = first or time_of(block)
                for line in matching(block, wanted):
                    calls.add(line)
    except (OSError, EOFError, zlib.error, Unreachable) as error:
        why = getattr(error, "strerror", None) or str(error)
        return (Missed(where=str(path), why=f"the audit log cannot be read: {why}"), *calls.facts())
    why = "" if first else "it holds no audit records (JSON, one on a line)"
    if calls.unparsable:
        why = f"{calls.unparsable} audit records could not be parsed"
    if why:
        return (*calls.facts(), Missed(where=str(path), why=why))
    return (*calls.facts(), Audited(host=str(path), file=str(path), first=first))


def blocks(file: BinaryIO | gzip.GzipFile, size: int = BLOCK) -> Iterator[bytes]:
    """Yield blocks of whole lines; a line longer than a block makes a longer one. Raises
    Unreachable for one of more than `LONGEST` bytes: a packed log may unpack to anything."""
    rest = b""
    while block := file.read(size):
        cut = block.rfind(b"\n") + 1
        if not cut:
            rest += block
            if len(rest) > LONGEST:
                raise Unreachable(f"it has a line of over {LONGEST >> 20} MB")
            continue
        yield rest + block[:cut] if rest else block[:cut]
        rest = block[cut:]
    if rest:
        yield rest
