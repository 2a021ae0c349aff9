"""HTTP transports, which either connect directly or use a tunnel."""

import socket
import ssl
from typing import Protocol

import httpx2


class TransportFactory(Protocol):
    """Creates an HTTP client's transport. `context` verifies the server; `http2` enables HTTP/2."""

    def __call__(
        self, context: ssl.SSLContext, /, *, http2: bool = False
    ) -> httpx2.AsyncBaseTransport | None: ...


KEEPALIVE_SECONDS = 2
"""Idle time before the first TCP keepalive probe, and the interval between probes.

A host that releases a virtual IP address (keepalived, kube-vip) cannot close the connections to
that address, and the new holder resets them only when a packet arrives. Without keepalives, a watch
would never notice, because it sends nothing.
"""
KEEPALIVE_PROBES = 15
"""The number of consecutive unanswered TCP keepalive probes after which a connection is closed."""
POOL_LIMITS = httpx2.Limits(max_connections=100, max_keepalive_connections=40, keepalive_expiry=20)
"""Idle connections stay open for longer than the control loop's polling interval. With the default
of 5 s, each poll would repeat about 20 TLS handshakes."""


def keepalive_transport(
    context: ssl.SSLContext, proxy: httpx2.Proxy | None = None, *, http2: bool = False
) -> httpx2.AsyncHTTPTransport:
    """Return an HTTP transport that uses TCP keepalives to detect dead connections."""
    idle = getattr(socket, "TCP_KEEPIDLE", 0x10)  # macOS names it TCP_KEEPALIVE
    options = [
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        (socket.IPPROTO_TCP, idle, KEEPALIVE_SECONDS),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_SECONDS),
        (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES),
    ]
    return httpx2.AsyncHTTPTransport(
        verify=context,
        trust_env=False,
        proxy=proxy,
        socket_options=options,
        http2=http2,
        limits=POOL_LIMITS,
    )


def default_transport(_: ssl.SSLContext, *, http2: bool = False) -> None:
    """Return the HTTP transport for a direct connection. It is None, which makes the HTTP client
    use its default transport."""
