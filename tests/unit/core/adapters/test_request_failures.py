"""A failed request is described in one short sentence that uses the system's error text."""

import socket
import ssl
from pathlib import Path

import httpx2
import pytest

from pawl.core.adapters.bounded import request_bounded
from pawl.core.adapters.deadlines import describe_request_failure
from support.fake_api_server import fake_api
from support.slow_link import SlowLink


def _failure_message(url: str) -> str:
    with httpx2.Client(trust_env=False) as client, pytest.raises(httpx2.HTTPError) as failed:
        client.get(url)
    return describe_request_failure(url, failed.value, 10.0)


def test_closed_port_message_omits_the_path() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    message = _failure_message(f"https://127.0.0.1:{port}/api/v1/nodes")
    assert message == f"https://127.0.0.1:{port} cannot be reached: Connection refused"


def test_untrusted_certificate_message_omits_openssl_internals() -> None:
    error = httpx2.ConnectError("[SSL: CERTIFICATE_VERIFY_FAILED] … (_ssl.c:1006)")
    error.__cause__ = refused = ssl.SSLCertVerificationError(1, "…")
    refused.verify_message = "certificate has expired"
    assert describe_request_failure("https://a:6443/version", error, 10.0) == (
        "https://a:6443 cannot be reached: its certificate is not trusted (certificate has expired)"
    )


def test_read_timeout_names_the_requested_path() -> None:
    """A long list can time out while all other requests are fast."""
    late = describe_request_failure("https://a:6443/api/v1/pods", httpx2.ReadTimeout(""), 10.0)
    assert (
        late
        == "https://a:6443/api/v1/pods did not respond within 10 s (see `policy.timeouts.read`)"
    )
    gone = describe_request_failure("https://a:6443/api/v1/pods", httpx2.ConnectTimeout(""), 10.0)
    assert (
        gone == "https://a:6443 did not accept a connection within 3 s (see `policy.timeouts.read`)"
    )


@pytest.mark.anyio
async def test_tls_handshake_may_take_longer_than_the_connect_timeout(tmp_path: Path) -> None:
    async with (
        fake_api(tmp_path, {"/version": (200, {})}) as (api, _),
        SlowLink(1.2).listen("127.0.0.3", api.port),
        httpx2.AsyncClient(
            verify=False, trust_env=False, timeout=httpx2.Timeout(60, connect=1)
        ) as client,
    ):
        response = await request_bounded(client, "GET", f"https://127.0.0.3:{api.port}/version", 60)
    assert response.status_code == 200
