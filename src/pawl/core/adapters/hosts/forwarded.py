"""Tunnel HTTP requests to etcd and API servers through the SSH connections to their hosts.

The Kubernetes ports reference opens etcd's ports only to control plane nodes, and most firewalls
follow it. TLS remains end to end, and the server's certificate is verified against its usual name.
"""

from __future__ import annotations

import logging
import ssl

import httpx2

from pawl.core.adapters.bounded import SETUP_SECONDS
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.transports import keepalive_transport


class SshTunnelTransport(httpx2.AsyncBaseTransport):
    """An `httpx2.AsyncClient` transport that tunnels over SSH. `context` verifies the server."""

    def __init__(
        self, connections: Connections, context: ssl.SSLContext, *, http2: bool = False
    ) -> None:
        self._connections = connections
        self._direct = keepalive_transport(context, http2=http2)
        # asyncio logs a warning whenever more data arrives over SSH for a response that was closed
        # early.
        logging.getLogger("asyncio").setLevel(logging.ERROR)

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request through a local port that is forwarded over SSH. Raises `Unreachable`."""
        url = request.url
        port = await self._connections.forward(url.host, url.port or 443, SETUP_SECONDS)
        if port:
            request = httpx2.Request(
                request.method,
                url.copy_with(host="127.0.0.1", port=port),
                headers=request.headers,
                stream=request.stream,
                extensions={"sni_hostname": url.host, **request.extensions},
            )
        return await self._direct.handle_async_request(request)

    async def aclose(self) -> None:
        await self._direct.aclose()
