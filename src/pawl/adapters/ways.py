"""What carries the requests of an HTTP client: its own connections, or those of something else."""

from __future__ import annotations

import socket
import ssl
from typing import Protocol

import httpx2


class Way(Protocol):
    """Creates the transport of a client. `context` verifies the server; `http2` selects HTTP/2."""

    def __call__(
        self, context: ssl.SSLContext, /, *, http2: bool = False
    ) -> httpx2.AsyncBaseTransport | None: ...


QUIET_SECONDS = 2
"""After which the kernel asks whether the other end still knows a connection, and again. A machine
that gives up an address (keepalived, kube-vip) cannot close the connections by it, and the next
holder resets them only when something arrives: a watch, which sends nothing, would stay deaf."""
UNANSWERED = 15
"""Such questions in a row after which the machine is taken for gone."""


def kept_alive(
    context: ssl.SSLContext, proxy: str | None = None, *, http2: bool = False
) -> httpx2.AsyncHTTPTransport:
    """Return a transport whose connections end when the other side has forgotten them."""
    idle = getattr(socket, "TCP_KEEPIDLE", 0x10)  # macOS names it TCP_KEEPALIVE
    options = [
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        (socket.IPPROTO_TCP, idle, QUIET_SECONDS),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, QUIET_SECONDS),
        (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, UNANSWERED),
    ]
    return httpx2.AsyncHTTPTransport(
        verify=context, trust_env=False, proxy=proxy, socket_options=options, http2=http2
    )


def directly(_: ssl.SSLContext, *, http2: bool = False) -> None:
    """Return None: a client connects by itself."""
