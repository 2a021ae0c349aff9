"""Client for etcd's JSON gateway over mTLS.

The gateway encodes 64-bit integers as strings and omits zero values. gRPC would require a C
extension and generated code; the gateway only adds one hop inside the etcd member.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
from typing import Any

import msgspec

from pawl.core.verify.prober.http1 import Http1Connection
from pawl.core.verify.prober.transport import (
    AttemptFailed,
    HttpRequest,
    HttpResponse,
    NotProcessed,
    Tunnel,
)

PREFIX = "/pawl-probe/"
JSON = {"content-type": "application/json"}
DIAL_SECONDS = 2.0
"""Connect timeout before trying the next endpoint, because a powered-off host never responds."""


class GatewayError(AttemptFailed):
    """etcd returned an error. `text` is the gRPC error message."""

    def __init__(self, status: int, text: str) -> None:
        self.status = status
        super().__init__(f"{status}: {text[:120]}")


class Gateway:
    """Client for one etcd endpoint. It reconnects automatically and sends one request at a time."""

    def __init__(
        self, host: str, port: int, context: ssl.SSLContext, tunnel: Tunnel | None = None
    ) -> None:
        self._tunnel = tunnel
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

    def copy(self) -> Gateway:
        """Return a client for the same endpoint that has its own connection."""
        return Gateway(self.host, self.port, self._context, self._tunnel)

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
                return await Http1Connection.open(
                    self.host, self.port, self._context, tunnel=self._tunnel
                )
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
