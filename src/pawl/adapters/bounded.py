"""Reads responses from servers and hosts with limits on size and transfer rate.

An endless response cannot exhaust the runner's memory, and a very slow response times out.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import anyio
import httpx2

from pawl.adapters.call_log import CHANGE, POLL, READ, logged
from pawl.model.errors import Unreachable

MOST = 512 << 20
"""Maximum size of a decompressed HTTP body: a Kubernetes list page of 500 objects of 1 MB each."""
LONGEST = 64 << 20
"""Maximum size of a line. Objects have up to about 3 MB; audit records with a list are larger."""
SLOWEST = 16 << 10
"""Minimum rate, after decompression, at which a response may continue past its timeout.

This is an eighth of a 1 Mbit/s link, because several lists are read concurrently.
"""
BEFORE = 60.0
"""Time allowed for the setup before a request is sent.

The setup has its own timeouts: a credential plugin (30 s), SSH port forwarding, and connecting.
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


async def whole(
    client: httpx2.AsyncClient,
    method: str,
    url: str,
    seconds: float,
    *,
    most: int = MOST,
    **asked: Any,
) -> httpx2.Response:
    """Send an HTTP request and return the complete response, within the limits of `read`.

    Additional keyword arguments are passed to the HTTP client unchanged.
    """
    async with begin(client, method, url, seconds, **asked) as response:
        return await read(response, seconds, most=most)


@asynccontextmanager
async def begin(
    client: httpx2.AsyncClient,
    method: str,
    url: str,
    seconds: float,
    *,
    before: float = BEFORE,
    **asked: Any,
) -> AsyncIterator[httpx2.Response]:
    """Send an HTTP request and yield the response before its body is read.

    Raises:
        httpx2.ReadTimeout: The headers did not arrive within `before` + `seconds`. The HTTP
            client's own timeout applies only to each individual read.
    """
    async with AsyncExitStack() as stack:
        with logged("http", f"{method} {url}", _log_level(method, url)) as call:
            try:
                with anyio.fail_after(before + seconds):
                    response = await stack.enter_async_context(client.stream(method, url, **asked))
            except TimeoutError as error:
                raise httpx2.ReadTimeout("") from error
            call.result = f"HTTP {response.status_code}"
            if response.is_error:
                call.level = max(call.level, READ)
        yield response


def _log_level(method: str, url: str) -> int:
    """Return the log level of a request. A run renews its Lease every few seconds."""
    if method == "GET" or url.endswith(READ_ONLY_POSTS):
        return POLL
    return READ if method == "PUT" and "/leases/" in url else CHANGE


async def paced(response: httpx2.Response, seconds: float) -> AsyncIterator[bytes]:
    """Yield the chunks of a response body, and enforce a minimum transfer rate.

    A fast transfer earns no credit for later, and the time that the caller spends between chunks is
    not counted.

    Raises:
        Unreachable: The transfer has fallen `seconds` behind the rate `SLOWEST`.
    """
    chunks, left = response.aiter_bytes(), seconds
    while True:
        with anyio.move_on_after(left) as scope:
            chunk = await anext(chunks, None)
        if scope.cancelled_caught:
            raise Unreachable(
                f"the response from {response.url} is too slow: under {SLOWEST >> 10} KB/s"
            )
        if chunk is None:
            return
        rest = max(0.0, scope.deadline - anyio.current_time())  # this process may have stalled
        left = min(seconds, rest + len(chunk) / SLOWEST)
        yield chunk


async def read(response: httpx2.Response, seconds: float, *, most: int = MOST) -> httpx2.Response:
    """Read the body of a streaming response and return the complete response.

    Errors of the HTTP client are propagated.

    Raises:
        Unreachable: The body exceeds `most` bytes, or arrives more slowly than `paced` allows.
    """
    chunks, size = list[bytes](), 0
    async for chunk in paced(response, seconds):
        chunks.append(chunk)
        size += len(chunk)
        if size > most:
            raise Unreachable(
                f"the response from {response.url} is too large: over {most >> 20} MB"
            )
    headers = response.headers.copy()
    headers.pop("content-encoding", None)  # the body is already decompressed
    return httpx2.Response(response.status_code, headers=headers, content=b"".join(chunks))


class Lines:
    """Splits a stream of chunks into lines. `rest` holds the incomplete last line."""

    def __init__(self, who: str, longest: int = LONGEST) -> None:
        self.rest = bytearray()
        self._who, self._longest = who, longest

    def of(self, piece: bytes) -> list[bytes]:
        """Return the lines that this chunk completes.

        Raises:
            Unreachable: A line exceeds the size limit.
        """
        head, end, tail = piece.rpartition(b"\n")
        lines = bytes(self.rest + head).split(b"\n") if end else []
        if end:
            self.rest.clear()
        self.rest += tail
        if len(self.rest) > self._longest:
            raise Unreachable(f"{self._who} sent a line of over {self._longest >> 20} MB")
        return lines
