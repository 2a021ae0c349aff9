"""Probes that send requests to the Kubernetes API through its load balancer: over new connections,
over a reused connection, and as a watch.

The probes write ConfigMaps in the prober's own namespace, which is deleted at the end. Every write
must appear on the watch. Like an informer, the watch resumes from its last resourceVersion and
relists after a 410. Writes made during that gap are counted as missed events.
"""

import asyncio
import itertools
import secrets
import time
from collections import deque
from dataclasses import dataclass
from functools import partial

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.core.model.probe_records import NotMeasured, WatchOpened, WatchSeen
from pawl.core.verify.prober.apiclient import ApiClient, Pool, RequestOutcome
from pawl.core.verify.prober.own_failures import Denials, describe_failure, is_rejected_by_admission
from pawl.core.verify.prober.pacing import every
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.throttle import POLL_SECONDS, Throttle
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
RETRY_SECONDS = 1.0
"""Seconds between attempts to prepare a namespace that rejects writes."""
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


def config_map(name: str, value: str) -> bytes:
    return msgspec.json.encode(
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name, "labels": {"app": "pawl-probe"}},
            "data": {"value": value},
        }
    )


class ProbeNamespace:
    """Creates the probe namespace whenever writes start, because another prober can delete it.

    `problem` is the reason why the namespace accepts no writes, or "". The probes then only read.
    """

    def __init__(self, client: ApiClient, throttle: Throttle) -> None:
        self._client, self._throttle = client, throttle
        self._is_prepared = False
        self.problem = ""

    @property
    def may_write(self) -> bool:
        return self._is_prepared and self._throttle.may_write

    async def run(self) -> None:
        while True:
            if not self._throttle.may_write:
                self._is_prepared, self.problem = False, ""
            elif not self._is_prepared:
                await self._prepare()
            await asyncio.sleep(RETRY_SECONDS if self.problem else POLL_SECONDS)

    def suspend(self, problem: str) -> None:
        """Stop the writes until the namespace accepts them again."""
        self._is_prepared, self.problem = False, problem

    async def try_write(self) -> RequestOutcome:
        """Send a dry run of a write."""
        trial = HttpRequest("POST", f"{CONFIGMAPS}?dryRun=All", config_map("trial", ""), JSON)
        return await self._client.request("create", trial, (201, 409))

    async def _prepare(self) -> None:
        """Create the namespace, and check that it accepts writes."""
        metadata = {"name": NAMESPACE, "labels": {MADE_BY: "probe"}}
        body = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
        create = HttpRequest("POST", "/api/v1/namespaces", msgspec.json.encode(body), JSON)
        created = await self._client.request("create namespace", create, (201, 409))
        trial = await self.try_write()
        if trial.record.ok:
            self._is_prepared, self.problem = True, ""
        else:
            cause = created if trial.record.status == 404 and not created.record.ok else trial
            self.suspend(describe_failure(cause.record, cause.answer))


async def remove_namespace(client: ApiClient) -> RequestOutcome:
    """Delete the probe namespace if a prober created it; otherwise delete only the probe
    objects."""
    path = f"/api/v1/namespaces/{NAMESPACE}"
    found = await client.request("get namespace", HttpRequest("GET", path), expect=(200, 404))
    if not found.record.ok or found.answer is None or found.answer.status != 200:
        return found
    metadata = decode_json(found.answer.body, _Object).metadata
    if metadata.labels.get(MADE_BY) != "probe":
        request = HttpRequest("DELETE", f"{CONFIGMAPS}?labelSelector=app%3D{NAMESPACE}")
        return await client.request("delete own objects", request, expect=(200,))
    options = msgspec.json.encode({"preconditions": {"uid": metadata.uid}})
    request = HttpRequest("DELETE", path, options, JSON)
    return await client.request("delete namespace", request, expect=(200, 202, 404))


OTHER_PROBER_IDLE_SECONDS = 5.0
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
        self.is_denied = False
        """Whether the prober's credentials currently do not permit the watch."""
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
            since = self._pending.pop(key)
            if self.is_denied:
                why = "the API server denied the prober's watch"
                self._sink.write(NotMeasured(at=time.time(), probe="watch", why=why))
            else:
                self._emit(*key, since, missed=True)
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
GET = HttpRequest("GET", "/api/v1/namespaces/kube-system")
WRITERS, NAMES_PER_WRITER = 5, 8
"""Names are reused, which limits the number of ConfigMaps that failed requests can leave behind."""


