"""A minimal HTTP server for Prometheus that serves /metrics and /healthz.

Each connection handles a single request.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from urllib.parse import urlsplit

from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4

from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import ConfigError

REQUEST_TIMEOUT_SECONDS = 5.0
MAX_HEADER_BYTES = 8_192
"""Size limit for the request headers. A Prometheus scrape sends a few hundred bytes."""
MAX_CONNECTIONS = 16


class MetricsServer:
    """Serves the metrics endpoint of `pawl check watch`.

    Args:
        listen: The listen address, such as "127.0.0.1:9464". Port 0 selects a free port.
        body: Renders the metrics. It is called for each scrape.
    """

    def __init__(self, listen: str, body: Callable[[], str]) -> None:
        parts = urlsplit(f"//{listen}")
        self._host, self._port = parts.hostname or "127.0.0.1", parts.port or 0
        self._body = body
        self._server: asyncio.Server | None = None
        self._active_requests = 0

    @property
    def address(self) -> str:
        """The address that the server listens on, or "" if the server has not been started."""
        if self._server is None or not self._server.sockets:
            return ""
        host, port = self._server.sockets[0].getsockname()[:2]
        return with_port(host, port)

    async def open(self) -> None:
        """Start listening. Raises ConfigError if the address is not available."""
        try:
            self._server = await asyncio.start_server(
                self._serve, self._host, self._port, limit=MAX_HEADER_BYTES
            )
        except OSError as error:
            address = f"{self._host}:{self._port}"
            raise ConfigError(
                "watch.listen", [f"cannot listen on {address}: {error.strerror or error}"]
            ) from error

    async def aclose(self) -> None:
        if self._server:
            self._server.close()
            await self._server.wait_closed()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if self._active_requests >= MAX_CONNECTIONS:
                return
            self._active_requests += 1
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                    head = await reader.readuntil(b"\r\n\r\n")
                    writer.write(self._handle_request(head))
                    await writer.drain()
            finally:
                self._active_requests -= 1
        except (TimeoutError, OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            pass
        finally:
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    def _handle_request(self, head: bytes) -> bytes:
        method, _, rest = head.partition(b" ")
        path = rest.partition(b" ")[0].partition(b"?")[0]
        if method not in (b"GET", b"HEAD"):
            return _response("405 Method Not Allowed", "only GET is served here\n", head=False)
        match path:
            case b"/metrics":
                status, body, content_type = "200 OK", self._body(), CONTENT_TYPE_PLAIN_0_0_4
            case b"/healthz":
                status, body, content_type = "200 OK", "ok\n", "text/plain"
            case _:
                status, body, content_type = "404 Not Found", "see /metrics\n", "text/plain"
        return _response(status, body, content_type, head=method == b"HEAD")


def _response(status: str, body: str, content_type: str = "text/plain", *, head: bool) -> bytes:
    data = body.encode()
    headers = (
        f"HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {len(data)}\r\n"
        "Connection: close\r\nX-Content-Type-Options: nosniff\r\n\r\n"
    )
    return headers.encode() + (b"" if head else data)
