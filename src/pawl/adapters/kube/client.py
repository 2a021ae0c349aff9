"""Requests to the API, by its common endpoint or to one API server's own address.

Bodies stay raw bytes, decoded by msgspec into structs of only the fields that are read. That is why
20,000 pods cost 1 to 2 s instead of the half minute of a client that builds whole models
(bench/status.py).
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

import anyio
import anyio.lowlevel
import httpx2
import msgspec

from pawl import __version__
from pawl.adapters.bounded import Lines, begin, paced, read, whole
from pawl.adapters.deadlines import unanswered, within
from pawl.adapters.kube.credentials import auth_of, impersonation
from pawl.adapters.kube.followed import Followed
from pawl.adapters.kube.list_cache import ListCache
from pawl.adapters.kube.objects import Anything, Failure, Page
from pawl.adapters.ways import Way, directly, kept_alive
from pawl.model.errors import StepFailed, Unreachable
from pawl.probes.kubeconfig import current, unusable

T = TypeVar("T")
JSON = "application/json"
PAGE = 500
UNREADABLE = (msgspec.DecodeError, RecursionError)
"""What an answer that is no JSON of its kind raises, or one that is nested too deep."""
BUSY_SECONDS = 1.0
BUSY = (408, 429, 500, 502, 503, 504)
"""HTTP statuses of an answer that may be another one a moment later. 500 is what an API server says
of most that goes wrong in etcd, and of a webhook that it cannot call."""
GONE = 410
"""The API knows no more what was at a version (its etcd was compacted): a watch or a list cannot go
on from there."""
AGENT = f"pawl/{__version__}"
DENIAL = 'admission webhook "'
"""How the API begins what it says of a webhook's denial (apiserver, webhook/errors)."""


class KubeRefused(StepFailed):
    """The API said no. `code` is the HTTP status, `failure` its Status object."""

    def __init__(self, message: str, code: int, failure: Failure) -> None:
        self.code = code
        self.failure = failure
        super().__init__(message)


class KubeDenied(KubeRefused):
    """An admission webhook said no. It chooses status, reason and causes of that answer, so `code`
    is 403 whatever it chose, and `failure` holds its words alone."""


class KubeBusy(KubeRefused, Unreachable):
    """The API could not answer just now: it starts, ends, is flooded, or its etcd has no leader or
    a disk that stalls. Nothing is decided by that, as by a server that is silent."""


