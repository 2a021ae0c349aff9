"""The prober reopens its watch quickly and backs off if the server keeps refusing it."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from pawl.core.kubeconfig.context import Cluster, Context, User
from pawl.core.kubeconfig.login import Login
from pawl.core.model.probe_records import Request
from pawl.core.verify.prober.access import ApiAccess
from pawl.core.verify.prober.api import Watch, WatchTracker, remove_namespace
from pawl.core.verify.prober.apiclient import ApiClient, Pool, RequestOutcome
from pawl.core.verify.prober.http2 import Http2Connection
from pawl.core.verify.prober.pacing import every, restart_on_error
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.transport import DialFailed, HttpRequest, HttpResponse
from pawl.simulator.virtual import run_virtual


class RefusingPool(Pool):
    """A pool whose dials fail immediately. It records the time of each."""

    def __init__(self) -> None:
        cluster = Cluster(server="https://198.18.0.1:6443")
        context = Context(path=Path(), cluster_name="", cluster=cluster, user_name="", user=User())
        super().__init__(ApiAccess(Login(context), cluster.server))
        self.dialled: list[float] = []

    async def dial(self) -> Http2Connection:
        self.dialled.append(asyncio.get_running_loop().time())
        raise DialFailed("certificate not accepted")


class ExpiredConnection(Http2Connection):
    """A connection that rejects every resource version as too old."""

    def __init__(self) -> None: ...

    async def stream(self, request: HttpRequest) -> AsyncIterator[HttpResponse | bytes]:
        yield HttpResponse(410, {}, b"")


def test_pool_rotates_between_servers_and_skips_one_that_refuses() -> None:
    reached = []

    class OneServerDown(Pool):
        async def _open(self, host: str) -> Http2Connection:
            if host == "b":
                raise DialFailed("refused")
            reached.append(host)
            return ExpiredConnection()

    pool = OneServerDown(RefusingPool().access, ("a", "b", "c"))
    for _ in range(3):
        asyncio.run(pool.dial())
    assert sorted(reached) == ["a", "c", "c"]


class ExpiringPool(RefusingPool):
    async def get(self) -> Http2Connection:
        self.dialled.append(asyncio.get_running_loop().time())
        assert len(self.dialled) < 1000, "the watch retries without a delay"
        return ExpiredConnection()


class ListingClient(ApiClient):
    """A client that returns a list, which provides a resource version to watch from."""

    async def request(
        self, op: str, request: HttpRequest, expect: tuple[int, ...] = (200, 201)
    ) -> RequestOutcome:
        answer = HttpResponse(200, {}, b'{"metadata": {"resourceVersion": "7"}}')
        return RequestOutcome(Request(at=0.0, probe="api", op=op, ms=1.0, status=200), answer)


@pytest.mark.parametrize("kind", [RefusingPool, ExpiringPool])
def test_refusing_server_is_retried_once_per_second(
    kind: type[RefusingPool], tmp_path: Path
) -> None:
    pool, sink = kind(), Sink(tmp_path / "evidence")
    client = ListingClient(pool, "api", fresh=False, deadline=5.0)

    async def watch_for_one_minute() -> None:
        watching = asyncio.create_task(Watch(pool, sink, WatchTracker(sink), client).run())
        await asyncio.sleep(60)
        watching.cancel()

    run_virtual(watch_for_one_minute())
    pauses = [b - a for a, b in zip(pool.dialled, pool.dialled[1:], strict=False)]
    assert pauses[0] <= 0.1
    assert pauses[-1] == 1.0
    assert len(pool.dialled) < 70


class ErrorPageConnection(Http2Connection):
    """A load balancer without backends that serves an error page with status 200."""

    def __init__(self) -> None: ...

    async def request(self, request: HttpRequest) -> HttpResponse:
        return HttpResponse(200, {}, b"<h1>Back soon</h1>")


def test_load_balancer_error_page_is_not_an_api_response() -> None:
    class ErrorPagePool(RefusingPool):
        async def get(self) -> Http2Connection:
            return ErrorPageConnection()

    client = ApiClient(ErrorPagePool(), "api", fresh=False, deadline=5.0)
    outcome = asyncio.run(client.request("get", HttpRequest("GET", "/api/v1/nodes")))
    assert outcome.record.error == "status 200, but the body is not a Kubernetes object"
    # an exception here left the records unterminated
    removed = asyncio.run(remove_namespace(client))
    assert removed.record.error == outcome.record.error


def test_probe_that_fails_while_it_is_canceled_is_not_restarted() -> None:
    async def scenario() -> None:
        calls = []

        async def fail_once() -> None:
            calls.append(1)
            if len(calls) == 1:
                probe.cancel()
                raise DialFailed("refused")

        probe = asyncio.create_task(restart_on_error(lambda: every(lambda: 1.0, fail_once), print))
        await asyncio.sleep(10.0)
        assert probe.cancelled()

    run_virtual(scenario())
