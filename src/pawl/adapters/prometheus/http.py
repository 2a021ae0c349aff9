"""One HTTP client for both: TLS against the given CA, a token or password that is read anew for
each request.

It is read from its file each time because tokens are rotated under a running process. It is never
sent over plain HTTP except to this machine itself.
"""

from __future__ import annotations

import base64
import ssl
import time
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from pathlib import Path
from urllib.parse import urlsplit

import anyio
import httpx2

from pawl.adapters.bounded import whole
from pawl.adapters.config.semantics import is_loopback
from pawl.adapters.deadlines import cause
from pawl.model.errors import ConfigError, Unreachable
from pawl.model.settings.metrics import MetricsConfig

CLOCK_OFF = 15.0
"""Seconds by which the server's clock may differ from ours: the usual scrape interval, so that what
was measured before a change is never taken for what came after it."""
MOST = 256 << 20
"""Bytes of an answer, unpacked. The largest is that of a gate over all pods: an hour at a step of
15 s is 241 points of 35 bytes for each, so 30,000 pods fit."""


class Http:
    """Requests below one base URL. `who` names the server in sentences ("Prometheus"); `config`
    says how to log in, and how long to wait."""

    def __init__(
        self, who: str, url: str, config: MetricsConfig, clock: Callable[[], float] = time.time
    ) -> None:
        self.who = who
        self.url = url.rstrip("/")
        self._config = config
        self._clock = clock
        self._secret = config.password_file or config.token_file
        parts = urlsplit(self.url)
        if self._secret and parts.scheme != "https" and not is_loopback(parts.hostname or ""):
            raise ConfigError(
                "pawl.yaml",
                [f"metrics: {url} is not https, so what {self._secret} holds is not sent to it"],
            )
        verify: ssl.SSLContext | bool = True
        if parts.scheme == "https":
            try:
                verify = ssl.create_default_context(cafile=config.ca or None)
                if config.cert:
                    verify.load_cert_chain(config.cert, config.key or None)
            except (OSError, ssl.SSLError) as error:
                raise ConfigError("pawl.yaml", [f"metrics: certificates: {error}"]) from error
        self._client = httpx2.AsyncClient(
            verify=verify, trust_env=False, timeout=config.timeout, follow_redirects=False
        )

    async def request(
        self,
        method: str,
        path: str,
        *,
        form: dict[str, str] | None = None,
        body: bytes | None = None,
    ) -> httpx2.Response:
        """Return the answer whatever its status; raise `Unreachable` if there is none."""
        headers = {}
        if self._secret:
            headers["Authorization"] = self._login()
        if self._config.tenant:
            headers["X-Scope-OrgID"] = self._config.tenant
        if body is not None:
            headers["Content-Type"] = "application/json"
        asked = self._clock()
        try:
            with anyio.fail_after(self._config.timeout):  # the client's own is for each piece
                response = await whole(
                    self._client,
                    method,
                    f"{self.url}{path}",
                    self._config.timeout,
                    most=MOST,
                    data=form,
                    content=body,
                    headers=headers,
                )
        except (TimeoutError, httpx2.TimeoutException) as error:
            raise Unreachable(
                f"{self.who} at {self.url} did not answer within {self._config.timeout:g} s"
            ) from error
        except (httpx2.HTTPError, OSError) as error:  # ssl.SSLError is an OSError
            said = f"{self.who} at {self.url} cannot be reached: {cause(error)}"
            raise Unreachable(said) from error
        if off := _off(response.headers.get("Date", ""), asked, self._clock()):
            raise Unreachable(
                f"the clock of {self.who} at {self.url} is {off:+.0f} s off this machine's, so its "
                "times cannot be put beside the run's: set up time synchronisation on both"
            )
        return response

    def _login(self) -> str:
        """Return how this process proves who it is: by name and password, or by a token."""
        user = self._config.user
        try:
            secret = Path(self._secret).read_text(encoding="utf-8" if user else "ascii").strip()
        except (OSError, UnicodeDecodeError) as error:
            raise Unreachable(
                f"the token or password for {self.who} cannot be read from {self._secret}: {error}"
            ) from error
        if user:
            return f"Basic {base64.b64encode(f'{user}:{secret}'.encode()).decode()}"
        return f"Bearer {secret}"

    async def aclose(self) -> None:
        await self._client.aclose()


def _off(date: str, asked: float, answered: float) -> float:
    """Seconds that the server's clock is ahead of ours, by the Date of an answer (RFC 9110, 6.6.1);
    0 within `CLOCK_OFF`, or where it tells none."""
    try:
        told = parsedate_to_datetime(date).timestamp()
    except ValueError:
        return 0.0
    if asked - CLOCK_OFF <= told <= answered + CLOCK_OFF:
        return 0.0
    return told - answered
