"""Requests to etcd and API servers that go through the SSH connections of their hosts.

Kubernetes' own list of ports opens etcd's to the control planes alone, and most firewalls keep to
it. TLS goes from end to end: whoever answers proves itself by the same name as ever.
"""

from __future__ import annotations

import logging
import ssl

import httpx2

from pawl.adapters.deadlines import CONNECT_SECONDS
from pawl.adapters.hosts.connection import Connections
from pawl.adapters.ways import kept_alive


class Forwarded(httpx2.AsyncBaseTransport):
    """A transport for `httpx2.AsyncClient`. `context` verifies who answers."""

    def __init__(
        self, connections: Connections, context: ssl.SSLContext, *, http2: bool = False
    ) -> None:
        self._connections = connections
        self._direct = kept_alive(context, http2=http2)
        # It warns of each answer that is not read to its end: more of it comes by SSH meanwhile.
        logging.getLogger("asyncio").setLevel(logging.ERROR)

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request to a port of this machine that leads to the host. Raises `Unreachable`."""
        url = request.url
        port = await self._connections.forward(url.host, url.port or 443, 2 * CONNECT_SECONDS)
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
