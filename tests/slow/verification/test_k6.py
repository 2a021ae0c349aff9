"""Verification packs with real k6, against an HTTP and WebSocket server on loopback."""

import base64
import hashlib
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import anyio
import pytest
import yaml

from pawl.app.factories.packs import pack_runner
from support.cluster_states import cluster, config
from support.third_party import conda_package

pytestmark = [pytest.mark.full, pytest.mark.conda]

SCRIPTS = {
    "http": """
        import http from 'k6/http';
        export const options = {iterations: 5, thresholds: {http_req_failed: ['rate<0.01']}};
        export default function () { http.get(`http://${__ENV.TARGET}`); }
    """,
    "websocket": """
        import ws from 'k6/ws';
        import {check} from 'k6';
        export const options = {thresholds: {checks: ['rate==1']}};
        export default function () {
          let received = '';
          ws.connect(`ws://${__ENV.TARGET}`, {}, (socket) => {
            socket.on('message', (text) => { received = text; socket.close(); });
          });
          check(received, {'the greeting arrives': (text) => text === 'hello'});
        }
    """,
    "exception": "export default function () { throw new Error('boom'); }",
    "syntax error": "export default function ( {",
}
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
"""RFC 6455, section 1.3."""


class Shop(BaseHTTPRequestHandler):
    """Returns 503 for /down. A WebSocket gets a greeting, except at /dropped."""

    def do_GET(self) -> None:
        key = self.headers.get("Sec-WebSocket-Key")
        if self.path == "/down" or not key:
            self.send_response(503 if self.path == "/down" else 200)
            self.end_headers()
            return
        digest = hashlib.sha1((key + WEBSOCKET_GUID).encode()).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.end_headers()
        if self.path != "/dropped":
            self.wfile.write(b"\x81\x05hello")
            self.rfile.read(2)  # the client's close frame


@pytest.fixture(scope="module")
def shop() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Shop) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("script", "path", "verdict", "output"),
    [
        ("http", "/", "pass", "0 out of 5"),
        ("http", "/down", "fail", "'http_req_failed' have been crossed"),
        ("websocket", "/", "pass", "✓ the greeting arrives"),
        ("websocket", "/dropped", "fail", "✗ the greeting arrives"),
        ("websocket", "/down", "fail", "✗ the greeting arrives"),
        ("exception", "/", "error", "boom"),
        ("syntax error", "/", "error", "load.js:1:"),
    ],
)
def test_k6_result_becomes_the_verdict(
    shop: str, tmp_path: Path, script: str, path: str, verdict: str, output: str
) -> None:
    k6 = conda_package("k6", "1.2.3") / "bin"
    env = {"PATH": str(k6), "TARGET": shop + path, "K6_NO_USAGE_REPORT": "true"}
    pack = {"pack": "shop", "checks": [{"name": "load", "k6": "load.js", "env": env}]}
    (tmp_path / "load.js").write_text(SCRIPTS[script])
    (tmp_path / "pack.yaml").write_text(yaml.safe_dump(pack))
    runner = pack_runner(
        tmp_path / "pack.yaml", config(cluster()), pytest.fail, tmp_path / "kubeconfig"
    )
    (outcome,) = anyio.run(runner.make, "after")
    assert outcome.verdict == verdict, outcome
    assert output in outcome.output
