"""Probes that send requests to the Kubernetes API through its load balancer: over new connections,
over a reused connection, and as a watch.

The probes write ConfigMaps in the prober's own namespace, which is deleted at the end. Every write
must appear on the watch. Like an informer, the watch resumes from its last resourceVersion and
relists after a 410. Writes made during that gap are counted as missed events.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import msgspec

from pawl.core.report.evidence import WatchOpened, WatchSeen
from pawl.core.verify.prober.apiclient import AGENT, ApiClient, Pool, RequestOutcome
from pawl.core.verify.prober.pacing import every
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.transport import (
    MAX_RESPONSE_BYTES,
    AttemptFailed,
    HttpRequest,
    HttpResponse,
    ResponseTooLarge,
)

NAMESPACE = "pawl-probe"
CONFIGMAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
MADE_BY = "pawl.dev/made-by"
"""Label that marks a namespace as created by a prober, and therefore safe to delete."""
WATCH_DEADLINE = 10.0
"""Seconds after which a write that has not appeared on the watch counts as a missed event."""
MERGE = {"content-type": "application/merge-patch+json"}
JSON = {"content-type": "application/json"}


class _Meta(msgspec.Struct):
    name: str = ""
    uid: str = ""
    resourceVersion: str = ""
    labels: dict[str, str] = {}


class _Object(msgspec.Struct):
    metadata: _Meta = msgspec.field(default_factory=_Meta)


class _WatchEvent(msgspec.Struct):
    type: str = ""
    object: msgspec.Raw = msgspec.Raw(b"{}")


class _Status(msgspec.Struct):
    code: int = 0
    message: str = ""


_object = msgspec.json.Decoder(_Object)
_event = msgspec.json.Decoder(_WatchEvent)


def config_map(name: str, value: str) -> bytes:
    return msgspec.json.encode(
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name, "labels": {"app": "pawl-probe"}},
            "data": {"value": value},
        }
    )


async def ensure_namespace(client: ApiClient) -> RequestOutcome:
    metadata = {"name": NAMESPACE, "labels": {MADE_BY: "probe"}}
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
    request = HttpRequest("POST", "/api/v1/namespaces", msgspec.json.encode(body), JSON)
    return await client.request("create namespace", request, expect=(201, 409))


async def remove_namespace(client: ApiClient) -> RequestOutcome:
    """Delete the probe namespace if a prober created it; otherwise delete only the probe
    objects."""
    path = f"/api/v1/namespaces/{NAMESPACE}"
    found = await client.request("get namespace", HttpRequest("GET", path), expect=(200, 404))
    if not found.record.ok or found.answer is None or found.answer.status != 200:
        return found
    metadata = _object.decode(found.answer.body).metadata
    if metadata.labels.get(MADE_BY) != "probe":
        request = HttpRequest("DELETE", f"{CONFIGMAPS}?labelSelector=app%3D{NAMESPACE}")
        return await client.request("delete own objects", request, expect=(200,))
    options = msgspec.json.encode({"preconditions": {"uid": metadata.uid}})
    request = HttpRequest("DELETE", path, options, JSON)
    return await client.request("delete namespace", request, expect=(200, 202, 404))


OTHER_PROBER_IDLE_SECONDS = 2.0
"""Seconds without a write from another prober after which that prober is assumed to be gone."""


class WatchTracker:
    """Matches the prober's acknowledged Kubernetes API writes with their watch events, to measure
    watch lag and find missed events.

    Writes are keyed by (name, resourceVersion), with an empty version for a deletion. Object names
    start with `owner`, because other probers may use the same namespace. Times come from the
    monotonic clock, which stops while the workstation is suspended.
    """

    def __init__(self, sink: Sink, owner: str = "") -> None:
        self.owner = owner
        self._last_foreign_write = float("-inf")
        self._sink = sink
        self._pending: dict[tuple[str, str], float] = {}
        self._early_events: dict[tuple[str, str], float] = {}

    def record_write(self, name: str, version: str) -> None:
        """Record a write that the Kubernetes API server acknowledged. Its watch event may arrive
        before the response."""
        now = time.monotonic()
        if self._early_events.pop((name, version), None) is not None:
            self._emit(name, version, now)
        else:
            self._pending[(name, version)] = now

    def record_event(self, name: str, version: str) -> None:
        """Record a watch event and match it with the write that caused it."""
        now = time.monotonic()
        if not name.startswith(self.owner):
            self._last_foreign_write = now
            return
        since = self._pending.pop((name, version), None)
        if since is None:
            self._early_events[(name, version)] = now
        else:
            self._emit(name, version, since)

    def _emit(self, name: str, version: str, since: float, *, missed: bool = False) -> None:
        ago = time.monotonic() - since
        at, lag = time.time() - ago, round(ago * 1000, 2)
        self._sink.write(WatchSeen(at=at, name=name, version=version, lag_ms=lag, missed=missed))

    def is_only_prober(self) -> bool:
        """Return whether no other prober is currently writing to the namespace."""
        return time.monotonic() - self._last_foreign_write > OTHER_PROBER_IDLE_SECONDS

    def sweep(self, timeout_seconds: float = WATCH_DEADLINE) -> None:
        """Record overdue watch events as missed, and drop old events that match no write."""
        now = time.monotonic()
        late = [key for key, since in self._pending.items() if now - since > timeout_seconds]
        for key in late:
            self._emit(*key, self._pending.pop(key), missed=True)
        for key in [k for k, at in self._early_events.items() if now - at > 60]:
            del self._early_events[key]

    async def wait_for_pending(self) -> None:
        """Wait for the outstanding watch events after the last write, and record the rest as
        missed."""
        for _ in range(int(WATCH_DEADLINE / 0.1)):
            if not self._pending:
                return
            await asyncio.sleep(0.1)
        self.sweep(0.0)


LIST = HttpRequest("GET", f"{CONFIGMAPS}?resourceVersion=0")
"""The probe's LIST request, which is served from the watch cache like an informer's. Without a
resourceVersion, API servers from 1.31 check the cache's freshness with etcd at most every 100 ms
(the cacher's progressRequestPeriod). Such a list can take 100 ms or more on an idle cluster, which
would hide a stall. The GET probe is served from etcd."""


@dataclass
class ApiProbe:
    """Sends API requests at a fixed rate: half reads (alternating GET and LIST), half writes.

    Reads are open-loop. Writes come from several writers, each of which creates, patches and
    deletes one object at a time, so a stalled write blocks only its own writer.
    """

    name: str
    client: ApiClient
    sink: Sink
    ledger: WatchTracker
    per_second: float
    writers: int = 5
    read_count: int = 0
    made: Iterator[int] = field(default_factory=itertools.count)
    """A counter that gives each Kubernetes object that the probe creates a unique name."""

    async def run(self) -> None:
        """Send probe requests to the Kubernetes API until canceled."""
        if self.per_second <= 0:
            return
        half = 2 / self.per_second
        async with asyncio.TaskGroup() as group:
            group.create_task(every(half, self._read))
            for i in range(self.writers):
                group.create_task(self._writer(half * self.writers, (i + 0.5) * half))

    async def _read(self) -> None:
        self.read_count += 1
        if self.read_count % 2:
            outcome = await self.client.request("get", HttpRequest("GET", f"{CONFIGMAPS}/kept"))
        else:
            outcome = await self.client.request("list", LIST)
        self.sink.write(outcome.record)

    async def _writer(self, spacing: float, offset: float) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + offset
        for number in self.made:
            name = f"{self.ledger.owner}-{self.name.replace(' ', '-')}-{number}"
            path = f"{CONFIGMAPS}/{name}"
            patch = msgspec.json.encode({"data": {"value": "patched"}})
            steps: list[tuple[str, HttpRequest, tuple[int, ...]]] = [
                ("create", HttpRequest("POST", CONFIGMAPS, config_map(name, "new"), JSON), (201,)),
                ("patch", HttpRequest("PATCH", path, patch, MERGE), (200,)),
                ("delete", HttpRequest("DELETE", path), (200,)),
            ]
            for op, request, expect in steps:
                await asyncio.sleep(max(0.0, due - loop.time()))
                due = max(due + spacing, loop.time())
                outcome = await self.client.request(op, request, expect)
                self.sink.write(outcome.record)
                if not outcome.record.ok or outcome.answer is None:
                    break
                if op == "delete":
                    self.ledger.record_write(name, "")
                else:
                    written = _object.decode(outcome.answer.body)
                    self.ledger.record_write(name, written.metadata.resourceVersion)


MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 0.05, 1.0
"""Backoff before reopening a closed watch. It starts short, to measure how long events were
unavailable, and grows while the watch keeps closing. client-go waits from 0.8 s to 30 s."""


class Watch:
    """Watches the probe ConfigMaps as an informer would, and passes events to the
    `WatchTracker`."""

    def __init__(self, pool: Pool, sink: Sink, ledger: WatchTracker, client: ApiClient) -> None:
        self._pool = pool
        self._sink = sink
        self._ledger = ledger
        self._client = client
        self._version = ""
        self.ready = asyncio.Event()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        how, why, pause = "list", "", MIN_BACKOFF_SECONDS
        while True:
            if not self._version and not await self._list():
                await asyncio.sleep(MAX_BACKOFF_SECONDS)
                continue
            self._sink.write(WatchOpened(at=time.time(), how=how, why=why))
            opened = loop.time()
            try:
                why = await self._follow()
            except AttemptFailed as failure:
                why = str(failure)
            lasted = loop.time() - opened > MAX_BACKOFF_SECONDS
            pause = MIN_BACKOFF_SECONDS if lasted else min(2 * pause, MAX_BACKOFF_SECONDS)
            await asyncio.sleep(pause)
            how = "resume" if self._version else "relist"

    async def sweep(self) -> None:
        while True:
            await asyncio.sleep(1.0)
            self._ledger.sweep()

    async def _list(self) -> bool:
        outcome = await self._client.request(
            "watch list", HttpRequest("GET", f"{CONFIGMAPS}?limit=1")
        )
        if outcome.answer is None or not outcome.record.ok:
            return False
        self._version = _object.decode(outcome.answer.body).metadata.resourceVersion
        return True

    async def _follow(self) -> str:
        """Read a Kubernetes watch stream until it ends, and return why it ended.

        After a 410, the resourceVersion is cleared to force a relist.
        """
        path = (
            f"{CONFIGMAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds=3600"
            f"&resourceVersion={self._version}"
        )
        headers = {"user-agent": AGENT, "accept": "application/json"} | self._pool.access.headers
        connection = await self._pool.get()
        buffer = bytearray()
        async for part in connection.stream(HttpRequest("GET", path, headers=headers)):
            if isinstance(part, HttpResponse):
                if part.status == 410:
                    self._version = ""
                    return "410: the resourceVersion is too old"
                if part.status != 200:
                    return f"status {part.status}"
                self.ready.set()
                continue
            buffer += part
            if len(buffer) > MAX_RESPONSE_BYTES:
                raise ResponseTooLarge(MAX_RESPONSE_BYTES)
            while (end := buffer.find(b"\n")) >= 0:
                line = bytes(buffer[:end])
                del buffer[: end + 1]
                if line and not self._handle_event(line):
                    self._version = ""
                    return "410 within the stream: the resourceVersion is too old"
        return "the server closed the stream"

    def _handle_event(self, line: bytes) -> bool:
        """Process one watch event. Return False if it is a 410 error, which requires a relist."""
        event = _event.decode(line)
        if event.type == "ERROR":
            status = msgspec.json.decode(event.object, type=_Status)
            return status.code != 410
        meta = _object.decode(event.object).metadata
        if meta.resourceVersion:
            self._version = meta.resourceVersion
        if event.type in ("ADDED", "MODIFIED"):
            self._ledger.record_event(meta.name, meta.resourceVersion)
        elif event.type == "DELETED":
            self._ledger.record_event(meta.name, "")
        return True
