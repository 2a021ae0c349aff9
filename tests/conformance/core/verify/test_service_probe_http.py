"""The service probe sends the same request as the service's users, with TLS for https URLs."""

import asyncio
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from pawl.core.model.settings.probes import ServiceProbe
from pawl.core.verify.prober.services import NodeList, ServiceProber
from support.pki import Authority


class Records(list[Any]):
    write = list.append


class Quiet(BaseHTTPRequestHandler):
    def log_message(self, *args: object) -> None:
        return


def first_record(server: ThreadingHTTPServer, url: str) -> Any:
    """Return the record of the service probe's first request, and stop the server."""
    records: Any = Records()

    async def run() -> None:
        nodes: Any = NodeList(None)  # type: ignore[arg-type]
        probe = ServiceProbe(name="shop", urls=(url,))
        sender = ServiceProber(probe, nodes, records, per_second=5.0, deadline=20.0)
        running = asyncio.create_task(sender.run())
        while not records:
            await asyncio.sleep(0.01)
        running.cancel()

    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        asyncio.run(run())
    finally:
        server.shutdown()
        server.server_close()
    return records[0]


def test_https_service_is_probed_with_its_full_url(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests: list[str] = []

    class Handler(Quiet):
        def do_GET(self) -> None:
            requests.append(self.path)
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    authority = Authority(tmp_path)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("shop"))
    server.socket = context.wrap_socket(
        server.socket, server_side=True, do_handshake_on_connect=False
    )
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca))
    record = first_record(server, f"https://127.0.0.1:{server.server_address[1]}/ready?full=1")
    assert (record.status, record.error) == (200, "")
    assert requests[0] == "/ready?full=1"


def test_response_body_may_end_when_the_connection_closes() -> None:
    """A response without a length ends when the server closes the connection (RFC 9112, 6.3)."""

    class Handler(Quiet):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"ready")

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    record = first_record(server, f"http://127.0.0.1:{server.server_address[1]}/")
    assert (record.status, record.error) == (200, "")


@pytest.mark.parametrize("status", [200, 503])
def test_early_hints_are_not_the_final_response(status: int) -> None:
    """Any number of interim responses may precede the final one (RFC 9110, 15.2)."""

    class Handler(Quiet):
        def do_GET(self) -> None:
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n")
            self.send_response(status)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    record = first_record(server, f"http://127.0.0.1:{server.server_address[1]}/")
    assert (record.status, record.ok) == (status, status == 200)


def test_truncated_response_is_a_failure() -> None:
    class Handler(Quiet):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Length", "100")
            self.end_headers()
            self.wfile.write(b"ready")

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    record = first_record(server, f"http://127.0.0.1:{server.server_address[1]}/")
    assert (record.status, record.error) == (0, "ConnectionLost: connection closed by the server")
