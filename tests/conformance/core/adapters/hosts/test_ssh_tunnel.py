"""Reaching etcd and API servers through an SSH tunnel when their ports are blocked."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.forwarded import SshTunnelTransport
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from support.fake_api_server import fake_api
from support.sshd import SSHD, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=("control-plane",))


async def get_version(ssh: SshConfig, kubeconfig: Path, *hosts: HostConfig) -> dict[str, Any]:
    connections = Connections(ssh, Inventory(hosts))
    client = KubeClient(
        kubeconfig, "", 5.0, transport_factory=partial(SshTunnelTransport, connections)
    )
    try:
        return await client.get("/version", dict[str, Any])
    finally:
        await client.aclose()
        await connections.aclose()


async def test_requests_are_tunneled_through_their_host_or_the_jump_host(tmp_path: Path) -> None:
    """TLS verification uses the requested server name, not the local end of the tunnel."""
    with sshd(tmp_path) as ssh:
        async with fake_api(tmp_path, {"/version": (200, {"major": "1"})}) as (api, kubeconfig):
            assert await get_version(ssh, kubeconfig, H1) == {"major": "1"}
            assert api.requests[-1].headers["host"] == f"127.0.0.1:{api.port}"
            jump = replace(ssh, jump=f"{ssh.user}@127.0.0.1:{ssh.port}")
            assert await get_version(jump, kubeconfig) == {"major": "1"}
            with pytest.raises(Unreachable, match="h1 cannot be reached over SSH"):
                await get_version(replace(ssh, port=1), kubeconfig, H1)


async def test_tunneled_server_is_verified_with_the_tls_server_name_of_the_kubeconfig(
    tmp_path: Path,
) -> None:
    routes = {"/version": (200, {"major": "1"})}
    name = "kubernetes"
    with sshd(tmp_path) as ssh:
        async with fake_api(tmp_path, routes, only_for=name, tls_server_name=name) as (_, path):
            assert await get_version(ssh, path, H1) == {"major": "1"}
