"""The prober retries in exactly the cases in which client-go does."""

import asyncio

import pytest

from pawl.core.verify.prober.http2 import Http2Connection
from pawl.core.verify.prober.retries import Retry, after_failure, after_response
from pawl.core.verify.prober.transport import (
    AttemptFailed,
    ConnectionLost,
    DialFailed,
    HttpRequest,
    HttpResponse,
    NotProcessed,
)
from pawl.simulator.virtual import run_virtual


@pytest.mark.parametrize(
    ("method", "failure", "expected"),
    [
        ("PATCH", NotProcessed("GOAWAY"), Retry("not-processed", 0.0)),
        ("PATCH", ConnectionLost("eof"), None),
        ("GET", ConnectionLost("eof"), Retry("get-after-connection-lost", 1.0)),
        ("GET", DialFailed("refused"), None),
    ],
)
def test_failed_attempts_are_retried_like_client_go(
    method: str, failure: AttemptFailed, expected: Retry | None
) -> None:
    assert after_failure(method, failure, 0) == expected


def test_only_429_and_5xx_with_retry_after_are_retried() -> None:
    assert after_response(HttpResponse(429, {"retry-after": "5"}, b"")) == Retry(
        "retry-after-429", 5.0
    )
    assert after_response(HttpResponse(503, {}, b"")) is None
    assert after_response(HttpResponse(404, {"retry-after": "1"}, b"")) is None


def test_goaway_frame_is_extracted_at_any_segment_boundary() -> None:
    goaway = b"\x00\x00\x08\x07\x00\x00\x00\x00\x00" + (5).to_bytes(4, "big") + b"\0\0\0\0"
    ping = b"\x00\x00\x08\x06\x00\x00\x00\x00\x00" + b"12345678"
    data = ping + goaway + ping
    for cut in range(len(data)):
        connection = Http2Connection("x")
        first, last = connection._split(data[:cut]), connection._split(data[cut:])
        assert first[0] + last[0] == ping + ping
        assert first[1] + last[1] == [5]


class FakeTransport(asyncio.Transport):
    """A transport that discards everything written to it."""

    aborted = False

    def write(self, data: object) -> None:
        return

    def is_closing(self) -> bool:
        return self.aborted

    def abort(self) -> None:
        self.aborted = True


@pytest.mark.parametrize(("answers", "lasts"), [(False, 45.0), (True, 60.0)])
def test_dead_connection_is_dropped_like_client_go(answers: bool, lasts: float) -> None:
    settings = b"\0\0\0\x04\0\0\0\0\0"

    async def time_request() -> float:
        loop, wire, connection = asyncio.get_running_loop(), FakeTransport(), Http2Connection("x")
        connection.connection_made(wire)
        if answers:
            loop.call_later(31.0, connection.data_received, settings)
        started = loop.time()
        try:
            async with asyncio.timeout(60.0):
                await connection.request(HttpRequest("GET", "/"))
        except ConnectionLost, TimeoutError:
            assert wire.aborted is connection._closed is not answers
        return loop.time() - started

    assert run_virtual(time_request()) == pytest.approx(lasts)
