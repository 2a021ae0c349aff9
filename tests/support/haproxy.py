"""Runs a real HAProxy in front of a stub API server, with its admin socket behind a real sshd."""

import asyncio
import contextlib
import shutil
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pawl.core.adapters.balancer import HaproxyBalancer
from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from support.pki import Authority
from support.ports import free_port

HAPROXY = shutil.which("haproxy", path="/usr/sbin:/usr/bin:/sbin:/bin") or ""
HOSTS = (
    HostConfig(name="lb", address="127.0.0.1", roles=("load-balancer",)),
    HostConfig(name="cp-1", address="127.0.0.2", roles=("control-plane",)),
    HostConfig(name="cp-2", address="127.0.0.3", roles=("control-plane",)),
)
CONFIG = """\
global
    stats socket {d}/admin.sock mode 600 level admin
defaults
    mode tcp
    timeout connect 2s
    timeout client 1h
    timeout server 1h
    default-server check-ssl verify required ca-file {d}/ca.crt inter 100ms fall 2 rise 1
frontend apiserver
    bind 127.0.0.1:{front}
    default_backend apiservers
backend apiservers  # the API servers
    {balance}
    option httpchk GET /readyz
    default-server check
    server cp-1 127.0.0.2:{api}
    server cp-2 127.0.0.3:{api}
"""


class HaproxyEnvironment:
    """HAProxy with two backends: 127.0.0.2 is a healthy API server and 127.0.0.3 is down."""

    def __init__(self, directory: Path, connections: Connections, front: int, port: int) -> None:
        self.directory = directory
        self.file = directory / "haproxy.cfg"
        self.front = front
        self._connections = connections
        self._port = port
        self.guard = self._guard(SshHosts)
        self.balancer = self._balancer(self.guard)

    def on(self, guard: type[SshHosts]) -> HaproxyBalancer:
        """Return a load balancer adapter that uses the given `SshHosts` subclass."""
        return self._balancer(self._guard(guard))

    def _guard(self, kind: type[SshHosts]) -> SshHosts:
        layout = LayoutConfig(epoch_file=str(self.directory / "var" / "epoch"))
        return kind(self._connections, layout, TimeoutConfig())

    def _balancer(self, guard: SshHosts) -> HaproxyBalancer:
        socket = f"{self.directory}/admin.sock"
        config = LoadBalancerConfig(host="lb", socket=socket, config=str(self.file))
        return HaproxyBalancer(config, guard, lambda: HOSTS, self._port, 5.0)


@asynccontextmanager
async def running(
    server: SshConfig, tmp_path: Path, balance: str = "balance roundrobin"
) -> AsyncIterator[HaproxyEnvironment]:
    """Run HAProxy until the context exits. `server` is the SSH configuration for its host."""
    authority = Authority(tmp_path)
    crt, key = authority.issue("kube-apiserver")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(crt, key)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):  # HAProxy resets health check connections
            await reader.readline()
            writer.write(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok")
            await writer.drain()
            await reader.read()  # stay open until the client disconnects
        writer.close()

    api = await asyncio.start_server(answer, "127.0.0.2", 0, ssl=context)
    port = api.sockets[0].getsockname()[1]
    file = tmp_path / "haproxy.cfg"
    front = free_port()
    file.write_text(CONFIG.format(d=tmp_path, front=front, api=port, balance=balance))
    process = subprocess.Popen(
        [HAPROXY, "-db", "-f", str(file)], stderr=(tmp_path / "haproxy.log").open("wb")
    )
    connections = Connections(server, Inventory(HOSTS))
    while not (tmp_path / "admin.sock").exists():
        assert process.poll() is None, (tmp_path / "haproxy.log").read_text()
        await asyncio.sleep(0.02)
    yield HaproxyEnvironment(tmp_path, connections, front, port)
    await connections.aclose()
    process.terminate()
    process.wait()
    api.close()
