"""Generate HTTP and WebSocket traffic during workload moves, and count Redis connections.

Requests to `web` and `backend` go through the lab's load balancer. For `solo` and the WebSocket,
this module acts as the load balancer. It uses a watch to find nodes with a serving pod (NodePorts
with `externalTrafficPolicy: Local`), and falls back to terminating pods, as kube-proxy does. A
refused connection is retried on the next node, but a request is not retried after data was sent. If
there are no pods, the request fails immediately, like a load balancer's 503.
"""

import asyncio
import base64
import itertools
import os
import struct
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from pawl.core.verify.prober.http1 import Http1Connection
from pawl.core.verify.prober.transport import AttemptFailed, DialFailed, HttpRequest, NotProcessed

REQUEST_TIMEOUT = 10.0
"""Request timeout in seconds. The backend itself waits up to 8 s for Redis."""
CONNECT_TIMEOUT = 0.5
ECHO_TIMEOUT = 5.0
"""Seconds to wait for an echo before a WebSocket message counts as failed."""
TEXT, CLOSE = 1, 8

Targets = Callable[[], Sequence[tuple[str, int]]]


@dataclass
class ProbeStats:
    """The number of requests that one probe sent, and its failures."""

    name: str
    sent: int = 0
    failed: int = 0
    errors: Counter[str] = field(default_factory=Counter)
    failures: list[tuple[float, float]] = field(default_factory=list)
    """The start and detection time of each failure, on the monotonic clock."""

    def fail(self, reason: str, started_at: float) -> None:
        self.failed += 1
        self.errors[reason] += 1
        self.failures.append((started_at, time.monotonic()))


async def send_requests(stats: ProbeStats, targets: Targets, rate: float, path: str = "/") -> None:
    """Send requests at a fixed rate, each on a new connection, until canceled."""
    attempt = itertools.count()

    async def send_one() -> None:
        stats.sent += 1
        sent_at = time.monotonic()
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT):
                reason = await _send_request(targets(), next(attempt), path)
        except TimeoutError:
            reason = f"no response within {REQUEST_TIMEOUT:.0f} s"
        if reason:
            stats.fail(reason, sent_at)

    async with asyncio.TaskGroup() as group:
        started_at = time.monotonic()
        for number in itertools.count():
            await asyncio.sleep(max(0.0, started_at + number / rate - time.monotonic()))
            group.create_task(send_one())


async def _send_request(addresses: Sequence[tuple[str, int]], attempt: int, path: str) -> str:
    """Send one request. Return "" for HTTP 200, or else a description of the failure."""
    if not addresses:
        return "no pod behind the load balancer"
    offset = attempt % len(addresses)
    reason = ""
    for host, port in [*addresses[offset:], *addresses[:offset]] * 2:
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                connection = await Http1Connection.open(host, port, None)
        except (DialFailed, TimeoutError) as error:
            reason = f"connection failed: {error or 'timeout'}"
            continue
        try:
            request = HttpRequest("GET", path, headers={"connection": "close"})
            status = (await connection.request(request)).status
            return "" if status == 200 else f"status {status}"
        except NotProcessed:
            continue
        except AttemptFailed as error:
            return str(error)
        finally:
            connection.close()
    return reason


# -- websocket


class WebSocketClosed(Exception):
    """The WebSocket connection closed. `graceful` is true if the peer sent a close frame."""

    def __init__(self, graceful: bool) -> None:
        self.graceful = graceful


