"""HTTP and SOCKS proxies on loopback."""

import asyncio
import contextlib
import ssl
import threading
from collections.abc import AsyncIterator, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import asyncssh


@contextlib.contextmanager
def refusing_proxy() -> Iterator[tuple[str, list[str]]]:
    """Run an HTTP proxy that forwards nothing, and yield its URL and the requested targets."""
    targets: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def refuse(self) -> None:
            targets.append(self.path)
            self.send_error(403)

        do_CONNECT = do_GET = refuse

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", targets
        finally:
            server.shutdown()


@contextlib.asynccontextmanager
async def proxy(tls: ssl.SSLContext | None = None) -> AsyncIterator[tuple[str, list[str]]]:
    """Run an HTTP CONNECT proxy, and yield its URL and the list of requests that it received."""
    requests: list[str] = []

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        requests.append(head.splitlines()[0])
        host, _, port = head.split()[1].rpartition(":")
        upstream = await asyncio.open_connection(host, int(port))
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(relay(reader, upstream[1]), relay(upstream[0], writer))

    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls)
    try:
        yield f"http{'s' if tls else ''}://127.0.0.1:{server.sockets[0].getsockname()[1]}", requests
    finally:
        server.close()


@contextlib.asynccontextmanager
async def socks_proxy() -> AsyncIterator[tuple[str, list[str]]]:
    """Run the equivalent of `ssh -D`, and yield its URL and the list of requested addresses."""
    requests: list[str] = []

    class Server(asyncssh.SSHServer):
        def begin_auth(self, username: str) -> bool:
            return False

        def connection_requested(self, dest_host: str, dest_port: int, *_: object) -> bool:
            requests.append(f"{dest_host}:{dest_port}")
            return True

    keys = [asyncssh.generate_private_key("ssh-ed25519")]
    async with (
        asyncssh.listen("127.0.0.1", 0, server_factory=Server, server_host_keys=keys) as server,
        asyncssh.connect(
            "127.0.0.1", server.get_port(), known_hosts=None, client_keys=None, config=None
        ) as connection,
    ):
        listener = await connection.forward_socks("127.0.0.1", 0)
        yield f"socks5://127.0.0.1:{listener.get_port()}", requests
