"""etcd probes: write unique keys, monitor each member, and verify the writes at the end.

Each member is monitored over a persistent TLS connection, and a closed connection is detected
within 20 ms. A member that is down is redialed every 20 ms (every 500 ms after 30 s) and counts as
up only after it responds to a status call. A hung member is detected by the status call (every 100
ms, with a 2 s timeout) and counts as down from when that call was sent. A bare TCP connect every 20
ms would be cheaper, but etcd logs a warning for each one.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from pawl.core.model.facts import compaction
from pawl.core.report.evidence import (
    EtcdWrite,
    HashSeen,
    MemberSeen,
    MemberStatus,
    Note,
    OrphanedWrites,
    ReadBack,
)
from pawl.core.verify.prober.etcdclient import (
    PREFIX,
    UPGRADE_PREFIX,
    Gateway,
    Writer,
    b64,
    key_of,
    unb64,
    value_of,
)
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.transport import AttemptFailed

POLL_SECONDS = 0.02
MAX_FAST_REDIALS, SLOW_POLL_SECONDS = 1500, 0.5
"""After this many failed polls in a row (at least 30 s), a member is redialed at the longer
interval, because the handshakes use CPU time and the member may never return."""
STATUS_SECONDS = 0.1
STATUS_DEADLINE = 2.0
PAGE_SIZE = 2000
"""Number of keys to read or delete in one etcd request."""
KEY = re.compile(rf"{PREFIX}({UPGRADE_PREFIX}[0-9a-f-]+)/(\d{{1,9}})/(\d{{1,18}})", re.ASCII)


class Writers:
    """The concurrent writers of the etcd probe.

    `acked` stores one byte per write for each writer: 1 if etcd acknowledged the write and must
    still have it at the end. Twelve hours produce about two million writes.
    """

    def __init__(
        self,
        run: str,
        make_gateways: Callable[[], Sequence[Gateway]],
        sink: Sink,
        *,
        count: int,
        per_second: float,
        deadline: float,
    ) -> None:
        self.acked = [bytearray() for _ in range(count)]
        self._sink = sink
        self._writers = [Writer(n, run, make_gateways(), deadline) for n in range(count)]
        self._spacing = count / per_second if per_second else 0.0

    async def run(self) -> None:
        if not self._spacing:
            return
        async with asyncio.TaskGroup() as group:
            for writer in self._writers:
                group.create_task(self._write(writer))

    async def _write(self, writer: Writer) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + self._spacing * writer.number / len(self._writers)
        acked = self.acked[writer.number]
        while True:
            await asyncio.sleep(max(0.0, due - loop.time()))
            due = max(due + self._spacing, loop.time())
            record: EtcdWrite = await writer.write(len(acked))
            self._sink.write(record)
            acked.append(record.ok)


class MemberWatch:
    """Records changes in one etcd member's availability, version, leader and term."""

    def __init__(self, host: str, gateway: Gateway, sink: Sink) -> None:
        self._host = host
        self._gateway = gateway
        self._sink = sink
        self._up: bool | None = None
        self._last: MemberStatus | None = None

    async def run(self) -> None:
        last_poll, failures = 0.0, 0
        while True:
            now = time.monotonic()
            if self._gateway.is_disconnected or now - last_poll >= STATUS_SECONDS:
                if self._up and self._gateway.is_disconnected:
                    self._record_availability(False, time.time(), "connection closed")
                last_poll = now
                await self._poll_status()
                failures = 0 if self._up else failures + 1
            interval = POLL_SECONDS if failures < MAX_FAST_REDIALS else SLOW_POLL_SECONDS
            await asyncio.sleep(max(0.0, interval - (time.monotonic() - now)))

    async def _poll_status(self) -> None:
        sent = time.time()
        try:
            status = await self._gateway.call("/v3/maintenance/status", {}, STATUS_DEADLINE)
        except (AttemptFailed, TimeoutError) as failure:
            self._gateway.close()
            self._record_availability(False, sent, str(failure) or "no response within 2 s")
            return
        self._record_availability(True, time.time(), "")
        header = status.get("header", {})
        seen = MemberStatus(
            at=0.0,
            host=self._host,
            member_id=format_member_id(header.get("member_id")),
            version=str(status.get("version", "")),
            leader_id=format_member_id(status.get("leader")),
            term=int(status.get("raftTerm", 0)),
        )
        if seen != self._last:
            self._last = seen
            self._sink.write(replace(seen, at=round(time.time(), 4)))

    def _record_availability(self, up: bool, at: float, why: str) -> None:
        if up != self._up:
            self._up = up
            self._sink.write(MemberSeen(at=round(at, 4), host=self._host, up=up, why=why))