class WebSocket:
    """A minimal WebSocket client for short text messages."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._in, self._out = reader, writer

    @classmethod
    async def open(cls, host: str, port: int) -> WebSocket:
        """Open a WebSocket connection. Raise OSError or TimeoutError if the handshake fails."""
        async with asyncio.timeout(CONNECT_TIMEOUT * 2):
            reader, writer = await asyncio.open_connection(host, port)
            token = base64.b64encode(os.urandom(16)).decode()
            writer.write(
                f"GET /echo HTTP/1.1\r\nHost: {host}:{port}\r\nUpgrade: websocket\r\n"
                f"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
                f"Sec-WebSocket-Key: {token}\r\n\r\n".encode()
            )
            try:
                head = await reader.readuntil(b"\r\n\r\n")
            except asyncio.IncompleteReadError as error:
                raise OSError("closed before the handshake") from error
        if b" 101 " not in head.split(b"\r\n", 1)[0]:
            writer.close()
            raise OSError(head.split(b"\r\n", 1)[0].decode())
        return cls(reader, writer)

    def send(self, text: bytes) -> None:
        mask = os.urandom(4)
        masked = bytes(b ^ mask[i % 4] for i, b in enumerate(text))
        self._out.write(struct.pack("!BB", 0x80 | TEXT, 0x80 | len(text)) + mask + masked)

    async def receive(self) -> bytes:
        """Return the next text message. Raise `WebSocketClosed` if the connection closes."""
        while True:
            try:
                head = await self._in.readexactly(2)
                body = await self._in.readexactly(head[1] & 0x7F)
            except (asyncio.IncompleteReadError, OSError) as error:
                raise WebSocketClosed(graceful=False) from error
            if head[0] & 0xF == CLOSE:
                raise WebSocketClosed(graceful=True)
            if head[0] & 0xF == TEXT:
                return body

    def close(self) -> None:
        self._out.transport.abort()


async def send_messages(stats: ProbeStats, targets: Targets, rate: float) -> None:
    """Send WebSocket messages at a fixed rate until canceled, and count wrong or missing echoes.

    After a close frame (1001, going away), the client reconnects immediately and resends the
    unanswered message. This does not count as a failure, but a broken connection does.
    """
    number = itertools.count()
    text, started_at = b"", 0.0
    while True:
        socket = await _connect(stats, targets)
        try:
            while True:
                if not text:
                    text = b"%d" % next(number)
                    stats.sent += 1
                    started_at = time.monotonic()
                socket.send(text)
                async with asyncio.timeout(ECHO_TIMEOUT):
                    echo = await socket.receive()
                if echo != text:
                    stats.fail("the echo did not match the message", started_at)
                text = b""
                await asyncio.sleep(1 / rate)
        except WebSocketClosed as end:
            if not end.graceful:
                stats.fail("the connection broke", started_at)
                text = b""
        except TimeoutError:
            stats.fail(f"no echo within {ECHO_TIMEOUT:.0f} s", started_at)
            text = b""
        finally:
            socket.close()


async def _connect(stats: ProbeStats, targets: Targets) -> WebSocket:
    """Connect to the first available target. Each second without a connection is a failure."""
    attempt = 0
    while True:
        started_at, reason = time.monotonic(), "no pod behind the load balancer"
        while time.monotonic() - started_at < 1.0:
            for host, port in [*targets()][attempt % 2 :] + [*targets()][: attempt % 2]:
                try:
                    return await WebSocket.open(host, port)
                except (OSError, TimeoutError) as error:
                    reason = f"no handshake: {error or 'timeout'}"
            attempt += 1
            await asyncio.sleep(0.05)
        stats.fail(reason, started_at)


# -- redis


@dataclass
class RedisConnections:
    """Tracks new Redis connections per second using Redis's counter, which resets on restart."""

    interval: float = 0.2
    samples: list[tuple[float, int]] = field(default_factory=list)
    """(time, new connections since the previous sample) for each sample."""
    _last_counts: dict[bytes, int] = field(default_factory=dict)
    """The last connection count of each Redis instance, by run ID."""

    async def watch(self, targets: Targets) -> None:
        while True:
            try:
                await self._poll(targets)
            except OSError, TimeoutError, asyncio.IncompleteReadError, ValueError:
                await asyncio.sleep(0.05)

    async def _poll(self, targets: Targets) -> None:
        addresses = targets()
        if not addresses:
            raise OSError("no Redis pod is ready")
        async with asyncio.timeout(CONNECT_TIMEOUT):
            reader, writer = await asyncio.open_connection(*addresses[0])
        own_connections = 1
        try:
            while True:
                writer.write(b"*1\r\n$4\r\nINFO\r\n")
                async with asyncio.timeout(2.0):
                    size = int((await reader.readuntil(b"\r\n"))[1:])
                    body = await reader.readexactly(size + 2)
                run, now = _field(body, b"run_id"), int(_field(body, b"total_connections_received"))
                before = self._last_counts.get(
                    run, 0 if self._last_counts else now - own_connections
                )
                self.samples.append((time.monotonic(), max(0, now - before - own_connections)))
                self._last_counts[run], own_connections = now, 0
                await asyncio.sleep(self.interval)
        finally:
            writer.transport.abort()

    @property
    def peak(self) -> int:
        """Return the highest number of new connections in any one second."""
        highest = 0
        for i, (start, _) in enumerate(self.samples):
            highest = max(highest, sum(n for at, n in self.samples[i:] if at < start + 1.0))
        return highest


def _field(info: bytes, name: bytes) -> bytes:
    return info.split(b"\n" + name + b":")[1].split(b"\r\n")[0]
