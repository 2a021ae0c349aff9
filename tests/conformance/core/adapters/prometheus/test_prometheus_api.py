"""Prometheus API responses over loopback HTTP and TLS. Only a complete response is accepted.

These tests cover failure responses. tests/lab/test_prometheus.py tests a real server.
"""

import asyncio
import base64
import contextlib
import json
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import msgspec
import pytest

from pawl.core.adapters.prometheus import PrometheusMetrics
from pawl.core.adapters.prometheus.http import Http
from pawl.core.adapters.prometheus.rulefiles import load_rules, parse_duration
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.ports.metrics import MetricsRefused
from support.pki import Authority

VECTOR = {
    "status": "success",
    "data": {
        "resultType": "vector",
        "result": [
            {"metric": {"pod": "a"}, "value": [1000.5, "0.25"]},
            {"metric": {"pod": "b"}, "value": [1000.5, "NaN"]},
        ],
    },
}


class Server:
    """A fake server that handles each request with `answer(path, form, headers) -> (status,
    body)`."""

    def __init__(self, authority: Authority | None = None) -> None:
        self.answer: Callable[[str, dict[str, str], Any], tuple[int, Any]] = lambda *_: (
            200,
            VECTOR,
        )
        self.seen: list[tuple[str, dict[str, str], dict[str, str]]] = []
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def _handle_request(self) -> None:
                length = int(self.headers.get("Content-Length") or 0)
                form = {k: v[0] for k, v in parse_qs(self.rfile.read(length).decode()).items()}
                headers = {k.lower(): v for k, v in self.headers.items()}
                outer.seen.append((self.path, form, headers))
                status, body = outer.answer(self.path, form, headers)
                data = body if isinstance(body, bytes) else json.dumps(body).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(data)))
                if status == 302:
                    self.send_header("Location", "https://login.example/")
                self.end_headers()
                self.wfile.write(data)

            do_GET = do_POST = _handle_request

            def log_message(self, *args: object) -> None:
                return

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        scheme = "http"
        if authority is not None:
            scheme = "https"
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*authority.issue("prometheus"))
            self._server.socket = context.wrap_socket(
                self._server.socket, server_side=True, do_handshake_on_connect=False
            )
        self.url = f"{scheme}://127.0.0.1:{self._server.server_address[1]}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


@pytest.fixture
def server() -> Iterator[Server]:
    instance = Server()
    yield instance
    instance.close()


def call_api(
    url: str,
    call: Callable[[PrometheusMetrics], Any],
    timeout: float = 5.0,
    clock: Callable[[], float] = time.time,
    **login: str,
) -> Any:
    async def run() -> Any:
        config = msgspec.convert({"url": url, "timeout": timeout, **login}, MetricsConfig)
        http = Http("Prometheus", url, config, clock)
        try:
            return await call(PrometheusMetrics(http))
        finally:
            await http.aclose()

    return asyncio.run(run())


def test_instant_vector_omits_nan_samples(server: Server) -> None:
    (series,) = call_api(server.url, lambda m: m.query("up", 1000.5))
    assert series.labels == {"pod": "a"}
    assert (series.at, series.values) == ((1000.5,), (0.25,))
    path, form, _ = server.seen[0]
    assert path == "/api/v1/query"
    assert form == {"query": "up", "time": "1000.500", "nocache": "1"}


def test_queries_are_scoped_to_one_cluster_of_a_shared_server(server: Server) -> None:
    async def run() -> None:
        http = Http("Prometheus", server.url, MetricsConfig(url=server.url))
        metrics = PrometheusMetrics(http, {"cluster": "shop"})
        await metrics.query("sum(up)", 0.0)
        server.answer = lambda *_: (200, {**VECTOR, "data": {"resultType": "matrix", "result": []}})
        await metrics.range("up", 0.0, 60.0, 15.0)
        await http.aclose()

    asyncio.run(run())
    assert [form["query"] for _, form, _ in server.seen] == [
        'sum(up{cluster="shop"})',
        'up{cluster="shop"}',
    ]