def format_member_id(number: Any) -> str:
    """Format an etcd member ID in lowercase hex, as etcdctl does. A missing ID becomes "0"."""
    return format(int(number or 0), "x")


async def record_hashes(members: Sequence[Gateway], sink: Sink) -> None:
    """Record every etcd member's HashKV at the same revision.

    Uses the revision that all members have already hashed, or else the lowest current revision.
    Members are queried one at a time, because a member does not write while it hashes its data.
    """
    try:
        hashed = [compaction.hashed_revision(await g.metrics(5.0)) for g in members]
        if not (revision := compaction.common_hashed_revision(hashed)):
            reads = [await g.call("/v3/kv/range", _revision_request(), 5.0) for g in members]
            revision = min((int(read["header"]["revision"]) for read in reads), default=0)
    except (AttemptFailed, TimeoutError, ValueError) as failure:
        text = f"HashKV: not measured, could not determine a common revision ({failure})"
        sink.write(Note(at=time.time(), probe="etcd", text=text))
        return
    for gateway in members:
        found: dict[str, Any] = {}
        error = ""
        try:
            body = {"revision": str(revision)}
            found = await gateway.call("/v3/maintenance/hashkv", body, 10.0)
        except (AttemptFailed, TimeoutError) as failure:
            error = str(failure) or "no response within 10 s"
        sink.write(
            HashSeen(
                at=round(time.time(), 4),
                endpoint=gateway.endpoint,
                member_id=format_member_id(found.get("header", {}).get("member_id")),
                revision=revision,
                compact_revision=int(found.get("compact_revision", 0)),
                hash=int(found.get("hash", 0)),
                error=error,
            )
        )


async def read_back(
    members: Sequence[tuple[str, Gateway]], run: str, acked: Sequence[bytearray], sink: Sink
) -> None:
    """Verify that every etcd member has every acknowledged write, with the correct value."""
    for _, gateway in members:
        for attempt in range(3):
            try:
                record = await _read_back_member(gateway, run, acked)
                break
            except (AttemptFailed, TimeoutError) as failure:
                record = ReadBack(
                    at=time.time(),
                    endpoint=gateway.endpoint,
                    revision=0,
                    acked=sum(map(sum, acked)),
                    lost=0,
                    wrong=0,
                    error=str(failure) or "the request timed out",
                )
                await asyncio.sleep(1.0 + attempt)
        sink.write(record)


async def _read_back_member(gateway: Gateway, run: str, acked: Sequence[bytearray]) -> ReadBack:
    revision = lost = wrong = 0
    first_lost = ""
    for writer, writer_acked in enumerate(acked):
        for first in range(0, len(writer_acked), PAGE_SIZE):
            body = {"key": b64(key_of(run, writer, first))}
            body["range_end"] = b64(key_of(run, writer, first + PAGE_SIZE))
            if revision:
                body["revision"] = str(revision)
            page = await gateway.call("/v3/kv/range", body, 30.0)
            revision = revision or int(page["header"]["revision"])
            stored = {unb64(p["key"]): unb64(p.get("value", "")) for p in page.get("kvs", ())}
            for seq in range(first, min(first + PAGE_SIZE, len(writer_acked))):
                key = key_of(run, writer, seq)
                if writer_acked[seq] and key not in stored:
                    lost += 1
                    first_lost = first_lost or key
                elif writer_acked[seq]:
                    wrong += stored[key] != value_of(run, writer, seq)
    return ReadBack(
        at=round(time.time(), 4),
        endpoint=gateway.endpoint,
        revision=revision,
        acked=sum(map(sum, acked)),
        lost=lost,
        wrong=wrong,
        first_lost=first_lost,
    )


