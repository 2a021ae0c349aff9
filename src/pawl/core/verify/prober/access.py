"""The route and credentials with which the prober reaches the Kubernetes API."""

import ssl
from dataclasses import replace
from urllib.parse import urlsplit

from pawl.core.kubeconfig.credential import Credential
from pawl.core.kubeconfig.login import Login
from pawl.core.model.errors import ConfigError
from pawl.core.verify.prober.proxy import Proxy
from pawl.core.verify.prober.transport import HttpRequest, Tunnel

AGENT = "pawl-probe"


class ApiAccess:
    """Access to the API at `endpoint` (host:port or URL).

    `context` is replaced when a credential plugin returns a new client certificate.

    Raises:
        ConfigError: The endpoint or the kubeconfig is invalid.
    """

    def __init__(self, login: Login, endpoint: str, tunnel: Tunnel | None = None) -> None:
        url = urlsplit(endpoint if "//" in endpoint else f"https://{endpoint}")
        if url.scheme != "https" or not url.hostname:
            raise ConfigError("api.endpoint", [f"{endpoint!r} is not an https address"])
        self.login, self.tunnel = login, tunnel
        self.host, self.port, self._prefix = url.hostname, url.port or 443, url.path.rstrip("/")
        self.server_name = login.context.cluster.tls_server_name or url.hostname
        proxy = login.context.proxy(url.geturl())
        self.proxy = Proxy(proxy, login.context.proxy_tls(proxy)) if proxy else None
        self.context, self._key_pair = self._tls(""), ""

    def authenticate(self, request: HttpRequest, credential: Credential) -> HttpRequest:
        """Return a request with its full path and headers, and update `context` for sending it."""
        if credential.key_pair != self._key_pair:
            self.context, self._key_pair = self._tls(credential.key_pair), credential.key_pair
        return replace(
            request,
            path=self._prefix + request.path,
            headers={"user-agent": AGENT, "accept": "application/json"} | request.headers,
            identity=tuple(self.login.headers(credential)),
        )

    def _tls(self, key_pair: str) -> ssl.SSLContext:
        context = self.login.context.tls(key_pair)
        context.set_alpn_protocols(["h2"])
        return context
