"""What is said of a server that does not answer: one short sentence, in the system's words."""

from __future__ import annotations

import socket
import ssl

import httpx2
import pytest

from pawl.core.adapters.deadlines import describe_request_failure


def _said(url: str) -> str:
    with httpx2.Client(trust_env=False) as client, pytest.raises(httpx2.HTTPError) as failed:
        client.get(url)
    return describe_request_failure(url, failed.value, 10.0)


def test_a_closed_port_is_one_sentence_for_all_paths() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    said = _said(f"https://127.0.0.1:{port}/api/v1/nodes")
    assert said == f"https://127.0.0.1:{port} cannot be reached: Connection refused"


def test_a_certificate_that_is_not_trusted_is_told_without_openssls_words() -> None:
    error = httpx2.ConnectError("[SSL: CERTIFICATE_VERIFY_FAILED] … (_ssl.c:1006)")
    error.__cause__ = refused = ssl.SSLCertVerificationError(1, "…")
    refused.verify_message = "certificate has expired"
    assert describe_request_failure("https://a:6443/version", error, 10.0) == (
        "https://a:6443 cannot be reached: its certificate is not trusted (certificate has expired)"
    )


def test_a_late_answer_names_what_was_asked() -> None:
    """A long list may be late where everything else is quick."""
    late = describe_request_failure("https://a:6443/api/v1/pods", httpx2.ReadTimeout(""), 10.0)
    assert late == "https://a:6443/api/v1/pods did not respond within 10 s"
    gone = describe_request_failure("https://a:6443/api/v1/pods", httpx2.ConnectTimeout(""), 10.0)
    assert gone == "https://a:6443 did not accept a connection within 3 s"
