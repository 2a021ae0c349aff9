"""Reaching etcd and API servers through an SSH tunnel when their ports are blocked."""

import asyncio
import os
import signal
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.forwarded import SshTunnelTransport
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.verify.prober import process
from support.fake_api_server import fake_api
from support.pki import credentials
from support.slow_link import SlowLink
from support.sshd import PRIVATE_NAME, SSHD, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=("control-plane",))


async def get_version(ssh: SshConfig, kubeconfig: Path, *hosts: HostConfig) -> dict[str, Any]:
    connections = Connections(ssh, Inventory(hosts))
    client = KubeClient(
        kubeconfig,
        "",
        TimeoutConfig().read,
        transport_factory=partial(SshTunnelTransport, connections),
    )
    try:
        requests = (client.get("/version", dict[str, Any]) for _ in range(3))
        return (await asyncio.gather(*requests))[0]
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
            assert await get_version(jump, kubeconfig, replace(H1, ssh_port=1)) == {"major": "1"}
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


NO_FORWARDING = "Match LocalAddress 127.0.0.1\nAllowTcpForwarding no\nMatch all\n"


@pytest.mark.parametrize("has_bastion", [True, False])
async def test_node_that_forbids_forwarding_is_reached_by_its_bastion_or_a_relay(
    tmp_path: Path, has_bastion: bool
) -> None:
    """Without a bastion, the three concurrent requests exceed `MaxSessions`."""
    (config := tmp_path / "config").write_text(
        "Host 127.0.0.1\nProxyJump 127.0.0.2\n" * has_bastion
    )
    more = f"LogLevel VERBOSE\n{NO_FORWARDING}"
    with sshd(tmp_path, ("127.0.0.1", "127.0.0.2"), sessions=2, more=more) as ssh:
        config.write_text(f"Port {ssh.port}\n{config.read_text()}")
        async with fake_api(tmp_path, {"/version": (200, {"major": "1"})}) as (_, kubeconfig):
            assert await get_version(replace(ssh, config=str(config)), kubeconfig, H1)
    log = (tmp_path / "log").read_text()
    assert "refused local port forward" in log
    assert ("Starting session" in log) != has_bastion


@pytest.mark.parametrize(("more", "route"), [("", "through"), (NO_FORWARDING, "with a relay on")])
async def test_closed_port_is_reported_with_its_route(
    tmp_path: Path, more: str, route: str
) -> None:
    async with fake_api(tmp_path, {}) as (_, kubeconfig):
        pass
    with (
        sshd(tmp_path, more=more) as ssh,
        pytest.raises(Unreachable, match=rf"cannot be reached {route} h1 \(Connection refused\)$"),
    ):
        await get_version(ssh, kubeconfig, H1)


async def test_relay_passes_on_a_close_in_both_directions(tmp_path: Path) -> None:
    accepted: asyncio.Queue[Any] = asyncio.Queue()
    server = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), H1.address, 0)
    port = server.sockets[0].getsockname()[1]
    with sshd(tmp_path, more=NO_FORWARDING) as ssh:
        async with server, aclosing(Connections(ssh, Inventory([H1]))) as pool:
            for closer in (0, 1):
                tunnel = await pool.tunnels.open_socket(H1.address, port)
                ends = [await asyncio.open_connection(sock=tunnel), await accepted.get()]
                ends[closer][1].write(b"\0last")
                ends[closer][1].close()
                assert await asyncio.wait_for(ends[1 - closer][0].read(), 60) == b"\0last"
                ends[1 - closer][1].close()


async def test_default_timeouts_allow_a_bastion_with_200_ms_of_latency(tmp_path: Path) -> None:
    with sshd(tmp_path, user="ops") as direct:
        known = Path(direct.known_hosts)
        known.write_text(known.read_text() + known.read_text().replace("0.0.1]", "0.0.3]"))
        ssh = replace(direct, jump="127.0.0.3")
        async with (
            SlowLink(0.2).listen(ssh.jump, ssh.port),
            fake_api(tmp_path, {"/version": (200, {"major": "1"})}) as (_, kubeconfig),
            aclosing(Connections(ssh, Inventory([H1]))) as pool,
        ):
            version, user = await asyncio.gather(
                get_version(ssh, kubeconfig, H1),
                pool.query("h1", ["id", "-u"], timeout=TimeoutConfig().ssh),
            )
    assert (version, user.out) == ({"major": "1"}, "0\n")


async def test_prober_tunnels_to_a_name_that_only_the_cluster_resolves(tmp_path: Path) -> None:
    """The API, etcd and Service probes each send data. The node forbids forwarding."""
    received = [asyncio.Event() for _ in range(3)]

    async def serve(event: asyncio.Event, reader: Any, writer: Any) -> None:
        if await reader.read(1):
            event.set()
        writer.close()

    servers = [await asyncio.start_server(partial(serve, e), H1.address, 0) for e in received]
    api, etcd, web = (f"https://{PRIVATE_NAME}:{s.sockets[0].getsockname()[1]}" for s in servers)
    (pki := tmp_path / "pki").mkdir()
    credentials(pki)
    files = {"ca": f"{pki}/ca.crt", "cert": f"{pki}/etcd.crt", "key": f"{pki}/etcd.key"}
    with sshd(tmp_path, more=NO_FORWARDING) as ssh:
        settings = {
            "cluster": "shop",
            "hosts": [H1],
            "ssh": replace(ssh, forward=True),
            "api": {"endpoint": api, "kubeconfig": f"{pki}/kubeconfig"},
            "etcd": {"endpoints": [etcd], **files},
            "probes": {"timeout": 2, "services": [{"name": "web", "urls": [web]}]},
        }
        config = msgspec.convert(msgspec.to_builtins(settings), Config)
        handle = await asyncio.to_thread(process.start, config, tmp_path / "probes")
        try:
            await asyncio.wait_for(asyncio.gather(*(event.wait() for event in received)), 60)
        finally:
            os.kill(handle.pid, signal.SIGKILL)
            for server in servers:
                server.close()