async def collect_orphaned_writes(
    members: Sequence[tuple[str, Gateway]], local_prefix: str, sink: Sink
) -> None:
    """Record and delete the test keys that probers on other machines wrote to etcd during an
    upgrade and left behind.

    A write is recorded only if all members have it. Write sets whose name starts with
    `local_prefix` belong to this machine and are skipped.

    Raises:
        AttemptFailed, TimeoutError: A member did not respond. No keys are deleted in that case.
    """
    common: dict[str, set[tuple[int, int]]] | None = None
    revisions = []
    for _, gateway in members:
        revision, stored = await _read_range(
            gateway, f"{PREFIX}{UPGRADE_PREFIX}", f"{PREFIX}{UPGRADE_PREFIX}~"
        )
        revisions.append(revision)
        found: dict[str, set[tuple[int, int]]] = {}
        for key, value in stored.items():
            if (parsed := KEY.fullmatch(key)) and not parsed[1].startswith(local_prefix):
                run, writer, seq = parsed[1], int(parsed[2]), int(parsed[3])
                sequences = found.setdefault(run, set())
                if value == value_of(run, writer, seq):
                    sequences.add((writer, seq))
        before = found if common is None else common
        common = {r: before.get(r, set()) & found.get(r, set()) for r in before | found}
    for run, numbers in (common or {}).items():
        sink.write(
            OrphanedWrites(
                at=round(time.time(), 4),
                writes=run,
                endpoints=tuple(gateway.endpoint for _, gateway in members),
                revision=min(revisions),
                held=(ranges := _sequence_ranges(numbers)),
            )
        )
        await try_delete_keys(members, run, ranges)


def _sequence_ranges(numbers: Iterable[tuple[int, int]]) -> tuple[tuple[int, int, int], ...]:
    """Compress the (writer, sequence number) pairs that identify the prober's etcd writes into
    contiguous (writer, first, last) ranges."""
    ranges: list[tuple[int, int, int]] = []
    for writer, seq in sorted(numbers):
        if ranges and ranges[-1][::2] == (writer, seq - 1):
            ranges[-1] = (writer, ranges[-1][1], seq)
        else:
            ranges.append((writer, seq, seq))
    return tuple(ranges)


async def _read_range(gateway: Gateway, start: str, end: str) -> tuple[int, dict[str, str]]:
    """Return an etcd member's revision and its keys and values in the range [start, end)."""
    stored: dict[str, str] = {}
    revision = 0
    while True:
        body = {"key": b64(start), "range_end": b64(end), "limit": str(PAGE_SIZE)}
        if revision:
            body["revision"] = str(revision)
        page = await gateway.call("/v3/kv/range", body, 30.0)
        revision = revision or int(page["header"]["revision"])
        pairs = page.get("kvs", [])
        for pair in pairs:
            stored[unb64(pair["key"])] = unb64(pair.get("value", ""))
        if not page.get("more") or not pairs:
            return revision, stored
        start = unb64(pairs[-1]["key"]) + "\0"


async def try_delete_keys(
    members: Sequence[tuple[str, Gateway]],
    run: str,
    sequence_ranges: Iterable[tuple[int, int, int]],
) -> str | None:
    """Delete a prober's etcd keys. Return None on success, or the error message.

    `sequence_ranges` lists (writer, first, last) sequence ranges that cover most of the keys. They
    are deleted page by page, because a large delete blocks etcd. A final prefix delete removes the
    rest.
    """
    ranges = [
        (key_of(run, writer, seq), key_of(run, writer, seq + PAGE_SIZE))
        for writer, first, last in sequence_ranges
        for seq in range(first, last + 1, PAGE_SIZE)
    ]
    ranges.append((f"{PREFIX}{run}/", f"{PREFIX}{run}0"))
    why = None
    for _, gateway in members:
        try:
            while ranges:
                body = {"key": b64(ranges[0][0]), "range_end": b64(ranges[0][1])}
                await gateway.call("/v3/kv/deleterange", body, 30.0)
                del ranges[0]
            return None
        except (AttemptFailed, TimeoutError) as failure:
            why = str(failure) or "no response within 30 s"
    return why


def _revision_request() -> dict[str, object]:
    """Return the body of a linearizable read that fetches only the current revision."""
    return {"key": b64(PREFIX), "count_only": True, "limit": "1"}