@dataclass
class _Writer:
    """Creates, patches and deletes one ConfigMap after another. `position` counts these steps."""

    prefix: str
    position: int = 0

    @property
    def name(self) -> str:
        return f"{self.prefix}-{self.position // 3 % NAMES_PER_WRITER}"

    def request(self) -> tuple[str, HttpRequest, tuple[int, ...]]:
        """Return the next operation's name, its request and its expected status codes."""
        path = f"{CONFIGMAPS}/{self.name}"
        patch = msgspec.json.encode({"data": {"value": secrets.token_hex(4)}})
        create = HttpRequest("POST", CONFIGMAPS, config_map(self.name, "new"), JSON)
        return (
            ("create", create, (201, 409)),
            ("patch", HttpRequest("PATCH", path, patch, MERGE), (200,)),
            ("delete", HttpRequest("DELETE", path), (200,)),
        )[self.position % 3]

    def abandon_object(self) -> None:
        self.position += 3 - self.position % 3


class ApiProbe:
    """Sends API requests in an open loop: half reads (alternating GET and LIST), half writes.

    Several writers take turns, so a stalled write blocks only its own writer. A read replaces a
    write if all writers are blocked or writes are suspended.
    """

    def __init__(
        self, name: str, client: ApiClient, sink: Sink, ledger: WatchTracker, space: ProbeNamespace
    ) -> None:
        self._client, self._sink, self._ledger, self._namespace = client, sink, ledger, space
        self._probe, self._denials = f"api {name}", Denials()
        self._reads = itertools.cycle((("get", GET), ("list", LIST)))
        self._is_write = itertools.cycle((False, True))
        self._free = deque(_Writer(f"{ledger.owner}-{name}-{n}") for n in range(WRITERS))

    async def run(self, throttle: Throttle, per_second: float) -> None:
        """Send probe requests to the Kubernetes API until canceled."""
        if per_second > 0:
            await every(partial(throttle.interval, per_second), self.send)

    async def send(self) -> None:
        """Send and record the next request."""
        if not self._namespace.may_write:
            for writer in self._free:  # the namespace may be deleted before writes resume
                writer.position -= writer.position % 3
            if next(self._is_write) and self._namespace.problem:
                self._record_skipped_write()
        elif next(self._is_write) and self._free:
            writer = self._free.popleft()
            try:
                return await self._write(writer)
            finally:
                self._free.append(writer)
        return self._record(await self._client.request(*next(self._reads)))

    def _record(self, outcome: RequestOutcome) -> None:
        for record in self._denials.records(outcome.record, outcome.credential):
            self._sink.write(record)

    def _record_skipped_write(self) -> None:
        why = f"the prober cannot write to the namespace {NAMESPACE}: {self._namespace.problem}"
        self._sink.write(NotMeasured(at=time.time(), probe=self._probe, why=why))

    async def _write(self, writer: _Writer) -> None:
        op, request, expect = writer.request()
        outcome = await self._client.request(op, request, expect)
        # A missing object is a lost write, unless it was deleted with its namespace.
        is_missing = outcome.record.status == 404 and not is_rejected_by_admission(outcome.answer)
        cause = await self._namespace.try_write() if is_missing else outcome
        if is_rejected_by_admission(cause.answer):
            self._namespace.suspend(describe_failure(cause.record, cause.answer))
            self._record_skipped_write()
            writer.abandon_object()
            return
        self._record(outcome)
        if not outcome.record.ok or outcome.answer is None:
            writer.abandon_object()
            return
        if op == "delete":
            self._ledger.record_write(writer.name, "")
        elif outcome.answer.status != 409:  # 409: the object is left from an earlier attempt
            written = decode_json(outcome.answer.body, _Object)
            self._ledger.record_write(writer.name, written.metadata.resourceVersion)
        writer.position += 1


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
            except (AttemptFailed, msgspec.DecodeError) as failure:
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
        self._ledger.is_denied = outcome.record.status in (401, 403)
        if outcome.answer is None or not outcome.record.ok:
            return False
        self._version = decode_json(outcome.answer.body, _Object).metadata.resourceVersion
        return True

    async def _follow(self) -> str:
        """Read a Kubernetes watch stream until it ends, and return why it ended.

        After a 410, the resourceVersion is cleared to force a relist.
        """
        path = (
            f"{CONFIGMAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds=3600"
            f"&resourceVersion={self._version}"
        )
        access = self._pool.access
        request = access.authenticate(HttpRequest("GET", path), await access.login.credential())
        connection = await self._pool.get()
        buffer = bytearray()
        async for part in connection.stream(request):
            if isinstance(part, HttpResponse):
                self._ledger.is_denied = part.status in (401, 403)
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
        event = decode_json(line, _WatchEvent)
        if event.type == "ERROR":
            status = decode_json(event.object, _Status)
            return status.code != 410
        meta = decode_json(event.object, _Object).metadata
        if meta.resourceVersion:
            self._version = meta.resourceVersion
        if event.type in ("ADDED", "MODIFIED"):
            self._ledger.record_event(meta.name, meta.resourceVersion)
        elif event.type == "DELETED":
            self._ledger.record_event(meta.name, "")
        return True
