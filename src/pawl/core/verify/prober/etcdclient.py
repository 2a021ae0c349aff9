"""Client for etcd's JSON gateway over mTLS.

The gateway encodes 64-bit integers as strings and omits zero values. gRPC would require a C
extension and generated code; the gateway only adds one hop inside the etcd member.
"""

import asyncio
import base64
import ssl
from typing import Any

import msgspec

from pawl.core.model.json_input import decode_json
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


class _Header(msgspec.Struct):
    revision: int = 0
    member_id: int = 0


class _Pair(msgspec.Struct):
    key: bytes
    version: int


class _Range(msgspec.Struct):
    kvs: tuple[_Pair, ...] = ()


class _Response(_Range, kw_only=True):
    """The types of the response fields that the probes read (etcd, api/etcdserverpb/rpc.proto)."""

    header: _Header
    responses: tuple[dict[str, _Range], ...] = ()
    raftTerm: int = 0
    leader: int = 0
    dbSize: int = 0
    compact_revision: int = 0
    hash: int = 0


def _decode(response: HttpResponse) -> dict[str, Any]:
    """Return the body of a successful response. Raises `GatewayError` for any other response."""
    try:
        document = decode_json(response.body or b"{}", dict[str, Any])
        if response.status == 200:
            msgspec.convert(document, _Response, strict=False)
            return document
    except msgspec.DecodeError as error:
        raise GatewayError(response.status, f"malformed response: {error}") from error
    text = document.get("message") or document.get("error") or "no message"
    raise GatewayError(response.status, str(text))


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def unb64(text: str) -> str:
    return base64.b64decode(text).decode(errors="replace")
