"""An HTTP transport that applies a kubeconfig's credentials, TLS settings and proxy."""

import httpx2
from socksio import SOCKSError

from pawl.core.adapters.transports import TransportFactory, keepalive_transport
from pawl.core.kubeconfig.credential import Credential
from pawl.core.kubeconfig.login import Login


class KubeTransport(httpx2.AsyncBaseTransport):
    """Authenticates Kubernetes API requests, and retries once with new credentials after a 401.

    A proxy takes precedence over `factory` for `endpoint`, because kubectl uses that route.

    Raises:
        ConfigError: The kubeconfig's certificates or proxy are invalid.
    """

    def __init__(self, login: Login, endpoint: str, factory: TransportFactory) -> None:
        self._login, self._factory = login, factory
        self._endpoint = httpx2.URL(endpoint)
        self._pools: dict[tuple[str, str | None, bool], httpx2.AsyncBaseTransport] = {}
        self._pool(self._endpoint, "")

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        credential = await self._login.credential()
        response = await self._send(request, credential)
        if response.status_code == 401 and self._login.reject(credential):
            await response.aclose()
            return await self._send(request, await self._login.credential())
        return response

    async def _send(self, request: httpx2.Request, credential: Credential) -> httpx2.Response:
        identity = [(k.encode(), v.encode()) for k, v in self._login.headers(credential)]
        authenticated = httpx2.Request(
            request.method,
            request.url,
            headers=[*request.headers.raw, *identity],
            stream=request.stream,
            extensions=request.extensions,
        )
        # Like client-go, close the connections that use a previous client certificate.
        for pool in [self._pools.pop(k) for k in list(self._pools) if k[0] != credential.key_pair]:
            await pool.aclose()
        pool = self._pool(request.url, credential.key_pair)
        try:
            return await pool.handle_async_request(authenticated)
        except SOCKSError as error:
            raise httpx2.ProxyError("the SOCKS proxy did not open a tunnel") from error

    def _pool(self, url: httpx2.URL, key_pair: str) -> httpx2.AsyncBaseTransport:
        context = self._login.context
        proxy_url = context.proxy(str(url))
        requires_proxy = bool(proxy_url) and url.netloc == self._endpoint.netloc
        key = (key_pair, proxy_url, requires_proxy)
        if key not in self._pools:
            tls = context.tls(key_pair)
            proxy = None
            if proxy_url:
                proxy = httpx2.Proxy(proxy_url, ssl_context=context.proxy_tls(proxy_url))
            custom = None if requires_proxy else self._factory(tls)
            self._pools[key] = custom or keepalive_transport(tls, proxy)
        return self._pools[key]

    async def aclose(self) -> None:
        for pool in list(self._pools.values()):
            await pool.aclose()
