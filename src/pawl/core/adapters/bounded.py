"""Reads responses from servers and hosts with limits on size and transfer rate.

An endless response cannot exhaust the runner's memory, and a very slow response times out.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import anyio
import httpx2

from pawl.core.adapters.call_log import CHANGE, POLL, READ, logged
from pawl.core.model.errors import Unreachable

MAX_BODY_BYTES = 512 << 20
"""Maximum size of a decompressed HTTP body: a Kubernetes list page of 500 objects of 1 MB each."""
MAX_LINE_BYTES = 64 << 20
"""Maximum size of a line. Objects have up to about 3 MB; audit records with a list are larger."""
MIN_BYTES_PER_SECOND = 16 << 10
"""The minimum transfer rate in bytes per second, after decompression. An HTTP response may continue
past its timeout as long as it keeps up this rate.

This is an eighth of a 1 Mbit/s link, because several lists are read concurrently.
"""
SETUP_SECONDS = 60.0
"""The time in seconds that an HTTP request may spend on setup before it is sent.

The setup has its own timeouts: SSH port forwarding and connecting.
"""
READ_ONLY_POSTS = (
    "/v3/kv/range",
    "/v3/cluster/member/list",
    "/v3/maintenance/status",
    "/v3/maintenance/alarm",
    "/api/v1/query",
    "/api/v1/query_range",
)
"""Endpoints of etcd and Prometheus that pawl polls with POST requests."""


async def request_bounded(
    client: httpx2.AsyncClient,
    method: str,
    url: str,
    seconds: float,
    *,
    max_bytes: int = MAX_BODY_BYTES,
    **request_options: Any,
) -> httpx2.Response:
    """Send an HTTP request and return the complete response, within the limits of `read_body`.

    Additional keyword arguments are passed to the HTTP client unchanged.
    """
    async with stream_request(client, method, url, seconds, **request_options) as response:
        return await read_body(response, seconds, max_bytes=max_bytes)


@asynccontextmanager
async def stream_request(
    client: httpx2.AsyncClient,
    method: str,
    url: str,
    seconds: float,
    *,
    setup_seconds: float = SETUP_SECONDS,
    **request_options: Any,
) -> AsyncIterator[httpx2.Response]:
    """Send an HTTP request and yield the response before its body is read.

    Raises:
        httpx2.ReadTimeout: The headers did not arrive within `setup_seconds` + `seconds`. The HTTP
            client's own timeout applies only to each individual read.
    """

    async def extend_handshake(event: str, arguments: dict[str, Any]) -> None:
        # A busy host accepts a connection at once, but its TLS handshake is as slow as a request.
        # The HTTP client has one timeout for both, and passes this hook the handshake's arguments.
        if event == "connection.start_tls.started":
            arguments["timeout"] = max(arguments["timeout"] or 0.0, seconds)

    extensions = request_options.get("extensions") or {}
    request_options["extensions"] = {**extensions, "trace": extend_handshake}
    async with AsyncExitStack() as stack:
        with logged("http", f"{method} {url}", _log_level(method, url)) as call:
            try:
                with anyio.fail_after(setup_seconds + seconds):
                    response = await stack.enter_async_context(
                        client.stream(method, url, **request_options)
                    )
            except TimeoutError as error:
                raise httpx2.ReadTimeout("") from error
            call.result = f"HTTP {response.status_code}"
            if response.is_error:
                call.level = max(call.level, READ)
        yield response


def _log_level(method: str, url: str) -> int:
    """Return the log level of an HTTP request. Lease renewals are logged as reads rather than
    changes, because a run sends one every few seconds."""
    if method == "GET" or url.endswith(READ_ONLY_POSTS):
        return POLL
    return READ if method == "PUT" and "/leases/" in url else CHANGE


async def stream_body(response: httpx2.Response, seconds: float) -> AsyncIterator[bytes]:
    """Yield the chunks of a response body, and enforce a minimum transfer rate.

    A fast transfer earns no credit for later, and the time that the caller spends between chunks is
    not counted.

    Raises:
        Unreachable: The transfer has fallen `seconds` behind the rate `MIN_BYTES_PER_SECOND`.
    """
    chunks, left = response.aiter_bytes(), seconds
    while True:
        with anyio.move_on_after(left) as scope:
            chunk = await anext(chunks, None)
        if scope.cancelled_caught:
            raise Unreachable(
                f"the response from {response.url} is too slow: under "
                f"{MIN_BYTES_PER_SECOND >> 10} KB/s"
            )
        if chunk is None:
            return
        rest = max(0.0, scope.deadline - anyio.current_time())  # this process may have stalled
        left = min(seconds, rest + len(chunk) / MIN_BYTES_PER_SECOND)
        yield chunk


async def read_body(
    response: httpx2.Response, seconds: float, *, max_bytes: int = MAX_BODY_BYTES
) -> httpx2.Response:
    """Read the body of a streaming response and return the complete response.

    Errors of the HTTP client are propagated.

    Raises:
        Unreachable: The body exceeds `max_bytes` bytes, or arrives more slowly than `stream_body`
            allows.
    """
    chunks, size = list[bytes](), 0
    async for chunk in stream_body(response, seconds):
        chunks.append(chunk)
        size += len(chunk)
        if size > max_bytes:
            raise Unreachable(
                f"the response from {response.url} is too large: over {max_bytes >> 20} MB"
            )
    headers = response.headers.copy()
    headers.pop("content-encoding", None)  # the body is already decompressed
    return httpx2.Response(response.status_code, headers=headers, content=b"".join(chunks))


class LineSplitter:
    """Splits a stream of chunks into lines. `rest` holds the incomplete last line."""

    def __init__(self, sender: str, max_bytes: int = MAX_LINE_BYTES) -> None:
        self.rest = bytearray()
        self._sender, self._max_bytes = sender, max_bytes

    def feed(self, chunk: bytes) -> list[bytes]:
        """Return the lines that this chunk completes.

        Raises:
            Unreachable: A line exceeds the size limit.
        """
        lines, start = [], 0
        while (end := chunk.find(b"\n", start)) >= 0:  # For long lines, `split` is much slower.
            lines.append(chunk[start:end])
            start = end + 1
        if lines:
            lines[0] = bytes(self.rest) + lines[0]
            self.rest.clear()
        self.rest += chunk[start:]
        if len(self.rest) > self._max_bytes:
            raise Unreachable(f"{self._sender} sent a line of over {self._max_bytes >> 20} MB")
        return lines
