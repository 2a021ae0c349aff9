"""pawl supports the same kubeconfig fields as kubectl. These tests use a fake API server."""

import json
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import Unreachable
from support.fake_api_server import fake_api
from support.proxy import proxy

pytestmark = pytest.mark.anyio
ROUTES = {"/version": (200, {"major": "1"}), "/watch": (200, b"{}\n")}


async def version(kubeconfig: Path, endpoint: str = "") -> dict[str, Any]:
    client = KubeClient(kubeconfig, endpoint, 5.0)
    try:
        return await client.get("/version", dict[str, Any])
    finally:
        await client.aclose()


async def test_server_is_verified_with_tls_server_name(tmp_path: Path) -> None:
    """This applies to the kubeconfig's address, to each API server's address and to watches."""
    name = "kubernetes"
    async with fake_api(tmp_path, ROUTES, only_for=name, tls_server_name=name) as (api, path):
        assert await version(path) == {"major": "1"}
        other = f"https://127.0.0.2:{api.port}"
        client = KubeClient(path, "", 5.0)
        assert (await client.text("/version", other))[0] == 200
        assert [line async for line in client.lines("/watch", other)] == ["{}"]
        await client.aclose()


async def test_certificate_for_another_name_is_rejected(tmp_path: Path) -> None:
    async with fake_api(tmp_path, ROUTES, only_for="kubernetes") as (_, path):
        with pytest.raises(Unreachable, match="certificate"):
            await version(path)


async def test_impersonation_headers_are_sent(tmp_path: Path) -> None:
    user = {
        "token": "t",
        "as": "jürgen",
        "as-uid": "7",
        "as-groups": ["system:masters", "ops"],
        "as-user-extra": {"example.com/why": ["an upgrade"]},
    }
    async with fake_api(tmp_path, ROUTES, user=user) as (api, path):
        await version(path)
    headers = {k: v for k, v in api.requests[0].all_headers if k.startswith("impersonate")}
    assert headers == {
        "impersonate-user": "jürgen",
        "impersonate-uid": "7",
        "impersonate-group": "ops",
        "impersonate-extra-example.com%2fwhy": "an upgrade",
    }
    assert ("impersonate-group", "system:masters") in api.requests[0].all_headers


async def test_requests_use_the_proxy_url_of_the_cluster(tmp_path: Path) -> None:
    name = "kubernetes"
    async with (
        proxy() as (url, requests),
        fake_api(tmp_path, ROUTES, only_for=name, tls_server_name=name, proxy_url=url) as (
            api,
            path,
        ),
    ):
        assert await version(path) == {"major": "1"}
        assert requests == [f"CONNECT 127.0.0.1:{api.port} HTTP/1.1"]


async def test_relative_exec_plugin_receives_the_cluster_info(tmp_path: Path) -> None:
    """The plugin gets no input, because pawl may be running unattended."""
    plugin = tmp_path / "bin" / "login"
    plugin.parent.mkdir()
    plugin.write_text(
        "#!/bin/sh\n"
        f'printf %s "$KUBERNETES_EXEC_INFO" >{tmp_path}/info\n'
        "read -r typed\n"
        """printf '{"status": {"token": "%s"}}' "from-$REGION$typed"\n"""
    )
    plugin.chmod(0o755)
    exec_config = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "bin/login",
        "env": [{"name": "REGION", "value": "north"}],
        "interactiveMode": "IfAvailable",
        "provideClusterInfo": True,
    }
    async with fake_api(tmp_path, ROUTES, user={"exec": exec_config}) as (api, path):
        await version(path)
        assert api.requests[0].headers["authorization"] == "Bearer from-north"
        info = json.loads((tmp_path / "info").read_text())
        assert info["spec"]["interactive"] is False
        assert info["spec"]["cluster"]["server"] == f"https://127.0.0.1:{api.port}"
        assert info["spec"]["cluster"]["certificate-authority-data"]
