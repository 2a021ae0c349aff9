"""An HTTP/2 connection that handles shutdown like the Go transport in Kubernetes clients.

After a GOAWAY, streams up to its `last_stream_id` finish on this connection. Later streams were not
processed and can be retried regardless of their method (RFC 9113, 6.8; `shouldRetryRequest` in Go's
http2 transport). New requests use a new connection immediately. General-purpose clients get this
wrong. All streams, including watches, share the connection.

The h2 library closes its state machine on a GOAWAY and drops the outstanding responses, which makes
httpx fail those requests. This module therefore removes GOAWAY frames from the byte stream and
leaves everything else (HPACK, flow control, settings, pings) to h2.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.exceptions
import h2.settings

from pawl.core.verify.prober.http1 import describe
from pawl.core.verify.prober.proxy import Proxy
from pawl.core.verify.prober.transport import (
    MAX_RESPONSE_BYTES,
    AttemptFailed,
    ConnectionLost,
    DialFailed,
    HttpRequest,
    HttpResponse,
    NotProcessed,
    ResponseTooLarge,
    StreamReset,
    Tunnel,
    connection_target,
)

GOAWAY = 7
"""The type code of the HTTP/2 GOAWAY frame (RFC 9113, section 6.8)."""
WINDOW = 1 << 20
"""Receive window per stream, in bytes. Larger bodies are acknowledged as they arrive."""
PING_AFTER, PING_WAIT = 30.0, 15.0
"""Seconds without a response before a ping is sent, and seconds to wait for the ping before the
connection and its watch are closed. This matches client-go (k8s.io/apimachinery pkg/util/net,
readIdleTimeoutSeconds). The kernel would take about 15 minutes to detect a dead peer."""


class _Stream:
    """The received data of one HTTP/2 stream. `queue` holds body chunks, then None or an error."""

    __slots__ = ("done", "headers", "queue", "started", "status")

    def __init__(self) -> None:
        self.status = 0
        self.headers: dict[str, str] = {}
        self.started = asyncio.Event()
        self.queue: asyncio.Queue[bytes | AttemptFailed | None] = asyncio.Queue()
        self.done = False

    def end(self, why: AttemptFailed | None) -> None:
        if not self.done:
            self.done = True
            self.queue.put_nowait(why)
            self.started.set()


class Http2Connection(asyncio.Protocol):
    """A multiplexed HTTP/2 connection over TLS."""

    def __init__(self, authority: str) -> None:
        self._authority = authority
        self._h2 = h2.connection.H2Connection(
            h2.config.H2Configuration(client_side=True, header_encoding="utf-8")
        )
        # In a proxy tunnel, data can arrive before `connection_made` is called.
        self._h2.initiate_connection()
        self._h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: WINDOW})
        self._h2.increment_flow_control_window(16 * WINDOW)
        self._transport: asyncio.Transport | None = None
        self._streams: dict[int, _Stream] = {}
        self._incoming = bytearray()
        self._closed = False
        self._ping_timer: asyncio.TimerHandle | None = None
        """The timer for sending an HTTP/2 ping to check the connection. It starts with the first
        request after data was received."""
        self.goaway = False

    @classmethod
    async def open(
        cls,
        host: str,
        port: int,
        context: ssl.SSLContext,
        server_name: str = "",
        proxy: Proxy | None = None,
        tunnel: Tunnel | None = None,
    ) -> Http2Connection:
        """Open a connection. `context` must offer "h2" through ALPN.

        Raises:
            DialFailed: The connection failed, or the server does not support HTTP/2.
        """
        loop = asyncio.get_running_loop()
        connection, name = cls(f"{host}:{port}"), server_name or host
        transport: asyncio.Transport | None
        try:
            if proxy:
                plain = await proxy.tunnel(host, port)
                transport = await loop.start_tls(plain, connection, context, server_hostname=name)
                if transport is None:
                    raise ConnectionResetError
                connection.connection_made(transport)
            else:
                transport, _ = await loop.create_connection(
                    lambda: connection,
                    **await connection_target(host, port, tunnel),
                    ssl=context,
                    server_hostname=name,
                )
        except (OSError, ssl.SSLError) as error:
            raise DialFailed(describe(error)) from error
        tls = transport.get_extra_info("ssl_object")
        if tls is None or tls.selected_alpn_protocol() != "h2":
            transport.abort()
            raise DialFailed("the server does not support HTTP/2")
        return connection

    def retire(self) -> None:
        """Stop accepting requests, and close the connection when its streams have finished."""
        self._on_goaway(self._h2.highest_outbound_stream_id)

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._flush()

    def data_received(self, data: bytes) -> None:
        self._cancel_ping()
        frames, goaways = self._split(data)
        try:
            events = self._h2.receive_data(frames) if frames else []
        except h2.exceptions.ProtocolError as error:
            self._fail(ConnectionLost(f"HTTP/2: {type(error).__name__}"))
            self.close()
            return
        for event in events:
            self._handle(event)
        for last_stream_id in goaways:
            self._on_goaway(last_stream_id)
        self._flush()

    def _split(self, data: bytes) -> tuple[bytes, list[int]]:
        """Split received bytes into HTTP/2 frames. Return the complete frames other than GOAWAY,
        and the last stream ID that each GOAWAY frame names."""
        self._incoming += data
        keep, goaways, at = bytearray(), [], 0
        while len(self._incoming) - at >= 9:
            length = int.from_bytes(self._incoming[at : at + 3], "big")
            end = at + 9 + length
            if len(self._incoming) < end:
                break
            if self._incoming[at + 3] == GOAWAY and length >= 8:
                last = int.from_bytes(self._incoming[at + 9 : at + 13], "big")
                goaways.append(last & 0x7FFFFFFF)
            else:
                keep += self._incoming[at:end]
            at = end
        del self._incoming[:at]
        return bytes(keep), goaways

    def connection_lost(self, exc: BaseException | None) -> None:
        reason = describe(exc) if exc else "connection closed by the server"
        self._fail(ConnectionLost(reason))

    # Public API

    @property
    def usable(self) -> bool:
        """Return whether the connection accepts new requests."""
        return not (self._closed or self.goaway or self._transport is None)

    @property
    def idle(self) -> bool:
        return not self._streams

    async def request(self, request: HttpRequest) -> HttpResponse:
        """Send a request and return the complete response. Raise `AttemptFailed` if there is
        none."""
        stream_id, stream = self._send(request)
        try:
            body = bytearray()
            while (part := await stream.queue.get()) is not None:
                if isinstance(part, AttemptFailed):
                    raise part
                body += part
                if len(body) > MAX_RESPONSE_BYTES:
                    raise ResponseTooLarge(MAX_RESPONSE_BYTES)
            return HttpResponse(stream.status, stream.headers, bytes(body))
        finally:
            self._drop(stream_id)

    async def stream(self, request: HttpRequest) -> AsyncIterator[HttpResponse | bytes]:
        """Stream a response, such as a watch: yield an `HttpResponse` without a body, then body
        chunks."""
        stream_id, stream = self._send(request)
        try:
            await stream.started.wait()
            if stream.status:
                yield HttpResponse(stream.status, stream.headers, b"")
            while (part := await stream.queue.get()) is not None:
                if isinstance(part, AttemptFailed):
                    raise part
                yield part
        finally:
            self._drop(stream_id)

    def close(self) -> None:
        self._closed = True
        self._cancel_ping()
        if self._transport is not None:
            self._transport.close()

    # Internals

    def _send(self, request: HttpRequest) -> tuple[int, _Stream]:
        if not self.usable:
            raise NotProcessed("the connection no longer accepts requests")
        headers = [
            (":method", request.method),
            (":scheme", "https"),
            (":authority", self._authority),
            (":path", request.path),
            *request.headers.items(),
            *request.identity,
        ]
        if request.body:
            headers.append(("content-length", str(len(request.body))))
        try:
            stream_id = self._h2.get_next_available_stream_id()
            self._h2.send_headers(stream_id, headers, end_stream=not request.body)
            if request.body:
                self._h2.send_data(stream_id, request.body, end_stream=True)
        except h2.exceptions.ProtocolError as error:
            raise NotProcessed(f"HTTP/2: {type(error).__name__}") from error
        stream = self._streams[stream_id] = _Stream()
        if self._ping_timer is None:
            self._ping_timer = asyncio.get_running_loop().call_later(PING_AFTER, self._ping)
        self._flush()
        return stream_id, stream

    def _drop(self, stream_id: int) -> None:
        stream = self._streams.pop(stream_id, None)
        if stream is not None and not stream.done and not self._closed:
            try:
                self._h2.reset_stream(stream_id, h2.errors.ErrorCodes.CANCEL)
            except h2.exceptions.ProtocolError:
                return
            self._flush()
        if self.goaway and self.idle:
            self.close()

    def _handle(self, event: h2.events.Event) -> None:
        match event:
            case h2.events.ResponseReceived():
                if stream := self._streams.get(event.stream_id or 0):
                    headers = {str(k): str(v) for k, v in event.headers or ()}
                    stream.status = int(headers.pop(":status", "0"))
                    stream.headers = headers
                    stream.started.set()
            case h2.events.DataReceived():
                self._h2.acknowledge_received_data(
                    event.flow_controlled_length or 0, event.stream_id or 0
                )
                if stream := self._streams.get(event.stream_id or 0):
                    stream.queue.put_nowait(bytes(event.data or b""))
            case h2.events.StreamEnded():
                if stream := self._streams.get(event.stream_id or 0):
                    stream.end(None)
            case h2.events.StreamReset():
                if stream := self._streams.get(event.stream_id or 0):
                    if event.error_code == h2.errors.ErrorCodes.REFUSED_STREAM:
                        stream.end(NotProcessed("REFUSED_STREAM"))
                    else:
                        stream.end(StreamReset(f"stream reset ({event.error_code!s})"))
            case _:
                pass

    def _on_goaway(self, last_stream_id: int) -> None:
        self.goaway = True
        for stream_id, stream in list(self._streams.items()):
            if stream_id > last_stream_id:
                stream.end(NotProcessed("GOAWAY"))
        if self.idle:
            self.close()

    def _flush(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(self._h2.data_to_send())

    def _cancel_ping(self) -> None:
        if self._ping_timer is not None:
            self._ping_timer.cancel()
            self._ping_timer = None

    def _ping(self) -> None:
        self._h2.ping(bytes(8))
        self._flush()
        self._ping_timer = asyncio.get_running_loop().call_later(PING_WAIT, self._on_ping_timeout)

    def _on_ping_timeout(self) -> None:
        self._fail(ConnectionLost("the server does not respond to pings"))
        if self._transport is not None:
            self._transport.abort()

    def _fail(self, why: AttemptFailed) -> None:
        self._closed = True
        self._cancel_ping()
        for stream in self._streams.values():
            stream.end(why)