class KubeClient:
    """`endpoint` is the common one ("": the kubeconfig's); `servers` gives API servers' own URLs,
    which are tried in turn when nothing answers there. `timeout` is the deadline of one request;
    a large answer may take longer (`bounded.paced`). `gathered` keeps the lists while somebody
    gathers them. `way` leads there."""

    def __init__(
        self,
        kubeconfig: Path,
        endpoint: str,
        timeout: float,
        servers: Callable[[], Sequence[str]] = tuple,
        gathered: ListCache | None = None,
        way: Way = directly,
    ) -> None:
        context = current(kubeconfig)
        self.timeout = timeout
        self._endpoint = (endpoint or context.cluster.server).rstrip("/")
        if not self._endpoint.startswith("https://"):
            raise unusable(kubeconfig, f"its server {self._endpoint} is not https")
        self._servers = servers
        self.gathered = gathered or ListCache()
        self.followed = Followed()
        name = context.cluster.tls_server_name
        self._verified = {"sni_hostname": name} if name else {}
        """What each request says of the server's certificate, if that does not name its address."""
        tls = context.tls()
        headers = [("User-Agent", AGENT), ("Accept", JSON), *impersonation(context)]
        try:
            httpx2.URL(self._endpoint)
            self._client = httpx2.AsyncClient(
                auth=auth_of(context),
                trust_env=False,
                timeout=within(timeout),
                headers=httpx2.Headers(headers, encoding="utf-8"),
                transport=way(tls) or kept_alive(tls, context.proxy()),
            )
        except httpx2.InvalidURL as error:
            raise unusable(kubeconfig, f"its `server` or `proxy-url` is no URL: {error}") from error

    async def get(
        self, path: str, kind: type[T], params: Mapping[str, str] | None = None, base: str = ""
    ) -> T:
        return self._decode(path, await self.raw(path, params, base=base), kind)

    async def find(self, path: str, kind: type[T], *codes: int) -> T | None:
        """As `get`; None where the API refuses with one of `codes`, or 404: there is none."""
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
        """Return the body as it is; the caller decodes it."""

        async def ask(accept: str) -> bytes:
            headers = {"Accept": accept}
            response = await self._request("GET", path, base=base, params=params, headers=headers)
            return response.content

        if self.gathered.open and params and "limit" in params:
            return await self.gathered.page(path, params, accept, ask)
        return await ask(accept)

    async def text(self, path: str, base: str) -> tuple[int, str]:
        """Status and body, whatever the status (for /readyz, which says 500 with its reasons)."""
        response = await self._send("GET", f"{base}{path}", None, None, {})
        return response.status_code, response.text

    async def lines(
        self,
        path: str,
        base: str,
        params: Mapping[str, str] | None = None,
        silence: float | None = None,
    ) -> AsyncGenerator[str, None]:
        """Yield the body line by line; the connection is dropped when the caller stops. Only "\\n"
        ends a line: an object may hold whatever else Python takes for an end.

        `silence` makes it a watch, which may be as slow as it likes: it ends after so many seconds
        in which nothing came.
        """
        url = f"{base}{path}"
        seconds = silence or self.timeout
        timeout = httpx2.Timeout(self.timeout, read=seconds)
        asked: dict[str, Any] = {"params": params, "timeout": timeout, "extensions": self._verified}
        try:
            async with begin(self._client, "GET", url, seconds, **asked) as response:
                if response.status_code != 200:
                    self._refuse(path, await read(response, self.timeout))
                lines = Lines(url)
                async for data in response.aiter_bytes() if silence else paced(response, seconds):
                    for line in lines.of(data):
                        yield line.decode("utf-8", "replace")
        except httpx2.ReadTimeout as error:
            raise Unreachable(unanswered(url, error, seconds)) from error
        except (httpx2.HTTPError, OSError) as error:
            raise self._unreachable(url, error) from error

    @property
    def addresses(self) -> tuple[str, ...]:
        """Where the API may answer, in the order in which it is asked."""
        return (self._endpoint, *self._servers())

    async def every(
        self,
        path: str,
        item: type[T],
        params: Mapping[str, str] | None = None,
        *,
        followed: bool = False,
    ) -> list[T]:
        """Return all objects of a list; `followed` as in `pages`."""
        return [o async for page in self.pages(path, item, params, followed=followed) for o in page]

    async def raw_pages(self, path: str) -> AsyncIterator[tuple[list[bytes], str]]:
        """Return `PAGE` objects at a time as the API sends them, and the version at which a watch
        goes on from there."""
        async for page in self._pages(path, msgspec.Raw, None):
            yield [bytes(o) for o in page.items or ()], page.metadata.resource_version

    async def pages(
        self,
        path: str,
        item: type[T],
        params: Mapping[str, str] | None = None,
        *,
        followed: bool = False,
        accept: str = JSON,
    ) -> AsyncIterator[tuple[T, ...]]:
        """Return `PAGE` objects at a time, each page decoded at once: no whole list is held raw.
        `followed`: what a watch has heard will do, where one keeps the whole list current."""
        if followed and not params and (kept := await self.followed.objects(path)) is not None:
            while batch := tuple(self._decode(path, o, item) for o in islice(kept, PAGE)):
                yield batch
                await anyio.lowlevel.checkpoint()
            return
        async for page in self._pages(path, item, params, accept):
            yield page.items or ()

    async def _pages(
        self, path: str, item: type[T], params: Mapping[str, str] | None, accept: str = JSON
    ) -> AsyncIterator[Page[T]]:
        decoder = msgspec.json.Decoder(Page[item])  # type: ignore[valid-type]
        query = {"limit": str(PAGE), **(params or {})}
        while True:
            body = await self.raw(path, query, accept=accept)
            try:
                page = decoder.decode(body)
            except UNREADABLE as error:
                raise Unreachable(f"the API's answer to {path} cannot be read: {error}") from error
            yield page
            if not page.metadata.more:
                return
            query["continue"] = page.metadata.more

    async def send(
        self, method: str, path: str, body: Any, kind: type[T], *, patch: bool = False
    ) -> T:
        """Write to the API; return its answer, or raise `KubeRefused` if that is not 2xx."""
        content = "application/merge-patch+json" if patch else JSON
        response = await self._request(
            method,
            path,
            params={"fieldManager": "pawl"} if method in ("POST", "PUT", "PATCH") else None,
            body=msgspec.json.encode(body) if body is not None else None,
            headers={"Content-Type": content},
        )
        return self._decode(path, response.content, kind)

    async def done(self, method: str, path: str, body: Any, *but: int, patch: bool = False) -> bool:
        """Write to the API; return False where it refuses with one of the codes `but`."""
        try:
            await self.send(method, path, body, Anything, patch=patch)
        except KubeRefused as error:
            if error.code in but:
                return False
            raise
        return True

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
            except Unreachable as error:
                reasons.append(str(error))
                continue
            if response.status_code >= 300:
                self._refuse(path, response)
            return response
        raise Unreachable("; ".join(reasons))

    async def _send(
        self,
        method: str,
        url: str,
        params: Mapping[str, str] | None,
        body: bytes | None,
        headers: dict[str, str],
    ) -> httpx2.Response:
        for last in (False, True):
            try:
                response = await whole(
                    self._client,
                    method,
                    url,
                    self.timeout,
                    params=params,
                    content=body,
                    headers=headers,
                    extensions=self._verified,
                )
            except (httpx2.RemoteProtocolError, httpx2.ReadError, httpx2.WriteError) as error:
                # A kept connection that a stopping API server closed. Every write here is safe to
                # repeat: it carries a UID or a resource version, or names its end state.
                if last:
                    raise self._unreachable(url, error) from error
                continue
            except (httpx2.HTTPError, OSError) as error:
                raise self._unreachable(url, error) from error
            busy = response.status_code in (429, 503) and "Retry-After" in response.headers
            if busy and not last and "/eviction" not in url and "/readyz" not in url:
                # A server that is shutting down says so; the next connection meets another one.
                await anyio.sleep(BUSY_SECONDS)
                continue
            return response
        return response

    def _unreachable(self, url: str, error: Exception) -> Unreachable:
        return Unreachable(unanswered(url, error, self.timeout))

    @staticmethod
    def _refuse(path: str, response: httpx2.Response) -> None:
        try:
            failure = msgspec.json.decode(response.content, type=Failure)
        except msgspec.DecodeError:
            failure = Failure(message=response.text.strip()[:300])
        said = failure.message or f"HTTP {response.status_code}"
        why = f"the API refused {path}: {said}"
        if said.startswith(DENIAL):
            raise KubeDenied(why, 403, Failure(message=said, code=403))
        kind = KubeBusy if response.status_code in BUSY else KubeRefused
        raise kind(why, response.status_code, failure)

    @staticmethod
    def _decode(path: str, body: bytes, kind: type[T]) -> T:
        try:
            return msgspec.json.decode(body, type=kind)
        except UNREADABLE as error:
            raise Unreachable(f"the API's answer to {path} cannot be read: {error}") from error

    async def aclose(self) -> None:
        await self._client.aclose()
