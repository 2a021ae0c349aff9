"""Monitor the availability, leader, database size and hash of each etcd member.

Each member is monitored over a persistent TLS connection, which is checked locally at every poll. A
member that is down is redialed at every poll, and counts as up only after it responds to a status
call. A hung member is detected by the status call (at every fifth poll, with a 2 s timeout) and
counts as down from when that call was sent. A bare TCP connect would be cheaper, but etcd logs a
warning for each one.
"""

import asyncio
import math
import re
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Any

from msgspec.structs import replace

from pawl.core.model.facts import compaction
from pawl.core.model.facts.etcd_flags import DEFAULT_QUOTA
from pawl.core.model.probe_records import (
    HashSeen,
    MemberSeen,
    MemberStatus,
    Note,
    NotMeasured,
)
from pawl.core.verify.prober.etcdclient import (
    PREFIX,
    Gateway,
    b64,
)
from pawl.core.verify.prober.own_failures import is_local_failure
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.throttle import Throttle
from pawl.core.verify.prober.transport import AttemptFailed

MIN_POLLS_PER_SECOND, MAX_POLLS_PER_SECOND = 5.0, 50.0
POLLS_PER_STATUS = 5
FAST_REDIAL_SECONDS, SLOW_POLL_SECONDS = 30.0, 1.0
"""After this downtime, a member is redialed at the longer interval, because the handshakes use CPU
time and the member may never return."""
STATUS_DEADLINE = 2.0
QUOTA_METRIC = re.compile(r"^etcd_server_quota_backend_bytes (\S+)$", re.MULTILINE)


class MemberWatch:
    """Records changes in one etcd member's availability, version, leader and term, and passes its
    quota usage to the throttle. It polls about as often as the write probe writes, `per_second`."""

    def __init__(
        self, host: str, gateway: Gateway, sink: Sink, throttle: Throttle, per_second: float
    ) -> None:
        self._host = host
        self._gateway = gateway
        self._sink = sink
        self._throttle = throttle
        self._interval = 1 / min(max(per_second, MIN_POLLS_PER_SECOND), MAX_POLLS_PER_SECOND)
        self._quota, self._is_quota_current = float(DEFAULT_QUOTA), False
        self._up: bool | None = None
        self._term = self._revision = 0
        self._last: MemberStatus | None = None

    async def run(self) -> None:
        last_poll, failures = 0.0, 0
        while True:
            now = time.monotonic()
            if (
                self._gateway.is_disconnected
                or now - last_poll >= POLLS_PER_STATUS * self._interval
            ):
                if self._up and self._gateway.is_disconnected:
                    self._record_availability(False, time.time(), "connection closed")
                last_poll = now
                await self._poll_status()
                failures = 0 if self._up else failures + 1
            is_recent = failures * self._interval < FAST_REDIAL_SECONDS
            interval = self._interval if is_recent else SLOW_POLL_SECONDS
            await asyncio.sleep(max(0.0, interval - (time.monotonic() - now)))

    async def _poll_status(self) -> None:
        sent = time.time()
        try:
            status = await self._gateway.call("/v3/maintenance/status", {}, STATUS_DEADLINE)
        except (AttemptFailed, TimeoutError) as failure:
            self._gateway.close()
            if is_local_failure(str(failure)):
                self._up = None
                self._sink.write(
                    NotMeasured(at=sent, probe=f"member {self._host}", why=str(failure))
                )
            else:
                self._record_availability(False, sent, str(failure) or "no response within 2 s")
            self._throttle.record_quota_usage(self._host, None)
            return
        header = status.get("header", {})
        self._term, self._revision = int(status.get("raftTerm", 0)), int(header.get("revision", 0))
        self._record_availability(True, time.time(), "")
        seen = MemberStatus(
            at=0.0,
            host=self._host,
            member_id=format_member_id(header.get("member_id")),
            version=str(status.get("version", "")),
            leader_id=format_member_id(status.get("leader")),
            term=self._term,
        )
        if seen != self._last:
            self._last = seen
            self._sink.write(replace(seen, at=round(time.time(), 4)))
        if not self._is_quota_current:
            await self._read_quota()
        self._throttle.record_quota_usage(self._host, int(status.get("dbSize", 0)) / self._quota)

    async def _read_quota(self) -> None:
        """Read the quota from the metrics, because the status includes it only since etcd 3.6."""
        with (
            suppress(AttemptFailed, TimeoutError, ValueError),
            closing(self._gateway.copy()) as own,
        ):
            if found := QUOTA_METRIC.search(await own.metrics(STATUS_DEADLINE)):
                quota = float(found[1]) or DEFAULT_QUOTA
                self._quota = quota if quota > 0 else math.inf  # a negative quota disables it
            self._is_quota_current = True

    def _record_availability(self, up: bool, at: float, why: str) -> None:
        if up != self._up:
            self._up, self._is_quota_current = up, False
            seen = MemberSeen(at=round(at, 4), host=self._host, up=up, why=why)
            self._sink.write(replace(seen, term=self._term, revision=self._revision))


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


def _revision_request() -> dict[str, object]:
    """Return the body of a linearizable read that fetches only the current revision."""
    return {"key": b64(PREFIX), "count_only": True, "limit": "1"}
