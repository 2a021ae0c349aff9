"""An endless response cannot exhaust the runner's memory."""

import asyncio
import contextlib
import gzip
from collections.abc import AsyncIterator
from typing import Any

import httpx2
import pytest

from pawl.check.adapters.scan.audit import AuditLog, read_blocks, read_remote_log
from pawl.check.scan.facts import UnavailableSource
from pawl.core.adapters.bounded import LineSplitter, request_bounded
from pawl.core.adapters.prometheus.http import Http
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.probes import ServiceProbe
from pawl.core.verify.prober.http1 import Http1Connection
from pawl.core.verify.prober.services import NodeList, ServiceProber
from pawl.core.verify.prober.transport import AttemptFailed, HttpRequest

MB = 1 << 20
ENDLESS = 320 * MB
"""The servers stop after this many bytes, so that a failing test still ends."""
BODY = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"


@contextlib.asynccontextmanager
async def endless_server(head: bytes, piece: bytes) -> AsyncIterator[tuple[int, list[int]]]:
    """Serve endless responses, and yield the port and the bytes sent on each connection."""
    sent: list[int] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        me = len(sent)
        sent.append(0)
        with contextlib.suppress(OSError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(head)
            while sent[me] < ENDLESS:
                writer.write(piece)
                sent[me] += len(piece)
                await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield server.sockets[0].getsockname()[1], sent


CHUNK = b"10000\r\n" + bytes(0x10000) + b"\r\n"
HEADER = b"x-more: " + b"a" * 0x10000 + b"\r\n"


@pytest.mark.parametrize(
    ("head", "piece", "status"),
    [(BODY, CHUNK, 200), (b"HTTP/1.1 200 OK\r\n", HEADER, 0)],
    ids=["body", "headers"],
)
def test_service_probe_limits_the_response_size(head: bytes, piece: bytes, status: int) -> None:
    records: list[Any] = []

    class Sink:
        write = staticmethod(records.append)

    async def run() -> int:
        async with endless_server(head, piece) as (port, sent):
            probe = ServiceProbe(name="shop", urls=(f"http://127.0.0.1:{port}/",))
            nodes: Any = NodeList(None)  # type: ignore[arg-type]
            sink: Any = Sink()
            sender = ServiceProber(probe, nodes, sink, per_second=10.0, deadline=20.0)
            running = asyncio.create_task(sender.run())
            while not records:
                await asyncio.sleep(0.01)
            running.cancel()
            return sent[0]

    assert asyncio.run(run()) < 32 * MB  # Includes the socket buffers.
    assert records[0].status == status, records[0]


def test_etcd_probe_limits_the_response_size() -> None:
    async def run() -> None:
        async with endless_server(BODY, CHUNK) as (port, _):
            connection = await Http1Connection.open("127.0.0.1", port, None)
            await connection.request(HttpRequest("GET", "/metrics"))

    with pytest.raises(AttemptFailed, match="64 MB"):
        asyncio.run(run())


def test_bounded_request_limits_the_response_size() -> None:
    async def run() -> None:
        async with endless_server(BODY, CHUNK) as (port, _), httpx2.AsyncClient() as client:
            await request_bounded(client, "GET", f"http://127.0.0.1:{port}/", 30.0, max_bytes=MB)

    with pytest.raises(Unreachable, match="is too large"):
        asyncio.run(run())


def test_metrics_client_limits_the_response_size() -> None:
    async def run() -> None:
        async with endless_server(BODY, CHUNK) as (port, _):
            config = MetricsConfig(url=f"http://127.0.0.1:{port}", timeout=600.0)
            async with contextlib.aclosing(Http("Prometheus", config.url, config)) as http:
                await http.request("GET", "/api/v1/query")

    with pytest.raises(Unreachable, match="over 256 MB"):
        asyncio.run(run())


def test_compressed_response_is_decompressed_once() -> None:
    def respond(_: httpx2.Request) -> httpx2.Response:
        return httpx2.Response(
            201, headers={"content-encoding": "gzip", "x-a": "b"}, content=gzip.compress(b"all")
        )

    async def run() -> httpx2.Response:
        async with httpx2.AsyncClient(transport=httpx2.MockTransport(respond)) as client:
            return await request_bounded(client, "GET", "http://a/", 30.0)

    result = asyncio.run(run())
    assert (result.status_code, result.content, result.headers["x-a"]) == (201, b"all", "b")


def test_line_splitter_is_independent_of_chunk_boundaries() -> None:
    text = b"one\n\ntwo\nthree"
    for size in range(1, len(text) + 1):
        lines = LineSplitter("cp-1")
        result = [o for i in range(0, len(text), size) for o in lines.feed(text[i : i + size])]
        assert (result, bytes(lines.rest)) == ([b"one", b"", b"two"], b"three"), size


class Host:
    """A host whose command prints a single endless line."""

    def __init__(self) -> None:
        self.sent = 0
        self.stdin, self.stdout = self, self

    async def read(self, size: int) -> bytes:
        self.sent += size
        return bytes(size) if self.sent < ENDLESS else b""

    def write(self, data: bytes) -> None: ...
    def write_eof(self) -> None: ...
    async def wait_closed(self) -> None: ...

    @contextlib.asynccontextmanager
    async def process(self, *_: object, **__: object) -> AsyncIterator[Host]:
        yield self


def test_remote_audit_log_limits_the_line_length() -> None:
    host: Any = Host()
    log = AuditLog(host="cp-1", path="/var/log/audit.log")
    [missed] = asyncio.run(read_remote_log(host, log, (b"x",), 7.0))
    assert isinstance(missed, UnavailableSource)
    assert "a line of over 64 MB" in missed.why
    assert host.sent < 100 * MB


def test_audit_log_marker_without_a_file_is_rejected() -> None:
    class DishonestHost(Host):
        async def read(self, size: int) -> bytes:
            self.sent += 1
            return b"#first\t2026-12-01T00:00:00Z\n" if self.sent == 1 else b""

    host: Any = DishonestHost()
    [missed] = asyncio.run(read_remote_log(host, AuditLog(host="cp-1", path="/a"), (b"x",), 7.0))
    assert isinstance(missed, UnavailableSource)
    assert "was interrupted" in missed.why


def test_local_audit_log_limits_the_line_length() -> None:
    class File:
        def __init__(self) -> None:
            self.read_so_far = 0

        def read(self, size: int) -> bytes:
            self.read_so_far += size
            return bytes(size) if self.read_so_far < ENDLESS else b""

    file: Any = File()

    with pytest.raises(Unreachable, match="a line is longer than 64 MB"):
        list(read_blocks(file))
