"""The HTTP clients for every server outside the cluster, such as mirrors, Prometheus and Slack.

They select the proxy of each request with `environment_proxy`, also after a redirect. httpx2's own
selection differs from kubectl's: it ignores CIDR ranges in $NO_PROXY, and does not exempt loopback.
"""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlsplit

import httpx2
from socksio import SOCKSError

from pawl.core.kubeconfig.proxies import environment_proxy, is_valid_proxy, proxy_variable
from pawl.core.model.text import single_line

_NOT_CONNECTED = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.ProxyError, SOCKSError)


def http_client(tls: ssl.SSLContext | None = None, **options: Any) -> httpx2.Client:
    """Return a client that verifies servers with `tls`, or else with the system trust store.

    A request raises `httpx2.ProxyError` if it cannot connect through its proxy. That message names
    the proxy, and contains neither its password nor the request's path.
    """
    return httpx2.Client(transport=_Transport(tls), trust_env=False, **options)


def async_http_client(tls: ssl.SSLContext | None = None, **options: Any) -> httpx2.AsyncClient:
    """Return the asynchronous equivalent of `http_client`."""
    return httpx2.AsyncClient(transport=_AsyncTransport(tls), trust_env=False, **options)


@contextmanager
def _route(request: httpx2.Request) -> Iterator[str | None]:
    """Yield the proxy for a request, and name it in the error if the connection fails."""
    url = str(request.url)
    proxy, variable = environment_proxy(url), proxy_variable(url)
    if proxy and not is_valid_proxy(proxy):
        raise httpx2.ProxyError(f"${variable} is not a valid http://, https:// or socks5:// URL")
    try:
        yield proxy
    except _NOT_CONNECTED as error:
        if not proxy:
            raise
        address = urlsplit(proxy).netloc.rpartition("@")[2]
        raise httpx2.ProxyError(
            f"no connection through the proxy {address}: {single_line(str(error)) or 'timed out'}; "
            f"check ${variable}, or add the server to $NO_PROXY"
        ) from error


class _Transport(httpx2.BaseTransport):
    """Keeps one connection pool for each proxy, and one for direct connections."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._pools: dict[str | None, httpx2.HTTPTransport] = {}

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        with _route(request) as proxy:
            if proxy not in self._pools:
                self._pools[proxy] = httpx2.HTTPTransport(verify=self._tls or True, proxy=proxy)
            return self._pools[proxy].handle_request(request)

    def close(self) -> None:
        for pool in self._pools.values():
            pool.close()


class _AsyncTransport(httpx2.AsyncBaseTransport):
    """The asynchronous equivalent of `_Transport`."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._pools: dict[str | None, httpx2.AsyncHTTPTransport] = {}

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        with _route(request) as proxy:
            if proxy not in self._pools:
                verify = self._tls or True
                self._pools[proxy] = httpx2.AsyncHTTPTransport(verify=verify, proxy=proxy)
            return await self._pools[proxy].handle_async_request(request)

    async def aclose(self) -> None:
        for pool in list(self._pools.values()):
            await pool.aclose()