@pytest.mark.parametrize("off", [3600.0, -3600.0, 60.0])
def test_server_with_clock_skew_is_rejected(server: Server, off: float) -> None:
    """Samples from before a change could be treated as samples from after it."""
    with pytest.raises(Unreachable, match=r"Prometheus at .* differs from the local clock"):
        call_api(server.url, lambda m: m.query("up", 1000.5), clock=lambda: time.time() + off)


def test_long_range_is_queried_in_chunks_and_merged(server: Server) -> None:
    def respond(path: str, form: dict[str, str], _: Any) -> tuple[int, Any]:
        start, end, step = (float(form[k]) for k in ("start", "end", "step"))
        assert (end - start) / step <= 11_000
        points = [[start, "1"], [end, "+Inf"], [end, "2"]]
        return 200, {
            "status": "success",
            "data": {"resultType": "matrix", "result": [{"metric": {"n": "x"}, "values": points}]},
        }

    server.answer = respond
    (series,) = call_api(server.url, lambda m: m.range("up", 0.0, 250_000.0, 15.0))
    assert len(server.seen) == 2
    assert series.values == (1.0, 2.0, 1.0, 2.0)
    assert list(series.at) == sorted(series.at)
    assert series.at[-1] == 250_000.0


@pytest.mark.parametrize(
    ("status", "body", "error", "message"),
    [
        (400, {"status": "error", "errorType": "bad_data", "error": "parse error"},
         MetricsRefused, "parse error"),
        (422, {"status": "error", "errorType": "execution", "error": "many-to-many matching"},
         MetricsRefused, "many-to-many"),
        (401, b"Unauthorized", MetricsRefused, "metrics.token_file"),
        (404, b"404 page not found", MetricsRefused, "metrics.url"),
        (503, {"status": "error", "errorType": "timeout", "error": "query timed out"},
         Unreachable, "timed out"),
        (422, {"status": "error", "errorType": "timeout", "error": "query timed out in expression"},
         Unreachable, "timed out"),
        (429, b"slow down", Unreachable, "429"),
        (502, b"<html>bad gateway</html>", Unreachable, "502"),
        (200, b"<html>a login page</html>", Unreachable, "not return a Prometheus API"),
        (200, {"status": "success", "data": {"resultType": "vector", "result": [{"value": 7}]}},
         Unreachable, "invalid response"),
        (200, {**VECTOR, "warnings": ["store-3 did not answer"]}, Unreachable, "partial response"),
        (200, {**VECTOR, "isPartial": True}, Unreachable, "partial response"),
        (302, b"<a>Found</a>", MetricsRefused, "redirects to https://login.example/"),
    ],
)  # fmt: skip
def test_error_and_partial_responses_are_rejected(
    server: Server, status: int, body: Any, error: type[Exception], message: str
) -> None:
    server.answer = lambda *_: (status, body)
    with pytest.raises(error, match=message):
        call_api(server.url, lambda m: m.query("up", 0.0))


def test_long_server_error_is_truncated(server: Server) -> None:
    server.answer = lambda *_: (500, {"status": "error", "error": "x" * 100_000})
    with pytest.raises(Unreachable, match="could not run the query: xxx") as failed:
        call_api(server.url, lambda m: m.query("up", 1000.5))
    assert len(str(failed.value)) < 1_000


def test_promql_annotations_do_not_make_a_response_partial(server: Server) -> None:
    note = "PromQL info: metric might not be a counter"
    server.answer = lambda *_: (200, {**VECTOR, "warnings": [note], "infos": [note]})
    assert len(call_api(server.url, lambda m: m.query("up", 0.0))) == 1


def test_unresponsive_or_missing_server_is_unreachable(server: Server) -> None:
    release = threading.Event()
    server.answer = lambda *_: (release.wait(5), (200, VECTOR))[1]
    with pytest.raises(Unreachable, match=r"did not respond within 0.2 s"):
        call_api(server.url, lambda m: m.query("up", 0.0), timeout=0.2)
    release.set()
    with pytest.raises(Unreachable, match="cannot be reached"):
        call_api("http://127.0.0.1:1", lambda m: m.query("up", 0.0))


