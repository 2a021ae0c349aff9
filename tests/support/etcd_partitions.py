"""Runs a real etcd cluster whose peer traffic passes through proxies that can hold it back."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from pawl.core.model.settings.machines import HostConfig
from support.etcd_cluster import HOSTS, Cluster
from support.ports import free_ports

SENDER = re.compile(rb"(?i)X-PeerURLs: http://([\d.]+):")


class PartitionedCluster(Cluster):
    """The hosts in `partitioned` cannot reach each other, as if their packets were dropped.

    Peers use plain HTTP, so that a proxy can identify the sender by a request header.
    """

    def __init__(self, directory: Path, binary: Path) -> None:
        super().__init__(directory, binary)
        self.partitioned: set[str] = set()
        self._backend = next(p for p in free_ports(3) if p not in (self.client, self.peer))

    def peer_url(self, host: HostConfig) -> str:
        return f"http://{host.address}:{self.peer}"

    def start(self, host: HostConfig, *flags: str) -> None:
        super().start(
            host,
            f"--listen-peer-urls=http://{host.address}:{self._backend}",
            f"--initial-advertise-peer-urls={self.peer_url(host)}",
            "--initial-cluster=" + ",".join(f"{h.name}={self.peer_url(h)}" for h in HOSTS),
            "--pre-vote",  # the default since etcd 3.5
            *flags,
        )

    def kill(self, host: HostConfig) -> None:
        self.processes[host.name].kill()
        self.processes[host.name].wait()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        tasks: list[asyncio.Task[None]] = []
        server = await asyncio.start_server(
            lambda *stream: tasks.append(asyncio.create_task(self._forward(*stream))),
            [host.address for host in HOSTS],
            self.peer,
        )
        try:
            for host in HOSTS:
                self.start(host)
            yield
        finally:
            self.stop()
            server.close()
            await asyncio.sleep(0.1)  # Let the connections that were just accepted start.
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        address = writer.get_extra_info("sockname")[0]
        ends = {address}

        async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            try:
                with suppress(OSError):
                    while data := await source.read(1 << 16):
                        ends.update(sender.decode() for sender in SENDER.findall(data))
                        names = {host.name for host in HOSTS if host.address in ends}
                        while len(names & self.partitioned) == 2:
                            await asyncio.sleep(0.1)
                        target.write(data)
            finally:
                target.close()

        try:
            far_reader, far_writer = await asyncio.open_connection(address, self._backend)
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))
        finally:
            writer.close()
