"""Read API server audit logs, from hosts over SSH or from local files.

The caller passes search strings that select the relevant records. A remote log is filtered on its
host with `grep -F`, so only matching records are transferred. A local file is searched block by
block. Without search strings, all clients are reported, and each host aggregates its own records.
Memory use depends on the number of clients, not on the number of records.
"""

import asyncio
import gzip
import zlib
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from importlib import resources
from pathlib import Path
from typing import BinaryIO

import msgspec

from pawl.check.scan.auditlog import CallAggregator, first_timestamp_in, matching_lines
from pawl.check.scan.facts import AuditLogFile, ScanFact, ScanNote, UnavailableSource
from pawl.core.adapters.bounded import MAX_LINE_BYTES, LineSplitter
from pawl.core.model.errors import PawlError, Unreachable
lazy from pawl.core.adapters.hosts.connection import Connections

SCRIPT = resources.files("pawl.check.adapters.scan").joinpath("audit.sh").read_text()
BLOCK_BYTES = 4 << 20
MAX_RECORDS = 200_000
"""Maximum number of records to read per file: about 200 MB, which is ample to identify clients."""
HOST_TIMEOUT_SECONDS = 480.0
FILE_TIMEOUT_SECONDS = 120
"""Timeout for reading one audit log file on a host. mawk aggregates 1 GB in about 20 seconds."""
LOG_PATH_FLAG = "--audit-log-path="
UNKNOWN = "?"
IN_CONTAINER = "(container)"


class AuditLog(msgspec.Struct, frozen=True, kw_only=True):
    """The location of an API server's audit log. `path` is "" if audit logging is disabled."""

    host: str
    path: str