def test_slowly_streamed_response_times_out() -> None:
    """Regression test: the metric checks hung, so the run neither paused nor sent a
    notification."""

    async def drip(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 500\r\n\r\n")
            for _ in range(500):
                writer.write(b" ")
                await writer.drain()
                await asyncio.sleep(0.02)

    async def run() -> None:
        async with await asyncio.start_server(drip, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            await asyncio.to_thread(call_api, url, lambda m: m.query("up", 0.0), 0.5)

    with pytest.raises(Unreachable, match=r"did not respond within 0.5 s"):
        asyncio.run(run())


def test_rotated_token_is_sent_over_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server = Server(authority)
    token = tmp_path / "token"

    async def run() -> None:
        config = MetricsConfig(
            url=server.url, ca=str(authority.ca), token_file=str(token), tenant="shop"
        )
        http = Http("Prometheus", server.url, config)
        metrics = PrometheusMetrics(http)
        for word in ("first", "second"):
            token.write_text(f"{word}\n")
            await metrics.query("up", 0.0)
        token.unlink()
        with pytest.raises(Unreachable, match="token"):
            await metrics.query("up", 0.0)
        await http.aclose()

    try:
        asyncio.run(run())
        values = [(h["authorization"], h["x-scope-orgid"]) for _, _, h in server.seen]
        assert values == [("Bearer first", "shop"), ("Bearer second", "shop")]
        with pytest.raises(Unreachable, match=r"(?i)certificate"):
            call_api(server.url, lambda m: m.query("up", 0.0))
    finally:
        server.close()


def test_basic_auth_credentials_are_sent(server: Server, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("geheim: ü\n")
    file = str(tmp_path / "password")
    call_api(server.url, lambda m: m.query("up", 0.0), user="pawl", password_file=file)
    (values,) = (h["authorization"] for _, _, h in server.seen)
    assert base64.b64decode(values.removeprefix("Basic ")).decode() == "pawl:geheim: ü"


@pytest.mark.parametrize("secret", ["token_file", "password_file"])
def test_credentials_are_not_sent_over_plain_http(tmp_path: Path, secret: str) -> None:
    values = {"url": "http://198.18.0.9:9090", secret: str(tmp_path / "t")}
    config = msgspec.convert(values, MetricsConfig)
    with pytest.raises(ConfigError, match="not https"):
        Http("Prometheus", config.url, config)


def test_invalid_token_is_not_included_in_the_error(server: Server, tmp_path: Path) -> None:
    """Errors reach the journal, the web UI and chat. Wrapped `base64` output is one such token."""
    (tmp_path / "token").write_text("s3cret\nmore\n")
    with pytest.raises(Unreachable, match="line break") as caught:
        call_api(server.url, lambda m: m.query("up", 0.0), token_file=str(tmp_path / "token"))
    assert "s3cret" not in str(caught.value)


def test_alert_rules_are_loaded_from_files(tmp_path: Path) -> None:
    (tmp_path / "mixin.yaml").write_text(
        "groups:\n- name: a\n  rules:\n"
        "  - {record: x:y, expr: sum(x)}\n"
        "  - alert: KubePodNotReady\n    expr: up == 0\n    for: 15m\n"
        "    labels: {severity: warning}\n    annotations: {summary: A pod is not ready.}\n"
        "  - {alert: Watchdog, expr: vector(1)}\n"
    )
    (tmp_path / "object.yaml").write_text(
        "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {name: x}\n"
        "spec:\n  groups:\n  - name: b\n    rules:\n"
        "    - {alert: Slow, expr: 'latency > 1', for: 1h30m}\n"
    )
    paths = [str(tmp_path / n) for n in ("mixin.yaml", "object.yaml")]
    first, second = load_rules(paths, ("Watchdog",))
    assert (first.name, first.hold, first.summary) == (
        "KubePodNotReady",
        900.0,
        "A pod is not ready",
    )
    assert (second.name, second.hold) == ("Slow", 5400.0)
    assert parse_duration("250ms") == 0.25
    (tmp_path / "other.yaml").write_text("a: 1\n")
    (tmp_path / "empty.yaml").write_text("groups: [{name: c, rules: [{alert: NoExpr}]}]\n")
    with pytest.raises(ConfigError) as caught:
        load_rules([*paths, str(tmp_path / "other.yaml"), str(tmp_path / "empty.yaml")])
    assert len(caught.value.problems) == 2
