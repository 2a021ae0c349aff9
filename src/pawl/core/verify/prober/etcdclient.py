"""Client for etcd's JSON gateway over mTLS, and a writer that fails over between endpoints.

The gateway encodes 64-bit integers as strings and omits zero values. gRPC would require a C
extension and generated code; the gateway only adds one hop inside the etcd member.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
import time
from collections.abc import Sequence
from typing import Any

import msgspec

from pawl.core.report.evidence import EtcdWrite
from pawl.core.verify.prober.http1 import Http1Connection
from pawl.core.verify.prober.transport import AttemptFailed, HttpRequest, HttpResponse, NotProcessed

PREFIX = "/pawl-probe/"
UPGRADE_PREFIX = "upgrade-"
"""Prefix of the etcd keys written by an upgrade's prober. A machine ID follows it, so a prober on
another machine can verify and delete keys that were left behind."""
JSON = {"content-type": "application/json"}
DIAL_SECONDS = 2.0
"""Connect timeout before trying the next endpoint, because a powered-off host never responds."""
RETRY_SECONDS, SLOW_RETRY_SECONDS = 0.05, 0.25
"""Seconds to wait after all endpoints have failed. The longer delay applies after
`LONG_OUTAGE_SECONDS` seconds without a response: each attempt costs about 1 ms of CPU, which adds
up during an outage."""
LONG_OUTAGE_SECONDS = 3.0


class GatewayError(AttemptFailed):
    """etcd returned an error. `text` is the gRPC error message."""

    def __init__(self, status: int, text: str) -> None:
        self.status = status
        super().__init__(f"{status}: {text[:120]}")


class Gateway:
    """Client for one etcd endpoint. It reconnects automatically and sends one request at a time."""

    def __init__(self, host: str, port: int, context: ssl.SSLContext) -> None:
        self.host = host
        self.port = port
        self._context = context
        self._connection: Http1Connection | None = None

    @property
    def endpoint(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def is_disconnected(self) -> bool:
        """Return whether the connection is missing or was closed by the etcd member."""
        return self._connection is None or self._connection.closed_by_peer

    async def call(self, path: str, body: object, timeout: float) -> dict[str, Any]:
        return _decode(
            await self._send(HttpRequest("POST", path, msgspec.json.encode(body), JSON), timeout)
        )

    async def metrics(self, timeout: float) -> str:
        return (await self._send(HttpRequest("GET", "/metrics"), timeout)).body.decode(
            errors="replace"
        )

    async def _send(self, request: HttpRequest, timeout: float) -> HttpResponse:
        """Send one request. Like Go's client, reconnect if the idle connection was closed."""
        async with asyncio.timeout(timeout):
            connection = self._connection
            if connection is None or not connection.usable:
                self.close()
                connection = self._connection = await self._dial()
            try:
                return await connection.request(request)
            except NotProcessed:
                self.close()
                self._connection = await self._dial()
                return await self._connection.request(request)

    async def _dial(self) -> Http1Connection:
        try:
            async with asyncio.timeout(DIAL_SECONDS):
                return await Http1Connection.open(self.host, self.port, self._context)
        except TimeoutError as error:
            raise NotProcessed("no connection within 2 s") from error

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def _decode(response: HttpResponse) -> dict[str, Any]:
    try:
        document = msgspec.json.decode(response.body or b"{}")
    except msgspec.DecodeError as error:
        raise GatewayError(response.status, "not JSON") from error
    if response.status != 200:
        text = document.get("message") or document.get("error") or "no message"
        raise GatewayError(response.status, str(text))
    assert isinstance(document, dict)
    return document


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def unb64(text: str) -> str:
    return base64.b64decode(text).decode(errors="replace")


def key_of(run: str, writer: int, seq: int) -> str:
    return f"{PREFIX}{run}/{writer}/{seq:08d}"


def value_of(run: str, writer: int, seq: int) -> str:
    return f"{run}.{writer}.{seq}"


class Writer:
    """An etcd client that writes unique keys sequentially and fails over between endpoints.

    Each writer starts at a different endpoint and stays there while it responds. One attempt may
    use the whole deadline: etcd takes 7 s (5 s + 2 election timeouts) to fail a proposal that was
    dropped in a leader change, and a shorter timeout would hide that stall. Retrying a write is
    safe because its key and value are unique.
    """

    def __init__(
        self, number: int, run: str, endpoints: Sequence[Gateway], deadline: float
    ) -> None:
        self.number = number
        self._run = run
        self._endpoints = list(endpoints)
        self._endpoint_index = number % len(self._endpoints)
        self._deadline = deadline
        self._last_success = time.monotonic()

    async def write(self, seq: int) -> EtcdWrite:
        body = {
            "key": b64(key_of(self._run, self.number, seq)),
            "value": b64(value_of(self._run, self.number, seq)),
        }
        started_at, started = time.time(), time.monotonic()
        rules: list[str] = []
        tries, revision, error, endpoint = 0, 0, "", ""
        while (left := started + self._deadline - time.monotonic()) > 0:
            gateway = self._endpoints[self._endpoint_index]
            endpoint = gateway.endpoint
            tries += 1
            try:
                response = await gateway.call("/v3/kv/put", body, left)
                revision, error = int(response["header"]["revision"]), ""
                self._last_success = time.monotonic()
                break
            except TimeoutError:
                error = "no response within the deadline"
            except AttemptFailed as failure:
                error = f"{type(failure).__name__}: {failure}"
                rules.append(f"next-endpoint after {type(failure).__name__}")
            gateway.close()
            self._endpoint_index = (self._endpoint_index + 1) % len(self._endpoints)
            if tries % len(self._endpoints) == 0:
                silent = time.monotonic() - self._last_success
                await asyncio.sleep(
                    RETRY_SECONDS if silent < LONG_OUTAGE_SECONDS else SLOW_RETRY_SECONDS
                )
        if not revision and not error:
            error = "deadline passed"
        return EtcdWrite(
            at=round(started_at, 4),
            writer=self.number,
            seq=seq,
            ms=round((time.monotonic() - started) * 1000, 2),
            revision=revision,
            endpoint=endpoint,
            tries=tries,
            rules=tuple(rules),
            error=error,
        )
