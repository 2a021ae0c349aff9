"""A Kubernetes API client that retries exactly like client-go and records each retry.

Like Go's transport, `Pool` keeps at most one HTTP/2 connection for new requests. After a GOAWAY,
the connection finishes its streams and is replaced immediately. With `fresh=True`, the client opens
a new connection for each request.
"""

import asyncio
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from pawl.core.model.probe_records import Request
from pawl.core.verify.prober.access import ApiAccess
from pawl.core.verify.prober.http2 import Http2Connection
from pawl.core.verify.prober.retries import MAX_RETRIES, Retry, after_failure, after_response
from pawl.core.verify.prober.transport import (
    AttemptFailed,
    DialFailed,
    HttpRequest,
    HttpResponse,
    NotProcessed,
)

FAILOVER_SECONDS = 1.0
"""The `proxy_connect_timeout` of Kubespray's nginx."""


@dataclass(frozen=True, slots=True)
class RequestOutcome:
    """The result of an API request: its probe record, and the response if one was received."""

    record: Request
    answer: HttpResponse | None
    credential: object = field(default=None, repr=False)


class Pool:
    """Holds one client's persistent HTTP/2 connection. Tasks on one event loop can share it.

    With `servers`, new connections rotate between those addresses and skip unreachable ones, like
    a TCP proxy without health checks.
    """

    def __init__(self, access: ApiAccess, servers: Sequence[str] = ()) -> None:
        self.access = access
        self._servers = deque(servers or (access.host,))
        self._connection: Http2Connection | None = None
        self._context = access.context
        self._lock = asyncio.Lock()

    async def dial(self) -> Http2Connection:
        self._servers.rotate()
        servers, slow = list(self._servers), []
        for server in servers if len(servers) > 1 else ():
            try:
                return await asyncio.wait_for(self._open(server), FAILOVER_SECONDS)
            except TimeoutError:
                slow.append(server)
            except DialFailed:
                continue
        return await self._open((slow or servers)[0])

    async def _open(self, host: str) -> Http2Connection:
        a = self.access
        return await Http2Connection.open(host, a.port, a.context, a.server_name, a.proxy, a.tunnel)

    async def get(self) -> Http2Connection:
        if self._context is not self.access.context:  # the client certificate was renewed
            self._context = self.access.context
            if self._connection is not None:
                self._connection.retire()
        if self._connection is not None and self._connection.usable:
            return self._connection
        async with self._lock:
            if self._connection is None or not self._connection.usable:
                self._connection = await self.dial()
            return self._connection

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()


class ApiClient:
    """Sends the requests of one API probe. `deadline` is the timeout in seconds, with retries."""

    def __init__(self, pool: Pool, probe: str, *, fresh: bool, deadline: float) -> None:
        self._pool = pool
        self._probe = probe
        self._fresh = fresh
        self._deadline = deadline

    async def request(
        self, op: str, request: HttpRequest, expect: tuple[int, ...] = (200, 201)
    ) -> RequestOutcome:
        """Send a request with retries. Network and server errors are recorded instead of raised.

        Renewing a credential counts as neither latency nor a failure of the cluster.

        Raises:
            CredentialsUnavailable: The login failed.
        """
        access = self._pool.access
        for is_last_attempt in (False, True):
            credential = await access.login.credential()
            outcome = await self._measure(op, access.authenticate(request, credential), expect)
            if is_last_attempt or outcome.record.status != 401:
                break
            if not access.login.reject(credential):
                break
        return replace(outcome, credential=credential)

    async def _measure(
        self, op: str, request: HttpRequest, expect: tuple[int, ...]
    ) -> RequestOutcome:
        started_at, started = time.time(), time.monotonic()
        rules: list[str] = []
        tries = 0
        response: HttpResponse | None = None
        error = ""
        try:
            async with asyncio.timeout(self._deadline):
                while True:
                    tries += 1
                    retry: Retry | None
                    try:
                        response = await self._attempt(request)
                        error = ""
                        retry = after_response(response)
                    except AttemptFailed as failure:
                        response, error = None, f"{type(failure).__name__}: {failure}"
                        retry = after_failure(request.method, failure, rules.count("not-processed"))
                    if retry is None or tries > MAX_RETRIES:
                        break
                    rules.append(retry.rule)
                    if retry.wait:
                        await asyncio.sleep(retry.wait)
        except TimeoutError:
            error = f"no response within {self._deadline:g} s" + (f" ({error})" if error else "")
        if response is not None and not error:
            if response.status not in expect:
                error = f"status {response.status}"
            elif not response.body.startswith(b"{"):  # such as a load balancer's error page
                error = f"status {response.status}, but the body is not a Kubernetes object"
        record = Request(
            at=started_at,
            probe=self._probe,
            op=op,
            ms=round((time.monotonic() - started) * 1000, 2),
            status=response.status if response else 0,
            tries=tries,
            rules=tuple(rules),
            error=error,
        )
        return RequestOutcome(record, response)

    async def _attempt(self, request: HttpRequest) -> HttpResponse:
        if not self._fresh:
            return await (await self._pool.get()).request(request)
        connection = await self._pool.dial()
        try:
            return await connection.request(request)
        except NotProcessed as failure:  # a stale connection cannot be the cause here
            raise NotProcessed(f"{failure} on a new connection") from failure
        finally:
            connection.close()
