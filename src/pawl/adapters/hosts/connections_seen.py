"""The connections that nodes know of, over SSH: evidence of who talks to whom."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from importlib import resources

from pawl.adapters.hosts.answers import answer_of
from pawl.adapters.hosts.connection import Connections
from pawl.model.errors import PawlError, Unreachable
from pawl.workloads import conntrack
from pawl.workloads.facts import Connection

SCRIPT = resources.files("pawl.adapters.hosts").joinpath("connections.sh").read_text()
_READERS = {"conntrack": conntrack.parse, "sockets": conntrack.sockets}


async def read_connections(
    connections: Connections, hosts: Sequence[tuple[str, str]], seconds: float
) -> list[tuple[str, set[Connection] | PawlError]]:
    """For each (host, node): what was seen there, or why nothing could be read."""

    async def one(host: str, node: str) -> tuple[str, set[Connection] | PawlError]:
        try:
            ran = await connections.run(host, ["/bin/sh"], timeout=seconds, stdin=SCRIPT)
            how, _, text = ran.out.partition("\n")
            if read := _READERS.get(how):
                with answer_of(host):
                    return node, read(text, node)
        except PawlError as error:
            return node, error
        why = ran.said or "neither conntrack nor socket tables are readable"
        return node, Unreachable(f"the connections on {host} cannot be read: {why}")

    return list(await asyncio.gather(*(one(*h) for h in hosts)))
