"""Observing an API server that returns its version and readiness but hangs on /metrics."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from pawl.core.adapters.kube.apiserver import read_api_server
from pawl.core.adapters.kube.objects import VersionInfo
from pawl.core.model.settings.machines import HostConfig
from pawl.simulator.virtual import run_virtual

HOST = HostConfig(name="cp-1", address="198.18.0.51", roles=("control-plane",))


class HangingClient:
    """A fake KubeClient that behaves like an API server whose etcd cluster is missing a member."""

    async def get(self, path: str, kind: type, params: Any = None, base: str = "") -> VersionInfo:
        return VersionInfo(git_version="v1.36.0")

    async def text(self, path: str, base: str) -> tuple[int, str]:
        return 200, "[+]ping ok\n[+]etcd ok\n"

    async def lines(self, path: str, base: str) -> AsyncIterator[str]:
        await asyncio.sleep(20.0)
        yield "apiserver_current_inflight_requests 3"


def test_hanging_metrics_do_not_delay_or_fail_an_observation() -> None:
    async def read() -> tuple[Any, Any, float]:
        loop = asyncio.get_running_loop()
        started = loop.time()
        server, unread = await read_api_server(HangingClient(), HOST, 6443, load=True)  # type: ignore[arg-type]
        return server, unread, loop.time() - started

    server, unread, elapsed = run_virtual(read())
    assert (server.version, server.ready, server.inflight) == ("1.36.0", True, None)
    assert unread == ()
    assert elapsed < 5.0
