"""Request, response and error types shared by the prober's HTTP/1.1 and HTTP/2 clients.

The exceptions distinguish the cases that the retry rules need (see `retries`). A write can be
retried only if the server cannot have processed it.
"""

import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

MAX_RESPONSE_BYTES = 64 << 20
"""Maximum response size. The largest expected response, a list of 500 nodes, is about 15 MB."""

Tunnel = Callable[[str, int], Awaitable[socket.socket]]
"""Returns a socket that is connected to a host and port over SSH, or raises `OSError`."""


async def connection_target(host: str, port: int, tunnel: Tunnel | None) -> dict[str, Any]:
    """Return the arguments that select the peer in asyncio's `create_connection`."""
    return {"sock": await tunnel(host, port)} if tunnel else {"host": host, "port": port}


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A complete HTTP response. Header names are lowercase."""

    status: int
    headers: dict[str, str]
    body: bytes


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """An HTTP request. `path` includes the query string."""

    method: str
    path: str
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    identity: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The authentication and impersonation headers of an API request. Names may repeat."""


class AttemptFailed(Exception):
    """A request attempt got no complete response. The message is short and contains no secrets."""


class DialFailed(AttemptFailed):
    """The connection was refused, the host was unreachable, or the TLS handshake failed."""


class NotProcessed(AttemptFailed):
    """The server did not process the request (GOAWAY, REFUSED_STREAM, or it was never sent)."""


class ConnectionLost(AttemptFailed):
    """The connection closed without a response. The server may have processed the request."""


class StreamReset(AttemptFailed):
    """The server reset the stream with an error. It may have processed the request."""


class ResponseTooLarge(AttemptFailed):
    """The response exceeded the size limit, and the rest of it was not read."""

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(f"the response is larger than {limit_bytes >> 20} MB")
