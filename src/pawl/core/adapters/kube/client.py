"""An HTTP client for the Kubernetes API, via the cluster endpoint or a specific API server.

msgspec decodes each response into structs that contain only the fields that pawl uses. This is
many times faster than building full models of the objects.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import anyio
import anyio.lowlevel
import httpx2
import msgspec

from pawl.core.adapters.bounded import (
    LineSplitter,
    read_body,
    request_bounded,
    stream_body,
    stream_request,
)
from pawl.core.adapters.deadlines import describe_request_failure, http_timeout
from pawl.core.adapters.kube.list_cache import ListCache
from pawl.core.adapters.kube.objects import Failure, IgnoredResponse, Page, ScanPage
from pawl.core.adapters.kube.transport import KubeTransport
from pawl.core.adapters.kube.watch_cache import ObjectIdentity, WatchCache
from pawl.core.adapters.served_certificate import served_certificate
from pawl.core.adapters.transports import TransportFactory, default_transport
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.credential import CredentialsUnavailable
from pawl.core.kubeconfig.files import kubeconfig_error
from pawl.core.kubeconfig.login import Login
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import Certificate
from pawl.core.model.json_input import decode_json
from pawl.core.model.pawl_version import __version__

JSON = "application/json"
PAGE_SIZE = 500
SCAN_PAGE_BYTES = 2_000_000
"""The target size of a page in a scan, so that large annotations do not increase memory use."""
FIRST_SCAN_LIMIT, MIN_SCAN_LIMIT, MAX_SCAN_LIMIT = 100, 10, 1000
CONFLICT_ATTEMPTS = 5
BUSY_SECONDS = 1.0
BUSY = (408, 429, 500, 502, 503, 504)
"""HTTP statuses of transient errors. An API server returns 500 for most etcd errors and for
webhooks that it cannot call."""
GONE = 410
"""The HTTP status for a resource version that etcd has compacted. A watch or paginated list cannot
continue from that version."""
AGENT = f"pawl/{__version__}"
WEBHOOK_FAILURE = "failed calling webhook"
WEBHOOK_DENIAL_PREFIX = 'admission webhook "'
"""The prefix of the API's error message for a webhook denial (apiserver, webhook/errors)."""


class KubeRefused(StepFailed):
    """The Kubernetes API rejected a request.

    `code` is the HTTP status, and `failure` is the Status object in the response.
    """

    def __init__(self, message: str, code: int, failure: Failure) -> None:
        self.code = code
        self.failure = failure
        super().__init__(message)


class KubeDenied(KubeRefused):
    """An admission webhook denied a request.

    A webhook can choose any status, reason and causes, so pawl ignores them: `code` is always 403,
    and `failure` contains only the message.
    """


class KubeBusy(KubeRefused, Unreachable):
    """The Kubernetes API is temporarily unavailable.

    The API server is starting, stopping or overloaded, or etcd has no leader or a stalled disk. As
    with an unreachable server, the outcome of the request is unknown.
    """


