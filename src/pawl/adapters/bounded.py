"""Answers of servers and hosts, read no further than a limit: whoever talks without end fills no
memory of this machine, and whoever sends a byte now and then is given up."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import anyio
import httpx2

from pawl.adapters.call_log import CHANGE, POLL, READ, logged
from pawl.model.errors import Unreachable

MOST = 512 << 20
"""Bytes of an HTTP answer, unpacked: a page of 500 objects of the Kubernetes API, 1 MB each."""
LONGEST = 64 << 20
"""Bytes of a line. An object has some 3 MB at most, an audit record that holds a list more."""
SLOWEST = 16 << 10
"""Bytes a second, unpacked, at which an answer may go on beyond its deadline: an eighth of a link
of 1 Mbit/s, since several lists are read at once."""
BEFORE = 60.0
"""Seconds for what comes before a request is sent and has deadlines of its own: a credential
plugin (30 s), a port forwarded by SSH, the connection."""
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
    """Send a request and return its answer as `read` does; `asked` goes to the client as it is."""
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
    """Send a request and yield its answer with the body unread. Raises ReadTimeout unless all
    headers have come after `before` and `seconds`: the client's own timeout is for each piece."""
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
    """Yield the pieces of a body. Raises Unreachable once it is `seconds` behind `SLOWEST`.

    What came faster earns no time for later, and the caller's time between pieces is not counted.
    """
    pieces, left = response.aiter_bytes(), seconds
    while True:
        with anyio.move_on_after(left) as scope:
            piece = await anext(pieces, None)
        if scope.cancelled_caught:
            raise Unreachable(f"{response.url} answers too slowly: under {SLOWEST >> 10} KB/s")
        if piece is None:
            return
        rest = max(0.0, scope.deadline - anyio.current_time())  # this process may have stalled
        left = min(seconds, rest + len(piece) / SLOWEST)
        yield piece


async def read(response: httpx2.Response, seconds: float, *, most: int = MOST) -> httpx2.Response:
    """Return an answer that has begun with its whole body. Raises Unreachable for one of more than
    `most` bytes or one that is too slow for `paced`, and the client's own errors."""
    pieces, size = list[bytes](), 0
    async for piece in paced(response, seconds):
        pieces.append(piece)
        size += len(piece)
        if size > most:
            raise Unreachable(f"{response.url} does not stop answering: over {most >> 20} MB came")
    headers = response.headers.copy()
    headers.pop("content-encoding", None)  # it is unpacked
    return httpx2.Response(response.status_code, headers=headers, content=b"".join(pieces))


class Lines:
    """Cuts what comes in pieces into lines. `rest` is what has come of the last one."""

    def __init__(self, who: str, longest: int = LONGEST) -> None:
        self.rest = bytearray()
        self._who, self._longest = who, longest

    def of(self, piece: bytes) -> list[bytes]:
        """Return the lines that end in this piece. Raises Unreachable, which names `who` sends
        them, for one of more than `longest` bytes."""
        head, end, tail = piece.rpartition(b"\n")
        lines = bytes(self.rest + head).split(b"\n") if end else []
        if end:
            self.rest.clear()
        self.rest += tail
        if len(self.rest) > self._longest:
            raise Unreachable(f"{self._who} sends a line of over {self._longest >> 20} MB")
        return lines
