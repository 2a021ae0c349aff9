"""Send HTTP requests to etcd and API servers through SSH tunnels.

The Kubernetes ports reference opens etcd's ports only to control plane nodes, and most firewalls
follow it. TLS remains end to end, and the server's certificate is verified against its usual name.
"""

import asyncio
import ssl
from functools import partial

import httpx2

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.transports import keepalive_transport
from pawl.core.model.errors import Unreachable

Target = tuple[str, int]


class SshTunnelTransport(httpx2.AsyncBaseTransport):
    """An `httpx2.AsyncClient` transport that tunnels over SSH. `context` verifies the server."""

    def __init__(
        self, connections: Connections, context: ssl.SSLContext, *, http2: bool = False
    ) -> None:
        self._tunnels = connections.tunnels
        self._local = keepalive_transport(context, http2=http2)
        self._listeners: dict[Target, asyncio.Server] = {}
        self._lock = asyncio.Lock()
        self._opening: set[asyncio.Task[None]] = set()
        self._errors: dict[Target, Unreachable] = {}
        """Why the last tunnel to a target failed. The HTTP client sees only a closed socket."""

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request through a local port that leads to a tunnel. Raises `Unreachable`."""
        url, timeouts = request.url, self._tunnels.timeouts
        target = url.host, url.port or 443
        # The TLS handshake waits for the tunnel, whose timeouts are more specific.
        seconds = 1.5 * timeouts.read + (0 if self._tunnels.has_path(*target) else timeouts.ssh)
        limits = {**request.extensions.get("timeout", {}), "connect": seconds}
        request = httpx2.Request(
            request.method,
            url.copy_with(host="127.0.0.1", port=await self._local_port(target)),
            headers=request.headers,
            stream=request.stream,
            extensions={"sni_hostname": url.host, **request.extensions, "timeout": limits},
        )
        try:
            return await self._local.handle_async_request(request)
        except httpx2.ConnectTimeout as error:
            raise httpx2.ReadTimeout("") from error
        except httpx2.ConnectError, OSError:
            if (failure := self._errors.get(target)) is None:
                raise
        raise failure

    async def _local_port(self, target: Target) -> int:
        async with self._lock:
            if target not in self._listeners:
                accept = partial(self._accept, target)
                self._listeners[target] = await asyncio.start_server(accept, "127.0.0.1", 0)
        return int(self._listeners[target].sockets[0].getsockname()[1])

    def _accept(
        self, target: Target, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        async def connect() -> None:
            try:
                self._tunnels.join((reader, writer), await self._tunnels.open(*target))
                self._errors.pop(target, None)
            except BaseException as error:
                writer.close()
                if not isinstance(error, Unreachable):
                    raise
                self._errors[target] = error

        task = asyncio.create_task(connect())
        self._opening.add(task)
        task.add_done_callback(self._opening.discard)

    async def aclose(self) -> None:
        for listener in self._listeners.values():
            listener.close()
        for task in self._opening:
            task.cancel()
        await asyncio.gather(*self._opening, return_exceptions=True)
        await self._local.aclose()
