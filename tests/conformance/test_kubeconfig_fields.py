"""What kubectl takes from a kubeconfig, pawl does too: against a TLS server on loopback."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import Unreachable
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio
ROUTES = {"/version": (200, {"major": "1"}), "/watch": (200, b"{}\n")}


async def version(kubeconfig: Path, endpoint: str = "") -> dict[str, Any]:
    client = KubeClient(kubeconfig, endpoint, 5.0)
    try:
        return await client.get("/version", dict[str, Any])
    finally:
        await client.aclose()


async def test_the_server_is_verified_by_tls_server_name(tmp_path: Path) -> None:
    """At the kubeconfig's address, at each API server's own, and in a watch."""
    name = "kubernetes"
    async with fake_api(tmp_path, ROUTES, only_for=name, tls_server_name=name) as (api, path):
        assert await version(path) == {"major": "1"}
        other = f"https://127.0.0.2:{api.port}"
        client = KubeClient(path, "", 5.0)
        assert (await client.text("/version", other))[0] == 200
        assert [line async for line in client.lines("/watch", other)] == ["{}"]
        await client.aclose()


async def test_a_server_of_another_name_is_not_trusted(tmp_path: Path) -> None:
    async with fake_api(tmp_path, ROUTES, only_for="kubernetes") as (_, path):
        with pytest.raises(Unreachable, match="certificate"):
            await version(path)


async def test_a_user_acts_as_another_one(tmp_path: Path) -> None:
    user = {
        "token": "t",
        "as": "jürgen",
        "as-uid": "7",
        "as-groups": ["system:masters", "ops"],
        "as-user-extra": {"example.com/why": ["an upgrade"]},
    }
    async with fake_api(tmp_path, ROUTES, user=user) as (api, path):
        await version(path)
    told = {k: v for k, v in api.asked[0].all_headers if k.startswith("impersonate")}
    assert told == {
        "impersonate-user": "jürgen",
        "impersonate-uid": "7",
        "impersonate-group": "ops",
        "impersonate-extra-example.com%2fwhy": "an upgrade",
    }
    assert ("impersonate-group", "system:masters") in api.asked[0].all_headers


@contextlib.asynccontextmanager
async def proxy() -> AsyncIterator[tuple[str, list[str]]]:
    """An HTTP proxy that leads to where it is asked; the URL of it, and what it was asked."""
    asked: list[str] = []

    async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        asked.append(head.splitlines()[0])
        host, _, port = head.split()[1].rpartition(":")
        there = await asyncio.open_connection(host, int(port))
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(pass_on(reader, there[1]), pass_on(there[0], writer))

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", asked
    finally:
        server.close()


async def test_requests_go_by_the_proxy_of_the_cluster(tmp_path: Path) -> None:
    name = "kubernetes"
    async with (
        proxy() as (url, asked),
        fake_api(tmp_path, ROUTES, only_for=name, tls_server_name=name, proxy_url=url) as (api, it),
    ):
        assert await version(it) == {"major": "1"}
        assert asked == [f"CONNECT 127.0.0.1:{api.port} HTTP/1.1"]


async def test_a_plugin_beside_the_kubeconfig_is_told_of_the_cluster(tmp_path: Path) -> None:
    """And reads nothing: there may be nobody at the terminal."""
    plugin = tmp_path / "bin" / "login"
    plugin.parent.mkdir()
    plugin.write_text(
        "#!/bin/sh\n"
        f'printf %s "$KUBERNETES_EXEC_INFO" >{tmp_path}/info\n'
        "read -r typed\n"
        """printf '{"status": {"token": "%s"}}' "from-$REGION$typed"\n"""
    )
    plugin.chmod(0o755)
    how = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "bin/login",
        "env": [{"name": "REGION", "value": "north"}],
        "interactiveMode": "IfAvailable",
        "provideClusterInfo": True,
    }
    async with fake_api(tmp_path, ROUTES, user={"exec": how}) as (api, path):
        await version(path)
        assert api.asked[0].headers["authorization"] == "Bearer from-north"
        info = json.loads((tmp_path / "info").read_text())
        assert info["spec"]["interactive"] is False
        assert info["spec"]["cluster"]["server"] == f"https://127.0.0.1:{api.port}"
        assert info["spec"]["cluster"]["certificate-authority-data"]
