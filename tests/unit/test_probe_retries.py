"""The prober tries again exactly where client-go does."""

from __future__ import annotations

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
def test_failures(method: str, failure: AttemptFailed, expected: Retry | None) -> None:
    assert after_failure(method, failure, 0) == expected


def test_only_429_and_5xx_with_whole_seconds_are_repeated() -> None:
    assert after_response(HttpResponse(429, {"retry-after": "5"}, b"")) == Retry(
        "retry-after-429", 5.0
    )
    assert after_response(HttpResponse(503, {}, b"")) is None
    assert after_response(HttpResponse(404, {"retry-after": "1"}, b"")) is None


def test_goaway_is_taken_out_of_the_stream_wherever_the_segments_are_cut() -> None:
    goaway = b"\x00\x00\x08\x07\x00\x00\x00\x00\x00" + (5).to_bytes(4, "big") + b"\0\0\0\0"
    ping = b"\x00\x00\x08\x06\x00\x00\x00\x00\x00" + b"12345678"
    data = ping + goaway + ping
    for cut in range(len(data)):
        connection = Http2Connection("x")
        first, last = connection._split(data[:cut]), connection._split(data[cut:])
        assert first[0] + last[0] == ping + ping
        assert first[1] + last[1] == [5]


class Wire(asyncio.Transport):
    """Takes all that is written."""

    aborted = False

    def write(self, data: object) -> None:
        return

    def is_closing(self) -> bool:
        return self.aborted

    def abort(self) -> None:
        self.aborted = True


@pytest.mark.parametrize(("answers", "lasts"), [(False, 45.0), (True, 60.0)])
def test_a_connection_to_a_machine_that_is_gone_is_given_up_as_client_go_does(
    answers: bool, lasts: float
) -> None:
    settings = b"\0\0\0\x04\0\0\0\0\0"

    async def ask() -> float:
        loop, wire, connection = asyncio.get_running_loop(), Wire(), Http2Connection("x")
        connection.connection_made(wire)
        if answers:
            loop.call_later(31.0, connection.data_received, settings)
        began = loop.time()
        try:
            async with asyncio.timeout(60.0):
                await connection.request(HttpRequest("GET", "/"))
        except (ConnectionLost, TimeoutError):
            assert wire.aborted is connection._closed is not answers
        return loop.time() - began

    assert run_virtual(ask()) == pytest.approx(lasts)
