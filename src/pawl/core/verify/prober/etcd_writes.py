"""The etcd write probe, which detects lost writes with a constant number of keys.

Each writer overwrites one key. etcd counts the writes to a key in its `version`
(https://etcd.io/docs/v3.6/learning/api/#key-value-pair), so a version below the acknowledged one
shows how many writes were lost. Every write checks the version first, and a read-back checks it on
each member. The keys are attached to leases, so they expire if the prober is killed.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from typing import Any

from pawl.core.model.probe_records import EtcdWrite, Note, OrphanedWrites, ReadBack
from pawl.core.model.settings.probes import MAX_ETCD_KEYS
from pawl.core.verify.prober.etcdclient import PREFIX, Gateway, GatewayError, b64, unb64
from pawl.core.verify.prober.own_failures import is_local_failure
from pawl.core.verify.prober.pacing import every
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.throttle import POLL_SECONDS, Throttle
from pawl.core.verify.prober.transport import AttemptFailed

LEASE_SECONDS = 900
"""The TTL of a key's lease. A writer takes a new lease after a sixth of this time, so a key exists
for at least two thirds of it after a write, even if a delayed write restores the previous lease."""
WRITES_PER_WRITER = 2.0
"""The writes per second for which one writer is started. The default rate needs three, which is one
for each member of a typical cluster."""
RETRY_SECONDS, SLOW_RETRY_SECONDS = 0.05, 0.25
"""Seconds to wait after all endpoints have failed. The longer delay applies after
`LONG_OUTAGE_SECONDS` seconds without a response: each attempt costs about 1 ms of CPU, which adds
up during an outage."""
LONG_OUTAGE_SECONDS = 3.0
READ_SECONDS, READ_ATTEMPTS, MAX_KEYS_READ = 15.0, 3, 1000


class _Stopwatch:
    """Measures elapsed time, even if the workstation is suspended or its clock is set back."""

    def __init__(self) -> None:
        self._wall, self._monotonic = time.time(), time.monotonic()

    @property
    def seconds(self) -> float:
        return max(time.time() - self._wall, time.monotonic() - self._monotonic)


class Writer:
    """An etcd client that overwrites one key and fails over between endpoints.

    Each writer starts at a different endpoint and stays there while it responds. One attempt may
    use the whole deadline: etcd takes 7 s (5 s + 2 election timeouts) to fail a proposal that was
    dropped in a leader change, and a shorter timeout would hide that stall. Retrying is safe,
    because a write that is applied twice only raises the version.

    Attributes:
        version: The key's version after the last acknowledged write.
        lost: The number of acknowledged writes that later writes have found missing.
    """

    def __init__(
        self,
        number: int,
        run: str,
        endpoints: Sequence[Gateway],
        deadline: float,
        lease_seconds: int = LEASE_SECONDS,
    ) -> None:
        self.name, self._number = f"{run}/{number}", number
        self.version = self.lost = self._revision = 0
        self._endpoints = deque(endpoints)
        self._endpoints.rotate(-number)
        self._deadline, self._lease_seconds = deadline, lease_seconds
        self._lease = ""
        self._since_lease = self._since_write = _Stopwatch()

    def use(self, endpoints: Sequence[Gateway]) -> None:
        """Change the endpoints, and keep the connections to those that stay."""
        new = {gateway.endpoint: gateway for gateway in endpoints}
        kept = [gateway for gateway in self._endpoints if new.pop(gateway.endpoint, None)]
        self._endpoints = deque([*kept, *new.values()])

    @property
    def may_have_expired(self) -> bool:
        return self._since_write.seconds > self._lease_seconds * 2 / 3

    def shortfall(self, expected: int, found: int, revision: int) -> int:
        """Return the number of lost writes if the key has the version `found` at `revision`."""
        has_expired = not found and self.may_have_expired and revision > self._revision
        return 0 if has_expired else max(0, expected - found)

    async def write(self) -> EtcdWrite:
        """Write the key, retrying until the deadline, and return the result."""
        started_at, started, lost_before = time.time(), time.monotonic(), self.lost
        rules: list[str] = []
        local_errors: dict[str, str] = {}
        tries, error, gateway = 0, "deadline passed", self._endpoints[0]
        while (left := started + self._deadline - time.monotonic()) > 0:
            gateway = self._endpoints[0]
            tries += 1
            try:
                async with asyncio.timeout(left):
                    while not await self._try_put(gateway):
                        pass
                error = ""
                break
            except TimeoutError:
                error = "no response within the deadline"
            except AttemptFailed as failure:
                error = f"{type(failure).__name__}: {failure}"
                rules.append(f"next-endpoint after {type(failure).__name__}")
                if isinstance(failure, GatewayError) and failure.status == HTTPStatus.NOT_FOUND:
                    self._lease = ""  # a restore has removed it
                if is_local_failure(error):
                    local_errors[gateway.endpoint] = error
            gateway.close()
            self._endpoints.rotate(-1)
            if len(local_errors) == len(self._endpoints):
                break  # Every member rejects the prober, so a retry cannot help.
            if tries % len(self._endpoints) == 0:
                is_long = self._since_write.seconds > LONG_OUTAGE_SECONDS
                await asyncio.sleep(SLOW_RETRY_SECONDS if is_long else RETRY_SECONDS)
        if error:  # The deadline or a stopped member must not hide that the prober was rejected.
            error = next(iter(local_errors.values()), error)
        return EtcdWrite(
            at=round(started_at, 4),
            writer=self._number,
            version=self.version,
            ms=round((time.monotonic() - started) * 1000, 2),
            revision=0 if error else self._revision,
            endpoint=gateway.endpoint,
            tries=tries,
            rules=tuple(rules),
            error=error,
            lost=self.lost - lost_before,
        )

    async def _try_put(self, gateway: Gateway) -> bool:
        """Write the key if it has all acknowledged writes. Otherwise count the loss and return
        False. An unconditional write could hide a loss, if its response did not arrive."""
        sent = _Stopwatch()
        if not self._lease or self._since_lease.seconds > self._lease_seconds / 6:
            grant = {"TTL": self._lease_seconds}
            self._lease = (await gateway.call("/v3/lease/grant", grant, self._deadline))["ID"]
            self._since_lease = sent
        key = {"key": b64(PREFIX + self.name)}
        is_complete = key | {"target": "VERSION", "result": "GREATER", "version": self.version - 1}
        put, get = {"request_put": key | {"lease": self._lease}}, {"request_range": key}
        body = {"compare": [is_complete], "success": [put, get], "failure": [get]}
        response = await gateway.call("/v3/kv/txn", body, self._deadline)
        revision = int(response["header"]["revision"])
        found = _versions(response["responses"][-1]["response_range"]).get(self.name, 0)
        self.lost += self.shortfall(self.version, found, revision)
        self.version = found
        if succeeded := bool(response.get("succeeded")):
            self._revision, self._since_write = revision, sent
        return succeeded


class WriteProbe:
    """Writes to etcd with several writers in turn, so that a stalled write blocks only one."""

    def __init__(
        self,
        run: str,
        make_gateways: Callable[[], Sequence[Gateway]],
        sink: Sink,
        *,
        per_second: float,
        deadline: float,
    ) -> None:
        self._run, self._make_gateways, self._sink = run, make_gateways, sink
        self._per_second = per_second
        count = min(MAX_ETCD_KEYS, math.ceil(per_second / WRITES_PER_WRITER))
        self._writers = [Writer(n, run, make_gateways(), deadline) for n in range(count)]
        self._free = deque(self._writers)

    async def run(self, throttle: Throttle) -> None:
        """Write until canceled. When writes are suspended, verify the keys before they expire."""
        if not self._writers:
            return

        async def write() -> None:
            if throttle.may_write:
                await self.write()

        async with asyncio.TaskGroup() as group:
            group.create_task(every(partial(throttle.interval, self._per_second), write))
            while True:
                was_writing = throttle.may_write
                await asyncio.sleep(POLL_SECONDS)
                if was_writing and not throttle.may_write:
                    await self.read_back()

    def follow_members(self) -> None:
        """Make the writers use the endpoints that `make_gateways` now returns."""
        for writer in self._writers:
            writer.use(self._make_gateways())

    async def write(self) -> None:
        """Send and record one write, unless all writers are waiting for a response."""
        if self._free:
            writer = self._free.popleft()
            try:
                self._sink.write(await writer.write())
            finally:
                self._free.append(writer)

    async def read_back(self) -> None:
        """Record how many acknowledged writes each member lacks, unless the keys have expired."""
        if any(w.version and not w.may_have_expired for w in self._writers):
            await asyncio.gather(*map(self._read_back_from, self._make_gateways()))

    async def _read_back_from(self, gateway: Gateway) -> None:
        expected = {writer: writer.version for writer in self._writers}
        lost, error = sum(writer.lost for writer in self._writers), ""
        for attempt in range(READ_ATTEMPTS):
            await asyncio.sleep(attempt)
            try:
                revision, found = await _read_versions(gateway, f"{PREFIX}{self._run}/")
            except (AttemptFailed, TimeoutError) as failure:
                error = str(failure) or "the request timed out"
                continue
            lost += sum(w.shortfall(v, found.get(w.name, 0), revision) for w, v in expected.items())
            error = ""
            break
        self._sink.write(
            ReadBack(at=time.time(), endpoint=gateway.endpoint, lost=lost, error=error)
        )

    async def record_orphaned_writes(self) -> None:
        """Record the keys of all probers, so that the report can verify those of a killed one."""
        for gateway in self._make_gateways():
            with suppress(AttemptFailed, TimeoutError):
                revision, found = await _read_versions(gateway, PREFIX)
                self._sink.write(
                    OrphanedWrites(
                        at=time.time(), endpoint=gateway.endpoint, revision=revision, versions=found
                    )
                )

    async def delete_keys(self) -> None:
        """Delete this probe's keys through the first member that responds."""
        if not any(writer.version for writer in self._writers):
            return
        prefix = f"{PREFIX}{self._run}/"
        for gateway in self._make_gateways():
            with suppress(AttemptFailed, TimeoutError), closing(gateway):
                await gateway.call("/v3/kv/deleterange", _range(prefix), READ_SECONDS)
                return
        text = f"the keys under {prefix} were not deleted; they expire within {LEASE_SECONDS} s"
        self._sink.write(Note(at=time.time(), probe="etcd", text=text))


def _range(prefix: str) -> dict[str, Any]:
    return {"key": b64(prefix), "range_end": b64(f"{prefix}~")}


def _versions(response: dict[str, Any]) -> dict[str, int]:
    pairs = response.get("kvs", ())
    return {unb64(pair["key"]).removeprefix(PREFIX): int(pair["version"]) for pair in pairs}


async def _read_versions(gateway: Gateway, prefix: str) -> tuple[int, dict[str, int]]:
    """Return a member's revision and the version of each key under `prefix`, by writer name."""
    with closing(gateway):
        body = _range(prefix) | {"limit": MAX_KEYS_READ}
        response = await gateway.call("/v3/kv/range", body, READ_SECONDS)
    return int(response["header"]["revision"]), _versions(response)
