"""Downloads public files, such as release notes and version files, over TLS with a size limit."""

import time

import httpx2

from pawl.core.adapters.config.semantics import is_loopback
from pawl.core.adapters.deadlines import root_cause
from pawl.core.adapters.download_retries import REQUIRED, RetryPolicy
from pawl.core.kubeconfig.http_clients import http_client
from pawl.core.model.errors import Unreachable


def is_secure_url(url: httpx2.URL | str) -> bool:
    """Return whether a URL is safe from tampering in transit: HTTPS, or HTTP to localhost."""
    parts = httpx2.URL(url)
    return parts.scheme == "https" or (parts.scheme == "http" and is_loopback(parts.host))


def fetch_page(url: str, *, max_bytes: int, retries: RetryPolicy = REQUIRED) -> bytes | None:
    """Download `url` and return its content, or None if the server returns 404.

    Raises:
        Unreachable: The request failed, the URL or a redirect is insecure, or the content exceeds
            `max_bytes` bytes.
    """
    errors: list[Exception] = []
    while True:
        try:
            return _read(url, max_bytes, retries.timeout)
        except (httpx2.HTTPError, httpx2.InvalidURL) as error:
            errors.append(error)
            if (delay := retries.next_delay(errors)) is None:
                raise Unreachable(f"{url} could not be read ({root_cause(error)})") from error
        time.sleep(delay)


def _require_tls(request: httpx2.Request) -> None:
    if not is_secure_url(request.url):
        raise Unreachable(
            f"refusing to read {request.url}: it could be modified in transit; use https"
        )


def _read(url: str, max_bytes: int, timeout: httpx2.Timeout) -> bytes | None:
    with (
        http_client(
            timeout=timeout, follow_redirects=True, event_hooks={"request": [_require_tls]}
        ) as client,
        client.stream("GET", url) as response,
    ):
        if response.status_code == httpx2.codes.NOT_FOUND:
            return None
        response.raise_for_status()
        data = bytearray()
        for chunk in response.iter_bytes():
            data += chunk
            if len(data) > max_bytes:
                raise Unreachable(f"{url} is unexpectedly large: more than {max_bytes} bytes")
        return bytes(data)
