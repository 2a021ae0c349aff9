"""HTTP client shared by the Prometheus and Alertmanager adapters, with TLS and authentication.

The token or password is read from its file for every request, because it can be rotated while pawl
runs. It is never sent over plain HTTP, except to a loopback address.
"""

import base64
import ssl
import time
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from urllib.parse import urlsplit

import anyio
import httpx2

from pawl.core import user_files
from pawl.core.adapters.bounded import request_bounded
from pawl.core.adapters.config.semantics import is_loopback
from pawl.core.adapters.deadlines import root_cause
from pawl.core.kubeconfig.http_clients import async_http_client
from pawl.core.kubeconfig.tls import client_context
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.settings.metrics import MetricsConfig

MAX_CLOCK_SKEW_SECONDS = 15.0
"""Maximum difference between the server's clock and the local clock, in seconds. This is the usual
scrape interval, so samples from before a change are not mistaken for samples after it."""
MAX_RESPONSE_BYTES = 256 << 20
"""Maximum size of a decompressed response. The largest response is a query over all pods: one hour
at a 15 s step is 241 points of 35 bytes per pod, so this fits 30,000 pods."""


class Http:
    """Sends HTTP requests to one monitoring server.

    Args:
        server_name: The server's name in error messages, such as "Prometheus".
        url: The base URL.
        config: Authentication, TLS and timeout settings.
    """

    def __init__(
        self,
        server_name: str,
        url: str,
        config: MetricsConfig,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.server_name = server_name
        self.url = url.rstrip("/")
        self.title = f"{server_name} at {self.url}"
        self._config = config
        self._clock = clock
        self._secret_file = config.password_file or config.token_file
        parts = urlsplit(self.url)
        if self._secret_file and parts.scheme != "https" and not is_loopback(parts.hostname or ""):
            raise ConfigError(
                "pawl.yaml",
                [
                    f"metrics: {url} is not https, so pawl will not send the secret "
                    f"{self._secret_file}"
                ],
            )
        verify = None
        if parts.scheme == "https":
            try:
                verify = client_context(ca_file=config.ca)
                if config.cert:
                    verify.load_cert_chain(config.cert, config.key or None)
            except (OSError, ssl.SSLError) as error:
                raise ConfigError("pawl.yaml", [f"metrics: certificates: {error}"]) from error
        self._client = async_http_client(verify, timeout=config.timeout, follow_redirects=False)

    async def request(
        self,
        method: str,
        path: str,
        *,
        form: dict[str, str] | None = None,
        body: bytes | None = None,
    ) -> httpx2.Response:
        """Send a request and return the response, regardless of its HTTP status.

        Raises:
            Unreachable: The request failed or timed out, or the server's clock is skewed.
        """
        headers = {}
        if self._secret_file:
            headers["Authorization"] = self._authorization()
        if self._config.tenant:
            headers["X-Scope-OrgID"] = self._config.tenant
        if body is not None:
            headers["Content-Type"] = "application/json"
        sent_at = self._clock()
        try:
            with anyio.fail_after(self._config.timeout):  # the client's timeout is per chunk
                response = await request_bounded(
                    self._client,
                    method,
                    f"{self.url}{path}",
                    self._config.timeout,
                    max_bytes=MAX_RESPONSE_BYTES,
                    data=form,
                    content=body,
                    headers=headers,
                )
        except (TimeoutError, httpx2.TimeoutException) as error:
            raise Unreachable(
                f"{self.title} did not respond within {self._config.timeout:g} s"
            ) from error
        except (httpx2.HTTPError, OSError) as error:  # ssl.SSLError is an OSError
            message = f"{self.title} cannot be reached: {root_cause(error)}"
            raise Unreachable(message) from error
        if skew := _clock_skew(response.headers.get("Date", ""), sent_at, self._clock()):
            raise Unreachable(
                f"the clock of {self.title} differs from the local clock by "
                f"{skew:+.0f} s, so its samples cannot be aligned with the run: set up time "
                "synchronization on both hosts"
            )
        return response

    def _authorization(self) -> str:
        """Build the Authorization header: basic auth if a user is set, otherwise a bearer token."""
        user = self._config.user
        try:
            secret = user_files.read_text(self._secret_file).strip()
            if not user and not secret.isascii():
                raise ValueError("a token must be ASCII text")
        except (OSError, ValueError) as error:
            raise Unreachable(
                f"the token or password for {self.server_name} cannot be read from "
                f"{self._secret_file}: {error}"
            ) from error
        if user:
            return f"Basic {base64.b64encode(f'{user}:{secret}'.encode()).decode()}"
        return f"Bearer {secret}"

    async def aclose(self) -> None:
        await self._client.aclose()


def _clock_skew(date: str, sent_at: float, received_at: float) -> float:
    """Return how many seconds the server's clock is ahead of the local clock.

    The server's time comes from the Date header (RFC 9110, 6.6.1). Returns 0 if the skew is within
    `MAX_CLOCK_SKEW_SECONDS` or the header is missing.
    """
    try:
        server_time = parsedate_to_datetime(date).timestamp()
    except ValueError:
        return 0.0
    if sent_at - MAX_CLOCK_SKEW_SECONDS <= server_time <= received_at + MAX_CLOCK_SKEW_SECONDS:
        return 0.0
    return server_time - received_at
