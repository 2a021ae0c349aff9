"""A response that trickles in times out, but a large response on a slow connection succeeds."""

import asyncio
import base64
import contextlib
import json
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path

import httpx2
import pytest

from pawl.core.adapters.bounded import MIN_BYTES_PER_SECOND, stream_body, stream_request
from pawl.core.adapters.etcd import Gateway
from pawl.core.adapters.kube import KubeClient
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import EtcdConfig
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio
SECONDS = 1.0
PAUSE = 0.05
PIECES = 40
"""Enough pieces to last twice the clients' timeout."""
OK = b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n"
Clients = tuple[KubeClient, Gateway, str]
Call = Callable[[KubeClient, Gateway, str], Awaitable[object]]


@contextlib.asynccontextmanager
async def slow_server(directory: Path, pieces: Sequence[bytes]) -> AsyncIterator[Clients]:
    """Yield both clients and the URL of a server that pauses after each piece of its response."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            for piece in pieces:
                writer.write(piece)
                await writer.drain()
                await asyncio.sleep(PAUSE)

    async with fake_api(directory, {}) as (_, kubeconfig):
        ca, crt, key = (str(directory / name) for name in ("ca.crt", "api.crt", "api.key"))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(crt, key)
        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
            url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            kube = KubeClient(kubeconfig, url, SECONDS)
            etcd = Gateway(EtcdConfig(ca=ca, cert=crt, key=key), SECONDS)
            async with contextlib.aclosing(kube), contextlib.aclosing(etcd):
                yield kube, etcd, url


async def listed(kube: KubeClient, _: Gateway, url: str) -> object:
    return await kube.raw("/api/v1/pods", base=url)


async def metrics(kube: KubeClient, _: Gateway, url: str) -> object:
    return [line async for line in kube.lines("/metrics", url)]


async def watched(kube: KubeClient, _: Gateway, url: str) -> object:
    return [line async for line in kube.lines("/api/v1/pods", url, idle_timeout=SECONDS)]


async def status(_: KubeClient, etcd: Gateway, url: str) -> object:
    return await etcd.status(url)


async def snapshot(_: KubeClient, etcd: Gateway, url: str) -> object:
    return b"".join([chunk async for chunk in etcd.snapshot(url, SECONDS)])


@pytest.mark.parametrize("call", [listed, metrics, status, snapshot])
async def test_trickling_response_times_out(tmp_path: Path, call: Call) -> None:
    """A fast start does not extend the timeout for the rest of the response."""
    async with slow_server(
        tmp_path, [OK + b" " * 100 * MIN_BYTES_PER_SECOND, *[b" "] * PIECES, b"{}"]
    ) as clients:
        with pytest.raises(Unreachable, match="is too slow"):
            await call(*clients)


@pytest.mark.parametrize("call", [watched, snapshot])
async def test_trickling_error_response_times_out(tmp_path: Path, call: Call) -> None:
    async with slow_server(tmp_path, [OK.replace(b"200", b"403"), *[b" "] * PIECES]) as clients:
        with pytest.raises(Unreachable, match="is too slow"):
            await call(*clients)


async def test_trickling_headers_time_out(tmp_path: Path) -> None:
    pieces = [b"HTTP/1.1 200 OK\r\nx: ", *[b"a"] * PIECES, b"\r\n\r\n"]
    async with slow_server(tmp_path, pieces) as (_, _, url):
        trusted = ssl.create_default_context(cafile=tmp_path / "ca.crt")
        trusted.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The test's CA has no key identifier.
        async with httpx2.AsyncClient(verify=trusted, trust_env=False) as client:
            with pytest.raises(httpx2.ReadTimeout):
                async with stream_request(client, "GET", url, SECONDS, setup_seconds=0.0):
                    pass


@pytest.mark.parametrize("call", [listed, metrics, status, snapshot])
async def test_large_response_may_take_longer_than_the_timeout(tmp_path: Path, call: Call) -> None:
    line = json.dumps({"result": {"blob": base64.b64encode(b"db").decode()}}).encode()
    async with slow_server(
        tmp_path, [OK, *[b" " * MIN_BYTES_PER_SECOND] * PIECES, line + b"\n"]
    ) as clients:
        assert await call(*clients)


async def test_watch_with_little_traffic_stays_open(tmp_path: Path) -> None:
    async with slow_server(tmp_path, [OK, *[b"{}\n"] * PIECES]) as clients:
        assert await watched(*clients) == ["{}"] * PIECES


async def test_local_stall_does_not_count_against_the_server() -> None:
    async def body() -> AsyncIterator[bytes]:
        time.sleep(2 * SECONDS)
        yield b" " * (MIN_BYTES_PER_SECOND // 2)
        await asyncio.sleep(0.001)
        yield b"{}"

    response = httpx2.Response(200, content=body(), request=httpx2.Request("GET", "https://api"))
    assert len([piece async for piece in stream_body(response, SECONDS)]) == 2