class KubeClient:
    """A Kubernetes API client that fails over to individual API servers.

    Args:
        kubeconfig: The kubeconfig file with the credentials, or a login to share with other
            clients.
        endpoint: The cluster endpoint, or "" to use the server in the kubeconfig.
        timeout: The timeout of one request, in seconds. A large response may take longer (see
            `bounded.stream_body`).
        servers: Returns the URLs of the API servers, which are tried in order if the endpoint does
            not respond.
        gathered: The cache for list responses.
        transport_factory: Creates the HTTP transport.
        direct_server_name: The TLS server name for requests that bypass the endpoint.
    """

    def __init__(
        self,
        kubeconfig: Path | Login,
        endpoint: str,
        timeout: float,
        servers: Callable[[], Sequence[str]] = tuple,
        gathered: ListCache | None = None,
        transport_factory: TransportFactory = default_transport,
        direct_server_name: str = "",
    ) -> None:
        self.login = (
            kubeconfig if isinstance(kubeconfig, Login) else Login(current_context(kubeconfig))
        )
        context = self.login.context
        self.timeout = timeout
        self._endpoint = (endpoint or context.cluster.server).rstrip("/")
        if not self._endpoint.startswith("https://"):
            raise kubeconfig_error(context.path, f"its server {self._endpoint} is not https")
        self._servers = servers
        self.gathered = gathered or ListCache()
        self.followed = WatchCache()
        self._server_name = context.cluster.tls_server_name
        self._direct_server_name = direct_server_name or self._server_name
        try:
            self._client = httpx2.AsyncClient(
                trust_env=False,
                timeout=http_timeout(timeout),
                headers={"User-Agent": AGENT, "Accept": JSON},
                transport=KubeTransport(self.login, self._endpoint, transport_factory),
            )
        except httpx2.InvalidURL as error:
            raise kubeconfig_error(
                context.path, f"its `server` or `proxy-url` is not a valid URL: {error}"
            ) from error

    def _tls_extensions(self, url: str) -> dict[str, str]:
        """Return the request extensions that override the TLS server name for a URL."""
        is_direct = not url.startswith(f"{self._endpoint}/")
        name = self._direct_server_name if is_direct else self._server_name
        return {"sni_hostname": name} if name else {}

    async def get[T](
        self, path: str, kind: type[T], params: Mapping[str, str] | None = None, base: str = ""
    ) -> T:
        return self._decode(path, await self.raw(path, params, base=base), kind)

    async def find[T](self, path: str, kind: type[T], *codes: int) -> T | None:
        """Get an object, or return None if the API responds with 404 or one of `codes`."""
        try:
            return await self.get(path, kind)
        except KubeRefused as error:
            if error.code in (404, *codes):
                return None
            raise

    async def raw(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        accept: str = JSON,
        base: str = "",
    ) -> bytes:
        """Send a GET request and return the undecoded response body."""

        async def fetch(accept: str) -> bytes:
            headers = {"Accept": accept}
            response = await self._request("GET", path, base=base, params=params, headers=headers)
            return response.content

        if self.gathered.open and params and "limit" in params:
            return await self.gathered.page(path, params, accept, fetch)
        return await fetch(accept)

    async def certificate(self, base: str) -> Certificate | None:
        """Return the certificate that one API server presents, or None if it does not respond."""
        extensions = self._tls_extensions(f"{base}/")
        return await served_certificate(self._client, base, self.timeout, extensions=extensions)

    async def text(self, path: str, base: str) -> tuple[int, str]:
        """Return a response's status and body, even for errors such as a 500 from /readyz."""
        response = await self._send("GET", f"{base}{path}", None, None, {})
        return response.status_code, response.text

    async def lines(
        self,
        path: str,
        base: str,
        params: Mapping[str, str] | None = None,
        idle_timeout: float | None = None,
        on_open: Callable[[], None] = lambda: None,
    ) -> AsyncGenerator[str]:
        r"""Yield a response body line by line, and close the connection when the caller stops.

        Lines are split only at "\\n", because objects may contain other characters that Python
        treats as line breaks.

        For watches, set `idle_timeout`: the minimum transfer rate is then not enforced, and the
        request fails after that many seconds without data. `on_open` is called when the server has
        accepted the request.
        """
        url = f"{base}{path}"
        await self.login.credential()
        seconds = idle_timeout or self.timeout
        timeout = httpx2.Timeout(self.timeout, read=seconds)
        options: dict[str, Any] = {
            "params": params,
            "timeout": timeout,
            "extensions": self._tls_extensions(url),
        }
        try:
            async with stream_request(self._client, "GET", url, seconds, **options) as response:
                if response.status_code != 200:
                    self._raise_error(path, await read_body(response, self.timeout))
                on_open()
                lines = LineSplitter(url)
                async for data in (
                    response.aiter_bytes() if idle_timeout else stream_body(response, seconds)
                ):
                    for line in lines.feed(data):
                        yield line.decode("utf-8", "replace")
        except httpx2.ReadTimeout as error:
            raise Unreachable(describe_request_failure(url, error, seconds)) from error
        except (httpx2.HTTPError, OSError) as error:
            raise self._unreachable(url, error) from error

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return the API base URLs in the order in which they are tried."""
        return (self._endpoint, *self._servers())

    async def list_all[T](
        self,
        path: str,
        item: type[T],
        params: Mapping[str, str] | None = None,
        *,
        followed: bool = False,
    ) -> list[T]:
        """Return all objects of a Kubernetes list request. The arguments are the same as for the
        `pages` method."""
        return [o async for page in self.pages(path, item, params, followed=followed) for o in page]

    async def raw_pages(self, path: str) -> AsyncIterator[tuple[list[bytes], str]]:
        """Yield each page of a Kubernetes list as undecoded objects, with the resourceVersion from
        which a watch can start."""
        async for page, _ in self.paginate(path, msgspec.Raw):
            yield [bytes(o) for o in page.items or ()], page.metadata.resource_version

    async def pages[T](
        self,
        path: str,
        item: type[T],
        params: Mapping[str, str] | None = None,
        *,
        followed: bool = False,
        accept: str = JSON,
    ) -> AsyncIterator[tuple[T, ...]]:
        """Yield a Kubernetes list in decoded pages of `PAGE_SIZE` objects, without keeping the
        whole list in memory.

        If `followed` is set and a watch keeps the list current, read from the watch cache instead
        of the API.
        """
        if followed and not params and (cached := await self.followed.objects(path)) is not None:
            while batch := tuple(self._decode(path, o, item) for o in islice(cached, PAGE_SIZE)):
                yield batch
                await anyio.lowlevel.checkpoint()
            return
        async for page, _ in self.paginate(path, item, params, accept):
            yield page.items or ()

    async def paginate[T](
        self,
        path: str,
        item: type[T],
        params: Mapping[str, str] | None = None,
        accept: str = JSON,
        *,
        scan: bool = False,
        base: str = "",
    ) -> AsyncIterator[tuple[Page[T], bytes]]:
        """Yield each page of a Kubernetes list, both decoded and as the response body.

        Args:
            scan: Whether this is a long list of arbitrary objects. The page limit then adapts to
                their size, and an expired continue token is replaced once by the token in the
                error. The pages are then not a consistent snapshot, so a drain or a watch must not
                use this.
            base: The URL of one API server. By default, the cluster endpoint is used.

        Raises:
            KubeRefused: The API rejected a request.
            Unreachable: The API did not respond, or a response could not be decoded.
        """
        kind: Any = ScanPage if scan else Page
        query = {"limit": str(FIRST_SCAN_LIMIT if scan else PAGE_SIZE), **(params or {})}
        while True:
            try:
                body = await self.raw(path, query, accept=accept, base=base)
            except KubeRefused as error:
                if not (scan and error.code == GONE and (token := error.failure.metadata.more)):
                    raise
                body = await self.raw(path, query | {"continue": token}, accept=accept, base=base)
            page: Page[T] = self._decode(path, body, kind[item])
            yield page, body
            if not page.metadata.more:
                return
            query["continue"] = page.metadata.more
            if scan:
                limit = SCAN_PAGE_BYTES * max(len(page.items or ()), 1) // len(body)
                query["limit"] = str(min(max(limit, MIN_SCAN_LIMIT), MAX_SCAN_LIMIT))

    async def send[T](
        self,
        method: str,
        path: str,
        body: Any,
        kind: type[T],
        *,
        patch: bool = False,
        dry_run: bool = False,
        strict: bool = False,
    ) -> T:
        """Send a write request and return the response. Raises `KubeRefused` unless it is 2xx.

        With `strict`, the API server rejects unknown fields (since Kubernetes 1.25).
        """
        content = "application/merge-patch+json" if patch else JSON
        params = {"fieldManager": "pawl", **({"dryRun": "All"} if dry_run else {})}
        if strict:
            params["fieldValidation"] = "Strict"
        response = await self._request(
            method,
            path,
            params=params if method in ("POST", "PUT", "PATCH") else None,
            body=msgspec.json.encode(body) if body is not None else None,
            headers={"Content-Type": content},
        )
        return self._decode(path, response.content, kind)

    async def done(
        self, method: str, path: str, body: Any, *tolerated_codes: int, patch: bool = False
    ) -> bool:
        """Send a write request, and return False if the API rejects it with a status in
        `tolerated_codes`."""
        try:
            await self.send(method, path, body, IgnoredResponse, patch=patch)
        except KubeRefused as error:
            if error.code in tolerated_codes:
                return False
            raise
        return True

    async def update[T](
        self,
        path: str,
        kind: type[T],
        change: Callable[[T], dict[str, Any] | None],
        action: str,
        *,
        missing_ok: bool = False,
    ) -> T | None:
        """Read an object, and apply the merge patch that `change` returns for it, if any.

        The patch has a resource version precondition, and a conflict starts another attempt.
        `action` completes the error message "cannot ...".

        Returns:
            The object before the patch, or None if it does not exist and `missing_ok` is set.
        """
        for _ in range(CONFLICT_ATTEMPTS):
            try:
                body = await self.raw(path)
            except KubeRefused as error:
                if error.code == 404 and missing_ok:
                    return None
                raise
            current = self._decode(path, body, kind)
            if (patch := change(current)) is None:
                return current
            version = self._decode(path, body, ObjectIdentity).metadata.resource_version
            patch.setdefault("metadata", {})["resourceVersion"] = version
            if await self.done("PATCH", path, patch, 404, 409, patch=True):
                return current
        raise Temporary(f"cannot {action}: repeated update conflicts", delay=2.0)

    async def _request(
        self,
        method: str,
        path: str,
        *,
        base: str = "",
        params: Mapping[str, str] | None = None,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> httpx2.Response:
        bases = [base] if base else dict.fromkeys(self.addresses)
        reasons: list[str] = []
        for candidate in bases:
            try:
                response = await self._send(
                    method, f"{candidate}{path}", params, body, dict(headers or {})
                )
            except CredentialsUnavailable:
                raise
            except Unreachable as error:
                reasons.append(str(error))
                continue
            if response.status_code >= 300:
                self._raise_error(path, response)
            return response
        raise Unreachable("; ".join(dict.fromkeys(reasons)))

    async def _send(
        self,
        method: str,
        url: str,
        params: Mapping[str, str] | None,
        body: bytes | None,
        headers: dict[str, str],
    ) -> httpx2.Response:
        await self.login.credential()  # a login may take longer than the request timeout
        for is_last_attempt in (False, True):
            try:
                response = await request_bounded(
                    self._client,
                    method,
                    url,
                    self.timeout,
                    params=params,
                    content=body,
                    headers=headers,
                    extensions=self._tls_extensions(url),
                )
            except (httpx2.RemoteProtocolError, httpx2.ReadError, httpx2.WriteError) as error:
                # A stopping API server closed a pooled connection. Every write is safe to retry,
                # because it includes a UID or a resource version, or is idempotent.
                if is_last_attempt:
                    raise self._unreachable(url, error) from error
                continue
            except (httpx2.HTTPError, OSError) as error:
                raise self._unreachable(url, error) from error
            busy = response.status_code in (429, 503) and "Retry-After" in response.headers
            if busy and not is_last_attempt and "/eviction" not in url and "/readyz" not in url:
                # The API server may be shutting down; the next connection reaches another server.
                await anyio.sleep(BUSY_SECONDS)
                continue
            return response
        return response

    def _unreachable(self, url: str, error: Exception) -> Unreachable:
        message = describe_request_failure(url, error, self.timeout)
        if url.startswith(f"{self._endpoint}/") and (proxy := self.login.context.proxy(url)):
            message += f" (through the proxy {httpx2.URL(proxy).netloc.decode()})"
        return Unreachable(message)

    @staticmethod
    def _raise_error(path: str, response: httpx2.Response) -> None:
        try:
            failure = decode_json(response.content, Failure)
        except msgspec.DecodeError:
            failure = Failure(message=response.text.strip()[:300])
        message = failure.message or f"HTTP {response.status_code}"
        why = f"the API refused {path}: {message}"
        if message.startswith(WEBHOOK_DENIAL_PREFIX):
            raise KubeDenied(why, 403, Failure(message=message, code=403))
        kind = KubeBusy if response.status_code in BUSY else KubeRefused
        raise kind(why, response.status_code, failure)

    @staticmethod
    def _decode[T](path: str, body: bytes, kind: type[T]) -> T:
        try:
            return decode_json(body, kind)
        except msgspec.DecodeError as error:
            raise Unreachable(f"cannot parse the API's response to {path}: {error}") from error

    async def aclose(self) -> None:
        await self._client.aclose()
