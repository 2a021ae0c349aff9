"""A minimal HTTP/1.1 keep-alive connection that uses the httptools (llhttp) parser.

The prober must use little CPU, because it may share a host with the cluster that it measures. h11
and httpx are too slow: in tests on one core, h11's parsing alone took half of the prober's time.
"""

import asyncio
import ssl

import httptools

from pawl.core.model.endpoints import with_port
from pawl.core.verify.prober.transport import (
    MAX_RESPONSE_BYTES,
    AttemptFailed,
    ConnectionLost,
    DialFailed,
    HttpRequest,
    HttpResponse,
    NotProcessed,
    ResponseTooLarge,
    Tunnel,
    connection_target,
)

MAX_DISCARDED_BYTES = 1 << 20
"""The maximum number of body bytes to read when only the HTTP status is needed. The response then
counts as complete."""


class Http1Connection(asyncio.Protocol):
    """An HTTP/1.1 connection for sequential requests. `usable` shows whether it can be reused."""

    def __init__(self, authority: str) -> None:
        self._authority = authority
        self._transport: asyncio.Transport | None = None
        self._parser = httptools.HttpResponseParser(self)
        self._waiting: asyncio.Future[HttpResponse] | None = None
        self._headers: dict[str, str] = {}
        self._body = bytearray()
        self._bytes_received = 0
        self._keep_body = True
        self._status = 0
        """Status of the response being received, or 0 until its headers are complete."""
        self._ended = False
        self._keep_alive = True

    @classmethod
    async def open(
        cls,
        host: str,
        port: int,
        context: ssl.SSLContext | None,
        server_name: str = "",
        tunnel: Tunnel | None = None,
    ) -> Http1Connection:
        loop = asyncio.get_running_loop()
        try:
            _, connection = await loop.create_connection(
                lambda: cls(with_port(host, port)),
                **await connection_target(host, port, tunnel),
                ssl=context,
                server_hostname=(server_name or host) if context else None,
            )
        except (OSError, ssl.SSLError) as error:
            raise DialFailed(describe(error)) from error
        return connection

    @property
    def usable(self) -> bool:
        return not self._ended and self._keep_alive and self._waiting is None

    @property
    def closed_by_peer(self) -> bool:
        return self._ended

    async def request(self, request: HttpRequest) -> HttpResponse:
        """Send a request and return the complete response. Raise `AttemptFailed` if there is
        none."""
        return await self._send(request, keep_body=True)

    async def status(self, request: HttpRequest) -> int:
        """Send a request and return only its status code.

        Returns when the response ends or exceeds `MAX_DISCARDED_BYTES` bytes. The body is
        discarded, because the server is not trusted.
        """
        return (await self._send(request, keep_body=False)).status

    async def _send(self, request: HttpRequest, *, keep_body: bool) -> HttpResponse:
        if self._ended or self._transport is None:
            raise NotProcessed("the idle connection was closed before the request was sent")
        head = [f"{request.method} {request.path} HTTP/1.1", f"host: {self._authority}"]
        head += [f"{name}: {value}" for name, value in request.headers.items()]
        head += [f"content-length: {len(request.body)}", "", ""]
        self._headers, self._body = {}, bytearray()
        self._bytes_received, self._keep_body, self._status = 0, keep_body, 0
        self._waiting = asyncio.get_running_loop().create_future()
        self._transport.write("\r\n".join(head).encode("latin-1") + request.body)
        try:
            return await self._waiting
        except BaseException:
            self.close()
            raise
        finally:
            self._waiting = None

    def close(self) -> None:
        self._ended = True
        if self._transport is not None:
            self._transport.abort()

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(ConnectionLost(f"not HTTP ({type(error).__name__})"))
            self.close()
        self._bytes_received += len(data)
        if self._bytes_received > (
            limit := MAX_RESPONSE_BYTES if self._keep_body else MAX_DISCARDED_BYTES
        ):
            if self._status and not self._keep_body:
                self._complete_response()
            self._fail(ResponseTooLarge(limit))
            self.close()

    def eof_received(self) -> bool:
        self._ended = True
        if self._status and not {"content-length", "transfer-encoding"} & self._headers.keys():
            self._complete_response()  # without a length, the body ends at EOF (RFC 9112, 6.3)
        return False

    def connection_lost(self, exc: BaseException | None) -> None:
        self._ended = True
        self._fail(ConnectionLost(describe(exc) if exc else "connection closed by the server"))

    # httptools

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()

    def on_body(self, body: bytes) -> None:
        if self._keep_body:
            self._body += body

    def on_message_complete(self) -> None:
        if self._status < 200:  # informational; the final response follows (RFC 9110, 15.2)
            self._status, self._headers = 0, {}
            return
        self._keep_alive = self._parser.should_keep_alive()
        self._complete_response()

    def _complete_response(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(HttpResponse(self._status, self._headers, bytes(self._body)))

    def _fail(self, why: AttemptFailed) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_exception(why)


def describe(error: BaseException) -> str:
    """Return a short, stable description of a socket error, so that reports can group errors."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate not accepted: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS: {error.reason or type(error).__name__}"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    if isinstance(error, ConnectionResetError):
        return "connection reset"
    if isinstance(error, BrokenPipeError):
        return "broken pipe"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror.lower()
    return type(error).__name__