def audit_log_from_flags(host: str, flags: Sequence[str], host_path: str | None = None) -> AuditLog:
    """Return the audit log location that an API server's flags configure. "-" means stdout.

    Args:
        flags: The API server's flags, or an empty sequence if they were not found.
        host_path: For a static pod, the log's path on the host, or "" if it is not on a hostPath
            volume.
    """
    if host_path is not None:
        return AuditLog(host=host, path=host_path or IN_CONTAINER)
    if not flags:
        return AuditLog(host=host, path=UNKNOWN)
    paths = [
        f.removeprefix(LOG_PATH_FLAG).strip("\"'") for f in flags if f.startswith(LOG_PATH_FLAG)
    ]
    return AuditLog(host=host, path=paths[-1] if paths else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditLogReader:
    """Reads a cluster's audit logs from local `files` and from `hosts`.

    On hosts, rotated files from the last `days` days are included.
    """

    files: Sequence[Path] = ()
    hosts: Sequence[AuditLog] = ()
    connections: Connections | None = None
    days: float = 7.0

    async def read(self, patterns: Sequence[bytes] = ()) -> AsyncIterator[tuple[ScanFact, ...]]:
        """Yield the API calls whose audit records contain one of the search strings.

        If there are no search strings, all calls are included.
        """
        if not self.files and not self.hosts:
            yield (ScanNote(text="no audit log was read, so API clients cannot be identified"),)
        for path in self.files:
            yield await asyncio.to_thread(read_local_log, path, patterns)
        if self.connections is not None:
            readers = [
                read_remote_log(self.connections, log, patterns, self.days) for log in self.hosts
            ]
            for facts in await asyncio.gather(*readers):
                yield facts


NO_LOGS = AuditLogReader()


async def read_remote_log(
    connections: Connections, log: AuditLog, patterns: Sequence[bytes], days: float
) -> tuple[ScanFact, ...]:
    """Read the API calls in a host's audit log, including rotated files of the last `days` days."""
    where = f"hosts/{log.host}{log.path}"
    if log.path == UNKNOWN:
        why = "cannot locate the audit log: the API server's flags were not found (`layout.unit`)"
        return (UnavailableSource(where=f"hosts/{log.host}", why=why),)
    if not log.path.startswith("/"):
        problem = "writes its audit log to stdout" if log.path else "has no audit log"
        if log.path == IN_CONTAINER:
            problem = "writes its audit log outside any hostPath volume"
        return (
            ScanNote(
                text=f"the API server on {log.host} {problem}, so clients of deprecated APIs "
                "cannot be identified there (set --audit-log-path and an audit policy at level "
                "Metadata)"
            ),
        )
    limits = (int(days) + 1, FILE_TIMEOUT_SECONDS, MAX_RECORDS)
    argv = ["/bin/sh", "-s", "--", log.path, *map(str, limits)]
    for pattern in patterns:
        argv += ["-e", pattern.decode()]
    parser = _OutputParser(log.host)
    try:
        async with connections.process(log.host, argv, timeout=HOST_TIMEOUT_SECONDS) as process:
            process.stdin.write(SCRIPT.encode())
            process.stdin.write_eof()
            lines = LineSplitter(log.host)
            while chunk := await process.stdout.read(BLOCK_BYTES):
                for line in lines.feed(chunk):
                    parser.parse_line(line)
            await process.wait_closed()
    except PawlError as error:
        return (UnavailableSource(where=where, why=str(error)), *parser.facts())
    if not parser.ended:
        parser.missed.append(
            UnavailableSource(where=where, why="reading the audit log was interrupted")
        )
    return parser.facts()


class _OutputParser:
    """Parses the output of audit.sh, the script that reads the API server audit logs on one
    host."""

    def __init__(self, host: str) -> None:
        self.host, self.ended = host, False
        self.missed: list[UnavailableSource] = []
        self._calls = CallAggregator(host)
        self._files: list[AuditLogFile] = []
        self._records = 0

    def parse_line(self, line: bytes) -> None:
        if not line.startswith(b"#"):
            self._records += 1
            self._calls.add(line)
            if self._records == MAX_RECORDS:
                file = self._files[-1].file if self._files else ""
                self.missed.append(
                    UnavailableSource(
                        where=f"hosts/{self.host}{file}",
                        why=(
                            f"the audit log has more than {MAX_RECORDS:,} calls to deprecated "
                            "APIs; the "
                            "rest of the "
                            "file "
                            "was "
                            "skipped"
                        ),
                    )
                )
            return
        marker, _, value = line.partition(b"\t")
        match marker:
            case b"#file":
                self._records = 0
                self._files.append(
                    AuditLogFile(host=self.host, file=value.decode(errors="replace"))
                )
            case b"#first" if self._files:
                file = self._files.pop().file
                self._files.append(
                    AuditLogFile(host=self.host, file=file, first=first_timestamp_in(value))
                )
            case b"#unread":
                file = value.decode(errors="replace")
                self._files = [f for f in self._files if f.file != file]
                why = (
                    f"the audit log is unreadable or took longer than {FILE_TIMEOUT_SECONDS} s to "
                    "read; "
                    "check the path and that it is readable with sudo"
                )
                self.missed.append(UnavailableSource(where=f"hosts/{self.host}{file}", why=why))
            case b"#end":
                self.ended = True

    def facts(self) -> tuple[ScanFact, ...]:
        if self._calls.unparsable:
            self.missed.append(
                UnavailableSource(
                    where=f"hosts/{self.host}",
                    why=f"{self._calls.unparsable} audit records could not be parsed",
                )
            )
        facts = (*self._calls.facts(), *self._files, *self.missed)
        if self._files and not (self.missed or self._records or any(f.first for f in self._files)):
            text = (
                f"the audit log on {self.host} has no JSON records, so clients of deprecated APIs "
                "cannot be identified there (check the audit policy and --audit-log-format)"
            )
            return (*facts, ScanNote(text=text))
        return facts


def read_local_log(path: Path, patterns: Sequence[bytes]) -> tuple[ScanFact, ...]:
    """Read the API calls in a local audit log, which is decompressed if its name ends in .gz.

    The file's path is used as the host name in the results.
    """
    calls = CallAggregator(str(path))
    first_timestamp = ""
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
            for block in read_blocks(file):
                first_timestamp = first_timestamp or first_timestamp_in(block)
                for line in matching_lines(block, patterns):
                    calls.add(line)
    except (OSError, EOFError, zlib.error, Unreachable) as error:
        why = getattr(error, "strerror", None) or str(error)
        return (
            UnavailableSource(where=str(path), why=f"the audit log cannot be read: {why}"),
            *calls.facts(),
        )
    why = (
        ""
        if first_timestamp
        else "the file contains no audit records (expected one JSON object per line)"
    )
    if calls.unparsable:
        why = f"{calls.unparsable} audit records could not be parsed"
    if why:
        return (*calls.facts(), UnavailableSource(where=str(path), why=why))
    return (*calls.facts(), AuditLogFile(host=str(path), file=str(path), first=first_timestamp))


def read_blocks(file: BinaryIO | gzip.GzipFile, size: int = BLOCK_BYTES) -> Iterator[bytes]:
    """Read a file in blocks of about `size` bytes that end on line boundaries.

    Raises:
        Unreachable: A line is longer than `MAX_LINE_BYTES` bytes. The limit is needed because a
            compressed log can expand to any size.
    """
    rest = b""
    while block := file.read(size):
        cut = block.rfind(b"\n") + 1
        if not cut:
            rest += block
            if len(rest) > MAX_LINE_BYTES:
                raise Unreachable(f"a line is longer than {MAX_LINE_BYTES >> 20} MB")
            continue
        yield rest + block[:cut] if rest else block[:cut]
        rest = block[cut:]
    if rest:
        yield rest
