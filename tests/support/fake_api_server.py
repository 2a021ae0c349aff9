"""A fake API server that serves TLS on loopback, responds by path and records its requests."""

import asyncio
import json
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import yaml

from support.pki import Authority

Answer = tuple[int, object]
"""An HTTP status and body. Bytes are sent as is, None never responds, and other values are JSON."""
TCP_REPAIR = 19
"""Socket option from linux/tcp.h. A socket in repair mode closes without sending a packet."""


@dataclass(frozen=True)
class RecordedRequest:
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    address: str
    all_headers: tuple[tuple[str, str], ...] = ()


@dataclass
class FakeApi:
    """A fake API server. `routes` maps each path to a response or a handler; other paths get
    404."""

    routes: dict[str, Answer | Callable[[RecordedRequest], Answer]]
    requests: list[RecordedRequest] = field(default_factory=list)
    port: int = 0
    unanswered: dict[str, asyncio.StreamWriter] = field(default_factory=dict)
    """The most recent connection that is still waiting for a response, by path."""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        address = str(writer.get_extra_info("sockname")[0])
        try:
            while line := await reader.readline():
                target = line.split()[1].decode()
                lines = []
                while header := (await reader.readline()).strip():
                    name, _, value = header.decode().partition(":")
                    lines.append((name.lower(), value.strip()))
                headers = dict(lines)
                await reader.readexactly(int(headers.get("content-length", 0)))
                path, _, query = target.partition("?")
                request = RecordedRequest(
                    path, dict(parse_qsl(query)), headers, address, tuple(lines)
                )
                self.requests.append(request)
                found = self.routes.get(f"{address}{path}") or self.routes.get(path)
                status, body = (
                    found(request)
                    if callable(found)
                    else found or (404, {"kind": "Status", "message": "not found", "code": 404})
                )
                if body is ...:  # an open stream without data
                    writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
                if body is None or body is ...:
                    self.unanswered[path] = writer
                    await reader.read()
                    return
                data = body if isinstance(body, bytes) else json.dumps(body).encode()
                head = f"HTTP/1.1 {status} X\r\nContent-Length: {len(data)}\r\n\r\n"
                writer.write(head.encode() + data)
                await writer.drain()
        except ConnectionError, asyncio.CancelledError:
            pass
        finally:
            writer.close()

    def forget(self, path: str) -> None:
        """Silently drop the connection that is waiting on `path`, as if the IP address had moved.

        Raises:
            PermissionError: The process is not running as root.
        """
        writer = self.unanswered.pop(path)
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        writer.transport.abort()

    def paths(self) -> list[str]:
        return [a.path for a in self.requests]


@asynccontextmanager
async def fake_api(
    directory: Path,
    routes: dict[str, Answer | Callable[[RecordedRequest], Answer]],
    *,
    only_for: str = "",
    user: dict[str, Any] | None = None,
    **of_cluster: str,
) -> AsyncIterator[tuple[FakeApi, Path]]:
    """Serve the fake API on 127.0.0.1 and 127.0.0.2 (same port), and yield it with a kubeconfig.

    `user` and `of_cluster` set the kubeconfig's user and cluster fields. If `only_for` is given,
    the server certificate is valid only for that name.
    """
    authority = Authority(directory)
    crt, key = authority.issue("api", only_for=only_for)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(crt, key)
    api = FakeApi(routes)
    first = await asyncio.start_server(api.serve, "127.0.0.1", 0, ssl=context)
    api.port = first.sockets[0].getsockname()[1]
    second = await asyncio.start_server(api.serve, "127.0.0.2", api.port, ssl=context)
    kubeconfig = directory / "kubeconfig"
    cluster = {
        "server": f"https://127.0.0.1:{api.port}",
        "certificate-authority": str(authority.ca),
        **{name.replace("_", "-"): value for name, value in of_cluster.items()},
    }
    kubeconfig.write_text(
        yaml.safe_dump(
            {
                "current-context": "t",
                "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
                "clusters": [{"name": "t", "cluster": cluster}],
                "users": [{"name": "t", "user": user or {"token": "t"}}],
            }
        )
    )
    try:
        yield api, kubeconfig
    finally:
        for server in (first, second):
            server.close()
